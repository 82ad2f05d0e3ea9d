//! `ottla bench connections`: opens many connections and keeps them open, or opens and closes them all the time.

use clap::Args;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

use super::load::joined;
use super::process::{self, Watch};
use super::report::{Latencies, Report};
use super::{BenchError, Target};
use crate::client::{Client, Connection, To};

/// How many connections are opened at the same time.
const AT_ONCE: usize = 64;

#[derive(Args, Debug)]
pub struct Connections {
    #[command(flatten)]
    pub target: Target,
    #[arg(long, default_value_t = 5000)]
    count: usize,
    /// Close each connection as soon as it is encrypted and logged in, and open the next one. So many at the same time.
    #[arg(long, value_name = "CLIENTS", conflicts_with = "count")]
    reconnect: Option<usize>,
    /// How long to keep them open, or to open new ones, in seconds.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

impl Connections {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        match self.reconnect {
            None => self.keep().await,
            Some(clients) => self.renew(clients).await,
        }
    }

    async fn keep(&self) -> Result<Report, BenchError> {
        process::more_files(self.count as u64)?;
        let begun = Instant::now();
        let mut opening = JoinSet::new();
        let mut open: Vec<(Client, Arc<Connection>)> = Vec::with_capacity(self.count);
        let settings = self.target.client()?;
        for _ in 0..self.count {
            if opening.len() >= AT_ONCE
                && let Some(done) = opening.join_next().await
            {
                open.push(joined(done)?);
            }
            let client = settings.another();
            opening.spawn(async move {
                let connection = client.connection(&To::Any).await?;
                Ok((client, connection))
            });
        }
        while let Some(done) = opening.join_next().await {
            open.push(joined(done)?);
        }
        let open_ms = begun.elapsed().as_secs_f64() * 1e3;
        let watch = Watch::start(self.target.broker_pid)?;
        tokio::time::sleep(Duration::from_secs_f64(self.seconds.max(0.0))).await;
        let (broker, generator) = watch.stop()?;
        let opened = open.iter().filter(|(_, connection)| connection.is_open()).count();
        if opened < self.count {
            return Err(BenchError::Wrong(format!(
                "of {} connections {opened} were still open after {} s",
                self.count, self.seconds
            )));
        }
        Ok(Report {
            workload: "connections",
            seconds: self.seconds,
            opened: Some(opened),
            open_ms: Some(open_ms),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }

    async fn renew(&self, clients: usize) -> Result<Report, BenchError> {
        process::more_files(clients as u64)?;
        let settings = Arc::new(self.target.client()?);
        let watch = Watch::start(self.target.broker_pid)?;
        let begun = Instant::now();
        let until = begun + Duration::from_secs_f64(self.seconds.max(0.0));
        let mut tasks = JoinSet::new();
        for _ in 0..clients {
            let settings = Arc::clone(&settings);
            tasks.spawn(async move {
                let (mut opened, mut latencies) = (0, Latencies::new()?);
                while Instant::now() < until {
                    // A new one each time: the broker would let a known client in with less work.
                    let client = settings.another();
                    let began = Instant::now();
                    client.connection(&To::Any).await?;
                    latencies.add(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX), 1);
                    opened += 1;
                    client.close().await;
                }
                Ok((opened, latencies))
            });
        }
        let (mut opened, mut latencies) = (0, Latencies::new()?);
        while let Some(done) = tasks.join_next().await {
            let (of_one, its) = joined(done)?;
            opened += of_one;
            latencies.merge(&its);
        }
        let seconds = begun.elapsed().as_secs_f64();
        let (broker, generator) = watch.stop()?;
        Ok(Report {
            workload: "connections",
            seconds,
            opened: Some(opened),
            per_second: Some(opened as f64 / seconds.max(f64::MIN_POSITIVE)),
            latency_us: Some(latencies),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }
}
