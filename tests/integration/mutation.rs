//! Sends 100,000 damaged requests. The broker must answer each one or close its connection, and continue.
//!
//! A failure prints the seed, and `OTTLA_TEST_SEED` repeats it (except for the order between connections).

mod newer_requests;
mod requests;
mod strangers;
mod transactions;

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use ottla::inside::api::APIS;

use crate::broker::Process;
use crate::client::{Client, PLAIN, batch};
use crate::eventually;
use requests::Corpus;

const MUTATIONS: usize = 100_000;
const CONNECTIONS: usize = 16;
/// Requests written at once.
const BURST: usize = 4;
/// How long to wait for an answer that may never come.
const SILENCE: Duration = Duration::from_millis(100);
/// The broker's memory for requests. It is small, so a leak shows soon.
const REQUEST_MEMORY_BYTES: &str = "134217728";
/// Allowed growth: the budget, answers, topics, groups, and fragmentation.
const MAX_GROWTH_BYTES: u64 = 512 << 20;

/// Random numbers from a seed (splitmix64).
pub struct Random(u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number below `bound`. `bound` must not be zero.
    pub fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).unwrap()
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }
}

/// Numbers that often break parsers.
const LIES: [i32; 10] = [-1, -2, 0, 1, 0x7f, 0xff, 0x7fff, 0x00ff_ffff, i32::MAX, i32::MIN];

/// Damages one to three places of a request after the length prefix. One in eight stays valid, so that requests have
/// some effect.
fn mutate(random: &mut Random, body: &mut Vec<u8>) {
    if random.below(8) == 0 {
        return;
    }
    let places = random.pick(&[1, 1, 1, 2, 3]);
    for _ in 0..places {
        // The first eight bytes are API, version and correlation id. Mostly keep them, so that the request reaches its
        // decoder.
        let from = if random.below(8) == 0 { 0 } else { 8.min(body.len()) };
        let room = (body.len() - from).max(1);
        let at = (from + random.below(room)).min(body.len());
        match random.below(9) {
            0..=3 => {
                if let Some(byte) = body.get_mut(at) {
                    *byte ^= 1 << random.below(8);
                }
            }
            4 => body.truncate(at),
            5 => {
                let more: Vec<u8> = (0..=random.below(16)).map(|_| random.next() as u8).collect();
                drop(body.splice(at..at, more));
            }
            6 => {
                let end = (at + 1 + random.below(8)).min(body.len());
                body.drain(at..end);
            }
            7 => {
                let lie = random.pick(&LIES).to_be_bytes();
                let width = if random.below(2) == 0 { 4 } else { 2 };
                for (byte, lie) in body.iter_mut().skip(at).zip(&lie[4 - width..]) {
                    *byte = *lie;
                }
            }
            _ => {
                // The longest varint, and one bit too many.
                for (byte, lie) in body.iter_mut().skip(at).zip([0xff, 0xff, 0xff, 0xff, 0x1f]) {
                    *byte = lie;
                }
            }
        }
    }
}

/// A correct length prefix, except for one in 512: wrong ones make the broker wait, and this test too.
fn prefix(random: &mut Random, body: &[u8]) -> [u8; 4] {
    let length = i32::try_from(body.len()).unwrap();
    match random.below(512) {
        0 => (length + i32::try_from(random.below(9)).unwrap() - 4).to_be_bytes(),
        _ => length.to_be_bytes(),
    }
}

#[derive(Default)]
struct Tally {
    covered: BTreeSet<(i16, i16)>,
    answered: usize,
    closed: usize,
    silent: usize,
}

/// Sends a share of the requests, one connection after another. A request counts if it was answered, if its connection
/// was closed, or if there was no answer for a while (`acks=0`, long waits, lengths that are too large). Later requests
/// in the same burst then do not count.
fn assail(address: &str, mut random: Random, corpus: &Corpus, done: &AtomicUsize) -> Tally {
    let mut tally = Tally::default();
    let connect = || {
        let client = Client::connect(address);
        client.stream.set_read_timeout(Some(SILENCE)).unwrap();
        client
    };
    let mut client = connect();
    while done.load(Ordering::Relaxed) < MUTATIONS {
        let mut burst = Vec::new();
        let mut sent = Vec::new();
        for _ in 0..BURST {
            let row = &APIS[random.below(APIS.len())];
            let versions = usize::try_from(row.max_version - row.min_version + 1).unwrap();
            let version = row.min_version + i16::try_from(random.below(versions)).unwrap();
            let mut body = corpus.request(&mut random, row.key as i16, version);
            mutate(&mut random, &mut body);
            burst.extend(prefix(&mut random, &body));
            burst.extend(body);
            sent.push((row.key as i16, version));
        }
        // The broker may have closed the connection already. Earlier answers can still be read.
        let _ = client.stream.write_all(&burst);
        let mut looked_at = 0;
        let ended = sent.iter().find_map(|_| match client.receive_frame() {
            Ok(_) => {
                looked_at += 1;
                tally.answered += 1;
                None
            }
            Err(error) => Some(error.kind()),
        });
        if let Some(kind) = ended {
            looked_at += 1;
            match kind {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => tally.silent += 1,
                _ => tally.closed += 1,
            }
            client = connect();
        }
        tally.covered.extend(&sent[..looked_at]);
        done.fetch_add(looked_at, Ordering::Relaxed);
    }
    tally
}

