//! The broker continues to serve everybody when the memory for requests runs out.

use super::*;

const MIB: usize = 1 << 20;

/// A connection on which the broker has answered a request.
async fn known(bench: &Bench) -> TcpStream {
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.write_all(&frame(ECHO, 0, b"hello")).await.unwrap();
    read_reply(&mut stream).await.unwrap();
    stream
}

/// Sends a request and checks that the reply is the same.
async fn echo(stream: &mut TcpStream, body: &[u8]) {
    let sent = frame(ECHO, 0, body);
    let (mut reader, mut writer) = stream.split();
    let (written, read) = tokio::join!(writer.write_all(&sent), async {
        let mut got = vec![0; sent.len()];
        reader.read_exact(&mut got).await.map(|_| got)
    });
    written.unwrap();
    assert!(read.unwrap() == sent);
}

/// Different bytes for each number.
fn body(number: usize, length: usize) -> Vec<u8> {
    (0..length).map(|at| (at / 251 + at * 7 + number) as u8).collect()
}

async fn soon<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(120), work).await.unwrap_or_else(|_| panic!("never: {what}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_length_reserves_no_memory() {
    let announced = 100_000_000_i32.to_be_bytes();
    for count in [40, 400] {
        let bench = bench_with(settings(), 100 * MIB);
        let mut silent = Vec::new();
        for _ in 0..count {
            // The broker reads from the first one, but not from the second one, whose first request waits.
            let mut idle = known(&bench).await;
            idle.write_all(&announced).await.unwrap();
            let mut waiting = TcpStream::connect(bench.address).await.unwrap();
            waiting.write_all(&[&frame(SLEEP_ALONE, 60_000, b"")[..], &announced].concat()).await.unwrap();
            silent.extend([idle, waiting]);
        }
        eventually("all are there", || bench.script.begun.lock().len() == 2 * count).await;
        soon("a newcomer is served", echo_works(bench.address)).await;
        soon("a large request is served", async { echo(&mut known(&bench).await, &body(1, 20 * MIB)).await }).await;
        // Only the waiting requests hold memory, a few hundred bytes each.
        eventually("the rest is free again", || bench.memory.reserved_bytes() < 1000 * count).await;
    }
}

/// A produce request waits for followers, and their fetches need memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_gives_its_memory_back_after_its_first_stage() {
    let bench = bench_with(settings(), 8 * MIB);
    let mut stream = known(&bench).await;
    // The reply of the second one is ready at once, but must wait for the first one.
    for time_ms in [60_000, 0] {
        stream.write_all(&frame(SLEEP_OVERLAPPING, time_ms, &body(0, 900_000))).await.unwrap();
    }
    eventually("the second one has finished", || bench.script.finished.load(Ordering::SeqCst) == 2).await;
    eventually("nothing is reserved", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn clients_that_send_more_than_the_memory_are_all_served() {
    // Medium and large requests, and those of newcomers.
    for (memory_bytes, clients, length, is_known) in
        [(MIB, 40, 500_000, true), (8 * MIB, 20, 3 * MIB, true), (8 * MIB, 20, 3 * MIB, false)]
    {
        let bench = bench_with(settings(), memory_bytes);
        let mut tasks = Vec::new();
        for number in 0..clients {
            let mut stream =
                if is_known { known(&bench).await } else { TcpStream::connect(bench.address).await.unwrap() };
            tasks.push(tokio::spawn(async move {
                for round in 0..3 {
                    echo(&mut stream, &body(number + round, length)).await;
                }
            }));
        }
        for task in tasks {
            tokio::time::timeout(Duration::from_secs(60), task).await.unwrap().unwrap();
        }
        eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_stops_in_the_middle_of_a_request_is_closed_if_others_need_its_memory() {
    let grace = Duration::from_millis(500);
    let bench = bench_with(NetSettings { body_grace: grace, ..settings() }, 8 * MIB);
    let half_sent = &frame(ECHO, 0, &body(0, 3 * MIB))[..2 * MIB];
    let mut silent = Vec::new();
    for _ in 0..3 {
        let mut stream = known(&bench).await;
        // The broker may not read all of it.
        let _ = tokio::time::timeout(grace / 10, stream.write_all(half_sent)).await;
        silent.push(stream);
    }
    let mut large = known(&bench).await;
    let waits = tokio::spawn(async move { echo(&mut large, &body(1, 3 * MIB)).await });
    eventually("a large request waits", || bench.memory.waiting() > 0).await;
    soon("small requests are served", async { echo(&mut known(&bench).await, &body(2, 1000)).await }).await;
    soon("the large request is served", waits).await.unwrap();
    let series = r#"ottla_connections_refused_total{reason="too slow"}"#;
    assert!(bench.registry.render().contains(series));
    drop(silent);
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_client_is_served_while_there_is_enough_memory() {
    let grace = Duration::from_millis(10);
    let bench = bench_with(NetSettings { body_grace: grace, ..settings() }, 64 * MIB);
    let mut slow = known(&bench).await;
    let sent = frame(ECHO, 0, &body(0, 100_000));
    for part in sent.chunks(5000) {
        slow.write_all(part).await.unwrap();
        tokio::time::sleep(2 * grace).await;
    }
    assert!(read_reply(&mut slow).await.unwrap() == sent[4..]);
    // The same holds for a request that waits behind one that does not overlap.
    let next = frame(ECHO, 0, &[7; 100]);
    slow.write_all(&[&frame(SLEEP_ALONE, 100, b"")[..], &next[..50]].concat()).await.unwrap();
    assert_eq!(read_reply(&mut slow).await.unwrap()[0], SLEEP_ALONE);
    slow.write_all(&next[50..]).await.unwrap();
    assert_eq!(read_reply(&mut slow).await.unwrap(), next[4..]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_never_reads_is_closed_if_others_need_its_memory() {
    let grace = Duration::from_millis(300);
    let bench = bench_with(NetSettings { reply_grace: grace, ..settings() }, MIB);
    let long = body(0, 600_000);
    let mut unread = known(&bench).await;
    unread.write_all(&frame(LARGE_REPLY, 60_000, &long)).await.unwrap();
    eventually("the reply is on its way", || bench.script.finished.load(Ordering::SeqCst) == 2).await;
    tokio::time::sleep(3 * grace).await;
    // Nobody needs its memory, so it may take its time.
    assert!(bench.memory.reserved_bytes() > 0);
    soon("another one is served", async { echo(&mut known(&bench).await, &long).await }).await;
    assert!(read_reply(&mut unread).await.is_err(), "the connection went on");
    let series = r#"ottla_connections_refused_total{reason="too slow"} 1"#;
    eventually("it is counted", || bench.registry.render().contains(series)).await;
}
