//! `ottla bench load`: producers with a fixed rate (or at full speed), and consumers that read everything at once.

use clap::Args;
use clap::builder::PossibleValuesParser;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

use super::cluster::{self, ByLeader};
use super::payload::{Numbered, Template};
use super::process::Watch;
use super::produce::{Plan, Produced, Sender};
use super::reader::{Count, Reader};
use super::report::{Flow, Latencies, Report};
use super::{BenchError, Clock, Target};
use crate::client::offsets::LATEST;
use crate::client::{Connection, To};
use crate::protocol::compression::Compression;

/// How long consumers may continue after the last record was sent.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

/// CPU counting may start late by this share of the measured time,
const MOST_LATE: f64 = 0.1;
/// but always by this much: a busy machine can delay any sleep.
const MOST_LATE_US: u64 = 1_000_000;

#[derive(Args, Debug)]
pub struct Load {
    #[command(flatten)]
    pub target: Target,
    /// The topic. Created if it does not exist.
    #[arg(long, default_value = "bench")]
    topic: String,
    /// Partitions of the topic, if it is created.
    #[arg(long, default_value_t = 6)]
    partitions: i32,
    /// A configuration of the topic, if it is created. Can be given several times.
    #[arg(long, value_name = "KEY=VALUE")]
    topic_config: Vec<String>,
    /// Number of producers. Each has its own connection.
    #[arg(long, default_value_t = 1)]
    producers: usize,
    /// Number of consumers. Each has its own connection and reads everything.
    #[arg(long, default_value_t = 0)]
    consumers: usize,
    /// Bytes of each record's value.
    #[arg(long, default_value_t = 1024)]
    record_bytes: usize,
    /// Maximum bytes of a batch before compression (batch.size).
    #[arg(long, default_value_t = 131_072)]
    batch_bytes: usize,
    /// How long a record waits for others, if there is a rate (linger.ms).
    #[arg(long, default_value_t = 1.0)]
    linger_ms: f64,
    /// 0, 1 or all. With all, producers are idempotent.
    #[arg(long, default_value = "all", value_parser = PossibleValuesParser::new(["all", "-1", "1"]))]
    acks: String,
    #[arg(long, default_value = "none", value_parser = PossibleValuesParser::new(["none", "gzip", "snappy", "lz4", "zstd"]))]
    compression: String,
    /// Give each record a random key, so that it goes to a random partition.
    #[arg(long)]
    keys: bool,
    /// Records per second of all producers together. 0: full speed.
    #[arg(long, default_value_t = 0.0)]
    rate: f64,
    /// How long to measure, in seconds.
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
    /// How long to run before measuring, in seconds.
    #[arg(long, default_value_t = 5.0)]
    warmup_seconds: f64,
}

/// Tells the consumers when to stop.
struct Ending {
    producers_are_done: AtomicBool,
    gave_up: AtomicBool,
    sent: Arc<Plan>,
    read: Vec<AtomicU64>,
}

impl Load {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        let client = self.target.client()?;
        let created = cluster::make_topic(&client, &self.topic, self.partitions, &self.topic_config).await?;
        let leaders = cluster::leaders(&client, &self.topic).await?;
        let producers = self.connect_producers(&leaders).await?;
        let readers = self.connect_readers(&leaders).await?;
        let clock = Clock::start();
        let from_us = seconds_us(self.warmup_seconds) + clock.now_us();
        let until_us = from_us + seconds_us(self.seconds);
        let plan = Arc::new(self.plan(clock, from_us, until_us)?);

        let ending = Arc::new(Ending {
            producers_are_done: AtomicBool::new(false),
            gave_up: AtomicBool::new(false),
            sent: plan.clone(),
            read: (0..self.consumers).map(|_| AtomicU64::new(0)).collect(),
        });
        let mut readers = self.start_readers(readers, &plan, &ending);
        let mut producers = start_producers(producers, &plan);