fn resident_bytes(id: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// Checks that a new connection works: versions, a write, and a read.
fn serves(address: &str, value: &str) {
    let mut client = Client::connect(address);
    let versions = client.call(
        3,
        &ApiVersionsRequest::default()
            .with_client_software_name(crate::client::text("integration"))
            .with_client_software_version(crate::client::text("1")),
    );
    // This broker has no page for metrics, so it does not offer the two APIs for those of clients.
    assert_eq!((versions.error_code, versions.api_keys.len()), (0, APIS.len() - 2));
    // One of the requests may have been a valid UnregisterBroker. A broker that runs registers again within two seconds.
    eventually("the broker is registered", || {
        let metadata = client.call(9, &MetadataRequest::default().with_topics(None));
        (!metadata.brokers.is_empty()).then_some(())
    });
    let topic = format!("untouched-{value}");
    client.create_topic(&topic, 1, &[]);
    assert_eq!(client.append(&topic, 0, batch(PLAIN, &[value])), 0);
    assert_eq!(client.read_all(&topic, 0, 0), [(0, value.as_bytes().to_vec().into())]);
}

/// Checks that the undamaged requests are valid: every API at every version gets an answer.
fn complete_requests_are_answered(address: &str, corpus: &Corpus, mut random: Random) {
    let mut client = Client::connect(address);
    for row in APIS {
        for version in row.min_version..=row.max_version {
            let body = corpus.request(&mut random, row.key as i16, version);
            client.stream.write_all(&i32::try_from(body.len()).unwrap().to_be_bytes()).unwrap();
            client.stream.write_all(&body).unwrap();
            let reply =
                client.receive_frame().unwrap_or_else(|error| panic!("{:?} version {version}: {error}", row.key));
            assert_eq!(reply.get(..4), Some(&[0, 0, 0, 1][..]), "{:?} version {version}", row.key);
        }
    }
}

#[test]
fn a_hundred_thousand_invalid_requests_do_no_harm() {
    let given = std::env::var("OTTLA_TEST_SEED").or_else(|_| std::env::var("OTTLA_SEED"));
    let seed: u64 = given.map_or(1, |seed| seed.parse().expect("the seed is a number"));
    // Only shown if the test fails.
    println!("OTTLA_TEST_SEED={seed}");
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(
        folder.path(),
        &[("queued.max.request.bytes", REQUEST_MEMORY_BYTES), ("group.min.session.timeout.ms", "1")],
    );
    let address = broker.address().to_owned();
    let corpus = Corpus::new(&mut broker.client());
    let before = resident_bytes(broker.id());
    complete_requests_are_answered(&address, &corpus, Random(seed));
    let done = AtomicUsize::new(0);
    let began = Instant::now();
    let tallies: Vec<Tally> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CONNECTIONS)
            .map(|number| {
                let random = Random(seed.wrapping_add(number as u64));
                let (address, corpus, done) = (&address, &corpus, &done);
                scope.spawn(move || assail(address, random, corpus, done))
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let total = |of: fn(&Tally) -> usize| tallies.iter().map(of).sum::<usize>();
    let (answered, closed, silent) = (total(|t| t.answered), total(|t| t.closed), total(|t| t.silent));
    println!("{answered} answered, {closed} closed, {silent} silent in {:?}", began.elapsed());
    // Many requests must reach the decoders, and many must be refused.
    assert!(answered > MUTATIONS / 5 && closed > MUTATIONS / 5, "{answered} answered, {closed} closed");
    let covered: BTreeSet<(i16, i16)> = tallies.into_iter().flat_map(|tally| tally.covered).collect();
    serves(&address, "after");
    let every: BTreeSet<_> = APIS
        .iter()
        .flat_map(|row| (row.min_version..=row.max_version).map(|version| (row.key as i16, version)))
        .collect();
    assert_eq!(covered, every, "not every API was sent at every version");
    let after = resident_bytes(broker.id());
    assert!(after < before + MAX_GROWTH_BYTES, "memory went from {before} to {after} bytes");
    let output = broker.output();
    let panic = output.lines().find(|line| line.contains("panicked") || line.contains("panic"));
    assert_eq!(panic, None, "a request made the broker panic");
    let (status, _) = broker.terminate();
    assert_eq!(status.code(), Some(0));
    // The next start can read everything that was written.
    let broker = Process::start(folder.path(), &[]);
    serves(broker.address(), "again");
}
