//! More clients than the limit of open files allows, and times without any descriptor.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use bytes::Bytes;
use kafka_protocol::messages::ApiVersionsRequest;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::broker::{Process, free_port, serve};
use crate::client::{Client, PLAIN, batch_at};
use crate::eventually;
use crate::pages::{ask, get};

const LIMIT: u64 = 256;
/// So many large batches do not fit into the first record file.
const BATCHES: i64 = 20;

/// Starts the program after the shell's `ulimit` with these options.
fn start_limited(options: &str, folder: &Path, overrides: &[(&str, &str)]) -> Process {
    let (program, mut shell) = (serve(folder, overrides), Command::new("sh"));
    shell.arg("-c").arg(format!("ulimit {options} {LIMIT} && exec \"$0\" \"$@\""));
    shell.arg(program.get_program()).args(program.get_args());
    for (removed, _) in program.get_envs() {
        shell.env_remove(removed);
    }
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Process::try_spawn(shell).unwrap()
}

fn served(mut client: Client) -> Option<Client> {
    // A connection on trial may get one answer.
    (0..2).all(|_| client.try_call(3, &ApiVersionsRequest::default()).is_ok()).then_some(client)
}

fn large_batch() -> Bytes {
    batch_at(PLAIN, &[(1, Bytes::from(vec![b'v'; 900 << 10]))])
}

#[test]
fn the_soft_limit_is_raised() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_limited("-S -n", folder.path(), &[]);
    let clients: Vec<Client> = (0..LIMIT + 10).map_while(|_| served(broker.client())).collect();
    assert_eq!(clients.len() as u64, LIMIT + 10, "{}", broker.output());
}

#[test]
fn too_many_clients_are_refused_and_everything_else_goes_on() {
    let (folder, http) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let broker = start_limited("-n", folder.path(), &[("metrics.address", &http)]);
    let mut producer = broker.client();
    producer.create_topic("topic", 1, &[]);
    let clients: Vec<Client> = (0..LIMIT).filter_map(|_| served(broker.client())).collect();
    assert!((LIMIT / 2..LIMIT * 3 / 4).contains(&(clients.len() as u64)), "{} clients", clients.len());
    eventually("a line in the log", || broker.output().contains("the limit of open files is nearly").then_some(()));

    // Those who say nothing keep other nodes out only for a moment.
    let silent: Vec<TcpStream> = (0..LIMIT / 2).map(|_| TcpStream::connect(broker.address()).unwrap()).collect();
    for offset in 0..BATCHES {
        assert_eq!(producer.append("topic", 0, large_batch()), offset);
    }
    producer.create_topic("another", 1, &[]);
    assert!(ask(&http, &get("/healthz")).starts_with("HTTP/1.1 200 "));
    eventually("a follower gets in", || served(broker.client().named("broker-2-fetcher")));

    drop((clients, silent));
    let mut late = eventually("clients get in again", || served(broker.client()));
    assert_eq!(late.read_all("topic", 0, 0).len() as i64, BATCHES);
    assert!(!broker.output().contains(" ERROR "), "{}", broker.output());
}

#[test]
fn writes_wait_while_there_is_no_descriptor() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_limited("-n", folder.path(), &[]);
    let set_limit = |current| {
        let limit = Rlimit { current: Some(current), maximum: Some(LIMIT) };
        prlimit(Pid::from_raw(broker.id().try_into().unwrap()), Resource::Nofile, limit).unwrap();
    };
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    set_limit(3);
    std::thread::scope(|scope| {
        let writes = scope.spawn(|| (0..BATCHES).map(|_| client.append("topic", 0, large_batch())).collect::<Vec<_>>());
        eventually("the store waits", || broker.output().contains("the store waits until").then_some(()));
        set_limit(LIMIT);
        assert_eq!(writes.join().unwrap(), Vec::from_iter(0..BATCHES));
    });
    assert_eq!(client.read_all("topic", 0, 0).len() as i64, BATCHES);
    assert!(!broker.output().contains(" ERROR "), "{}", broker.output());
}