        tokio::time::sleep(until(clock, from_us)).await;
        came_in_time(clock.now_us().saturating_sub(from_us), self.seconds)?;
        let watch = Watch::start(self.target.broker_pid)?;
        // If a producer fails, the run ends at once.
        let mut produced = Totals::new()?;
        let window = tokio::time::sleep(until(clock, until_us));
        tokio::pin!(window);
        let mut usage = None;
        loop {
            tokio::select! {
                () = &mut window, if usage.is_none() => usage = Some(watch.stop()?),
                done = producers.join_next() => match done {
                    Some(done) => produced.add(&joined(done)?),
                    None => break,
                },
                done = readers.join_next(), if !readers.is_empty() => {
                    // Before the end, a producer can only stop with an error.
                    done.map_or(Ok(()), |done| joined(done).map(drop))?;
                }
            }
        }
        let (broker, generator) = match usage {
            Some(usage) => usage,
            None => watch.stop()?,
        };
        let (consumed, fetches) = self.end_readers(readers, &ending).await?;
        Ok(Report {
            workload: "load",
            seconds: self.seconds,
            topic_created_ms: created,
            produced: Some(Flow::new(produced.records, produced.bytes, self.seconds, Some(produced.latencies))),
            behind_records: Some(produced.behind_records),
            consumed,
            requests: Some(produced.requests + fetches),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }

    fn acks(&self) -> i16 {
        self.acks.parse().unwrap_or(-1)
    }

    fn plan(&self, clock: Clock, from_us: u64, until_us: u64) -> Result<Plan, BenchError> {
        let compression = match self.compression.as_str() {
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            _ => Compression::None,
        };
        Ok(Plan {
            topic: self.topic.clone(),
            template: Template::new(self.record_bytes, self.batch_bytes, self.keys, compression)?,
            acks: self.acks(),
            linger_us: (self.linger_ms.max(0.0) * 1e3) as u64,
            has_keys: self.keys,
            clock,
            from_us,
            until_us,
            sent: AtomicU64::new(0),
        })
    }

    /// Connects before the measured time. Under load, the last connections would take long.
    async fn connect_producers(&self, leaders: &ByLeader) -> Result<Vec<Connected>, BenchError> {
        let all: usize = leaders.values().map(Vec::len).sum();
        let mut connected = Vec::new();
        for number in 0..self.producers {
            for (leader, partitions) in leaders {
                let share = partitions.len() as f64 / all.max(1) as f64;
                let rate = self.rate / self.producers.max(1) as f64 * share;
                let client = self.target.client()?;
                let connection = client.connection(&To::Broker(*leader)).await?;
                let numbered = match self.acks() {
                    -1 => Some(cluster::producer(&client).await?),
                    _ => None,
                };
                connected.push(Connected { connection, numbered, partitions: partitions.clone(), number, rate });
            }
        }
        Ok(connected)
    }

    async fn connect_readers(&self, leaders: &ByLeader) -> Result<Vec<Following>, BenchError> {
        let mut connected = Vec::new();
        for number in 0..self.consumers {
            for (leader, partitions) in leaders {
                let client = self.target.client()?;
                let positions = cluster::offsets(&client, *leader, &self.topic, partitions, LATEST).await?;
                let connection = client.connection(&To::Broker(*leader)).await?;
                connected.push(Following { connection, positions, number });
            }
        }
        Ok(connected)
    }

    fn start_readers(
        &self,
        connected: Vec<Following>,
        plan: &Arc<Plan>,
        ending: &Arc<Ending>,
    ) -> JoinSet<Result<Count, BenchError>> {
        let mut tasks = JoinSet::new();
        for following in connected {
            let (topic, plan, ending) = (self.topic.clone(), plan.clone(), ending.clone());
            tasks.spawn(async move { follow(following, &topic, &plan, &ending).await });
        }
        tasks
    }

    /// Waits until the readers have read everything, and adds up their results. Returns the number of fetches, too.
    async fn end_readers(
        &self,
        mut readers: JoinSet<Result<Count, BenchError>>,
        ending: &Ending,
    ) -> Result<(Option<Flow>, u64), BenchError> {
        ending.producers_are_done.store(true, Ordering::Release);
        let (mut requests, mut records) = (0, 0);
        let mut latencies = Latencies::new()?;
        let patience = tokio::time::sleep(CATCH_UP_WITHIN);
        tokio::pin!(patience);
        loop {
            tokio::select! {
                done = readers.join_next() => match done {
                    Some(done) => {
                        let count = joined(done)?;
                        requests += count.requests;
                        records += count.records;
                        latencies.merge(&count.latencies);
                    }
                    None => break,
                },
                () = &mut patience, if !ending.gave_up.load(Ordering::Relaxed) => ending.gave_up.store(true, Ordering::Release),
            }
        }
        if ending.gave_up.load(Ordering::Relaxed) {
            let read: Vec<u64> = ending.read.iter().map(|read| read.load(Ordering::Relaxed)).collect();
            let sent = ending.sent.sent.load(Ordering::Relaxed);
            return Err(BenchError::Wrong(format!(
                "{sent} records were sent, but after {} s the consumers had only read {read:?}",
                CATCH_UP_WITHIN.as_secs()
            )));
        }
        let bytes = records * self.record_bytes as u64;
        let flow = (self.consumers > 0).then(|| Flow::new(records, bytes, self.seconds, Some(latencies)));
        Ok((flow, requests))
    }
}

struct Connected {
    connection: Arc<Connection>,
    numbered: Option<Numbered>,
    partitions: Vec<i32>,
    number: usize,
    rate: f64,
}

/// A consumer's connection to one leader, and its start offsets.
struct Following {
    connection: Arc<Connection>,
    positions: BTreeMap<i32, i64>,
    number: usize,
}

fn start_producers(connected: Vec<Connected>, plan: &Arc<Plan>) -> JoinSet<Result<Produced, BenchError>> {
    let mut tasks = JoinSet::new();
    for Connected { connection, numbered, partitions, number, rate } in connected {
        let plan = plan.clone();
        tasks.spawn(async move { Sender::new(plan, &connection, numbered, &partitions, number, rate)?.run().await });
    }
    tasks
}

/// Reads one leader's partitions until everything that was sent is read.
async fn follow(following: Following, topic: &str, plan: &Plan, ending: &Ending) -> Result<Count, BenchError> {
    let Following { connection, positions, number } = following;
    let mut reader = Reader::new(&connection, topic, positions)?;
    let mut count = Count {
        clock: plan.clock,
        from_us: plan.from_us,
        until_us: plan.until_us,
        requests: 0,
        records: 0,
        latencies: Latencies::new()?,
    };
    let read = ending.read.get(number);
    loop {
        let clock = count.clock;
        let mut now_us = None;
        let fetched = reader
            .fetch(Some(|due_us| {
                let now_us = *now_us.get_or_insert_with(|| clock.now_us());
                count.add(due_us, now_us);
            }))
            .await?;
        count.add_request(clock.now_us());
        let all = read.map_or(0, |read| read.fetch_add(fetched.records, Ordering::AcqRel) + fetched.records);
        let is_done = ending.producers_are_done.load(Ordering::Acquire)
            && (all >= plan.sent.load(Ordering::Acquire) || ending.gave_up.load(Ordering::Acquire));
        if is_done {
            return Ok(count);
        }
    }
}

struct Totals {
    requests: u64,
    records: u64,
    bytes: u64,
    behind_records: u64,
    latencies: Latencies,
}

impl Totals {
    fn new() -> Result<Self, BenchError> {
        Ok(Self { requests: 0, records: 0, bytes: 0, behind_records: 0, latencies: Latencies::new()? })
    }

