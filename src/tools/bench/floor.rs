//! `ottla bench floor`: a server that only receives, checks, writes and sends bytes, and its clients. It shows what this machine makes any broker pay.

use clap::Args;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::BenchError;
use super::process::{Usage, of_this_thread};
use super::report::{Flow, Report};
use crate::store::io::huge_pages;
use crate::store::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through, WriteMode};
use crate::types::crc::crc32c;

/// Each has a thread and a file in the server.
const CONNECTIONS: usize = 4;
/// The length of an acknowledgement, and of a fetch.
const SHORT_BYTES: usize = 60;
/// Requests of this size go to the device directly.
const DIRECT_BYTES: usize = 256 * 1024;
/// Files grow in steps of this size, and no request is longer.
const STEP_BYTES: u64 = 64 * 1024 * 1024;

#[derive(Args, Debug)]
pub struct Floor {
    /// A folder on the disk to measure. Nothing stays in it.
    #[arg(long, default_value = ".")]
    folder: PathBuf,
    /// Bytes of each request.
    #[arg(long, default_value_t = 768 * 1024, value_parser = clap::value_parser!(u32).range(1..=STEP_BYTES as i64))]
    request_bytes: u32,
    /// Writes per second. 0: full speed.
    #[arg(long, default_value_t = 0)]
    rate: u32,
    /// Sync each write.
    #[arg(long)]
    synced: bool,
    /// Fetch each request's bytes right after they are written.
    #[arg(long)]
    consumer: bool,
    /// Measure how the files are sent afterwards, with a cold cache, instead of how they are written.
    #[arg(long)]
    cold: bool,
    /// How long to write, in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Print the result as one JSON object.
    #[arg(long)]
    pub json: bool,
}

/// What the server has done on all connections.
struct Served {
    /// How often each has moved the bytes of a request.
    counts: Vec<u64>,
    seconds: f64,
    usage: Usage,
}

impl Floor {
    pub(super) fn run(&self) -> Result<Report, BenchError> {
        let failed = |error| BenchError::Wrong(format!("cannot measure in {}: {error}", self.folder.display()));
        let Served { counts, seconds, usage } = self.measure().map_err(failed)?;
        let count: u64 = counts.iter().sum();
        let flow = Flow::new(count, count * u64::from(self.request_bytes), seconds, None);
        let (produced, consumed) = ((!self.cold).then(|| flow.clone()), (self.cold || self.consumer).then_some(flow));
        let requests = Some(produced.iter().chain(&consumed).map(|flow| flow.records).sum());
        Ok(Report {
            workload: "floor",
            seconds,
            produced,
            consumed,
            requests,
            broker: Some(usage),
            ..Report::default()
        })
    }

    fn measure(&self) -> io::Result<Served> {
        let folder = tempfile::tempdir_in(&self.folder)?;
        let disk = Folder::new(folder.path(), true)?;
        let open = |name: String| Ok((disk.create(&name, 0)?, disk.open_for_read(&name, Through::Cache)?));
        let files = (0..CONNECTIONS).map(|number| open(number.to_string())).collect::<io::Result<Vec<_>>>()?;
        // The files have no names from here on, so not even Ctrl-C leaves them behind.
        folder.close()?;
        let written = connect(
            |number, stream| self.write(&*files[number].0, stream),
            |number, stream| self.produce(number, stream),
        )?;
        if !self.cold {
            return Ok(written);
        }
        for (file, _) in &files {
            file.sync()?;
            file.drop_cache();
        }
        connect(
            |number, stream| self.send(files[number].1.clone(), written.counts[number], &stream),
            |_, stream| drain(stream),
        )
    }

