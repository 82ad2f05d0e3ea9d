//! Nobody reads the broker's log.

use std::io::Write;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use crate::broker::{free_port, serve};
use crate::client::{Client, PLAIN, batch};
use crate::eventually;

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_broker_with_a_blocked_log_starts_serves_and_stops() {
    let (_unread, mut log) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(&[b'\n'; 64]).is_ok() {}
    log.set_nonblocking(false).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let mut command = serve(folder.path(), &[("listeners", &format!("PLAINTEXT://{address}"))]);
    let mut broker = KilledOnDrop(command.stdout(OwnedFd::from(log)).spawn().unwrap());

    eventually("the port is open", || TcpStream::connect(&address).ok());
    let mut client = Client::connect(&address);
    client.create_topic("topic", 1, &[]);
    assert_eq!(client.append("topic", 0, batch(PLAIN, &["value"])), 0);

    kill_process(Pid::from_child(&broker.0), Signal::TERM).unwrap();
    let status = eventually("the broker ends after SIGTERM", || broker.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
}