    fn add(&mut self, produced: &Produced) {
        self.requests += produced.requests;
        self.records += produced.records;
        self.bytes += produced.bytes;
        self.behind_records += produced.behind_records;
        self.latencies.merge(&produced.latencies);
    }
}

pub(super) fn seconds_us(seconds: f64) -> u64 {
    (seconds.max(0.0) * 1e6) as u64
}

/// Fails if CPU counting started too late: its time would be divided by all records, also the earlier ones.
pub(super) fn came_in_time(late_us: u64, seconds: f64) -> Result<(), BenchError> {
    if late_us <= seconds_us(seconds * MOST_LATE).max(MOST_LATE_US) {
        return Ok(());
    }
    let late_ms = late_us / 1000;
    Err(BenchError::Wrong(format!(
        "the load generator started to measure {late_ms} ms late, because other programs kept it from running: stop them"
    )))
}

fn until(clock: Clock, us: u64) -> Duration {
    Duration::from_micros(us.saturating_sub(clock.now_us()))
}

/// A task's result. A panic is an error too.
pub(super) fn joined<T>(done: Result<Result<T, BenchError>, tokio::task::JoinError>) -> Result<T, BenchError> {
    done.map_err(|error| BenchError::Wrong(format!("a part of the load ended early: {error}")))?
}