    fn produce(&self, number: usize, mut stream: TcpStream) -> io::Result<()> {
        let mut bytes: Vec<u8> = (0..self.request_bytes).map(|at| (at.wrapping_mul(0x9E37_79B9) >> 24) as u8).collect();
        let (mut short, began) = ([0; SHORT_BYTES], Instant::now());
        for request in (number as u64..).step_by(CONNECTIONS) {
            if let Some(due) = Duration::from_secs(request).checked_div(self.rate) {
                std::thread::sleep(due.saturating_sub(began.elapsed()));
            }
            stream.write_all(&bytes)?;
            stream.read_exact(&mut short)?;
            if self.consumer {
                stream.write_all(&short)?;
                stream.read_exact(&mut bytes)?;
            }
            if began.elapsed().as_secs_f64() >= self.seconds {
                break;
            }
        }
        Ok(())
    }

    /// Serves a producer until it leaves. Returns the number of writes.
    fn write(&self, file: &dyn DiskFile, mut stream: TcpStream) -> io::Result<u64> {
        let length = self.request_bytes as usize;
        let mode = match self.synced {
            true => WriteMode::Durable,
            false if length >= DIRECT_BYTES => WriteMode::Direct,
            false => WriteMode::Cached,
        };
        let mut blocks = huge_pages(STEP_BYTES as usize);
        blocks.resize(length.next_multiple_of(BLOCK_BYTES), 0);
        let (mut short, mut count, mut file_bytes) = ([0; SHORT_BYTES], 0, 0);
        while stream.read_exact(&mut blocks[..length]).is_ok() {
            std::hint::black_box(crc32c(&blocks[..length]));
            let position = count * blocks.len() as u64;
            if position + blocks.len() as u64 > file_bytes {
                file_bytes += STEP_BYTES;
                file.set_len(file_bytes)?;
            }
            file.write_at(&blocks, position, mode)?;
            stream.write_all(&short)?;
            if self.consumer {
                stream.read_exact(&mut short)?;
                stream.write_all(&blocks[..length])?;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Sends the bytes of `count` requests without reading them.
    fn send(&self, file: Arc<dyn DiskFile>, count: u64, stream: &TcpStream) -> io::Result<u64> {
        let source = file.into_source().ok_or(io::ErrorKind::Unsupported)?;
        let descriptor = source.descriptor().ok_or(io::ErrorKind::Unsupported)?;
        let (mut position, end) = (0, count * u64::from(self.request_bytes));
        while position < end {
            let length = (end - position).min(u64::from(self.request_bytes)) as usize;
            if rustix::fs::sendfile(stream, descriptor, Some(&mut position), length)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(count)
    }
}

fn drain(mut stream: TcpStream) -> io::Result<()> {
    let mut bytes = vec![0; 1024 * 1024];
    while stream.read(&mut bytes)? > 0 {}
    Ok(())
}

/// Runs both ends of each connection in threads of their own, and counts the processor time of the server's.
fn connect(
    server: impl Fn(usize, TcpStream) -> io::Result<u64> + Sync,
    client: impl Fn(usize, TcpStream) -> io::Result<()> + Sync,
) -> io::Result<Served> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (server, client, began) = (&server, &client, Instant::now());
    std::thread::scope(|scope| {
        let mut ends = Vec::new();
        for number in 0..CONNECTIONS {
            let (clients, servers) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0);
            clients.set_nodelay(true).and(servers.set_nodelay(true))?;
            let serving = scope
                .spawn(move || io::Result::Ok((server(number, servers)?, of_this_thread().map_err(io::Error::other)?)));
            ends.push((serving, scope.spawn(move || client(number, clients))));
        }
        let (mut counts, mut usage) = (Vec::new(), Usage::default());
        for (serving, asking) in ends {
            let panicked = |_| io::Error::other("a thread has panicked");
            let (count, own) = serving.join().map_err(panicked)??;
            asking.join().map_err(panicked)??;
            counts.push(count);
            usage = Usage {
                cpu_user_s: usage.cpu_user_s + own.cpu_user_s,
                cpu_system_s: usage.cpu_system_s + own.cpu_system_s,
                ..own
            };
        }
        Ok(Served { counts, seconds: began.elapsed().as_secs_f64(), usage })
    })
}
