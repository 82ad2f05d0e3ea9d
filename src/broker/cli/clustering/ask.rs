//! Asks the nodes of a cluster to take this one in.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::client::calls::{self, CallError};
use crate::client::{Address, Connection};
use crate::config::BrokerConfig;
use crate::protocol::join::{Join, JoinAnswer, Welcome};
use crate::security::dial::Dialer;

const PATIENCE: Duration = Duration::from_secs(10);
/// A restart needs no answer, and the others may be waiting for this node's vote.
const RESTART_PATIENCE: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(250);

/// When a node first says that it waits, and how often after that.
const TELL_AFTER: Duration = Duration::from_secs(3);
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Of DescribeCluster, which carries the call.
const VERSION: i16 = 1;

pub(super) struct Seeds {
    dialer: Dialer,
    addresses: Vec<Address>,
}

impl Seeds {
    /// Authenticates as this node will to other brokers.
    pub fn new(config: &BrokerConfig, addresses: Vec<Address>) -> Result<Self, String> {
        let listener = &config.listeners.inter_broker;
        let text = |key: &str| config.text_of_listener(listener, key).map(Arc::<str>::from);
        let mechanism = text("sasl.mechanism.inter.broker.protocol").unwrap_or_else(|| "GSSAPI".into());
        let keys = |key: &str| match key {
            "sasl.mechanism" => Some(Arc::clone(&mechanism)),
            "sasl.jaas.config" => text(&format!("{}.{key}", mechanism.to_lowercase())),
            _ => text(key),
        };

        let dialer = Dialer::new(config.listeners.protocol_of(listener), &keys);
        let dialer =
            dialer.map_err(|error| format!("--join connects with the keys of the listener {listener}: {error}"))?;
        Ok(Self { dialer, addresses })
    }

    pub fn in_plaintext(addresses: Vec<Address>) -> Self {
        Self { dialer: Dialer::plaintext(), addresses }
    }

    /// Asks again and again, because all nodes of a new cluster may start at once.
    pub fn ask_until(&self, join: &Join, deadline: Option<Instant>) -> Result<Welcome, String> {
        let mut tell_at = Instant::now() + TELL_AFTER;
        loop {
            let mut reasons = Vec::new();
            for address in &self.addresses {
                match ask_once(&self.dialer, address, join, PATIENCE) {
                    Ok(JoinAnswer::Welcome(welcome)) => return Ok(welcome),
                    Ok(JoinAnswer::Stranger) => return Err(of_another_cluster(address)),
                    Ok(JoinAnswer::Wait(why) | JoinAnswer::OldFormat(why)) | Err(why) => {
                        reasons.push(format!("{address}: {why}"));
                    }
                }
            }

            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(reasons.join("; "));
            }
            if Instant::now() >= tell_at {
                tell_at = Instant::now() + TELL_EVERY;
                let token = if self.dialer.is_encrypted() { ", and a token must be that cluster's" } else { "" };
                eprintln!(
                    "ottla: waiting to join the cluster; --join may name any of its brokers{token}. {}",
                    reasons.join("; ")
                );
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// For a node that knows its cluster. All addresses in its note may be out of date.
    pub fn ask_briefly(&self, join: &Join) -> Option<Welcome> {
        self.addresses.iter().find_map(|address| match ask_once(&self.dialer, address, join, RESTART_PATIENCE) {
            Ok(JoinAnswer::Welcome(welcome)) => Some(welcome),
            Ok(JoinAnswer::Stranger) => {
                eprintln!("ottla: WARNING: this node stays in its cluster: {}", of_another_cluster(address));
                None
            }
            _ => None,
        })
    }
}

fn of_another_cluster(address: &Address) -> String {
    format!(
        "{address} is in another cluster than this node's log directories or its CLUSTER_ID. To join that one, set log.dirs to an empty folder, and set no CLUSTER_ID"
    )
}

/// Blocks.
pub(in crate::cli) fn ask_once(
    dialer: &Dialer,
    address: &Address,
    join: &Join,
    patience: Duration,
) -> Result<JoinAnswer, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let answer = runtime.block_on(async { tokio::time::timeout(patience, call(dialer, address, join)).await });
    // A name that does not resolve must not hold the start up.
    runtime.shutdown_background();

    answer.unwrap_or_else(|_| Err("no answer. It is starting, or its cluster has no active controller".to_owned()))
}

async fn call(dialer: &Dialer, address: &Address, join: &Join) -> Result<JoinAnswer, String> {
    let stream = dialer.connect(&address.host, address.port).await.map_err(|error| error.to_string())?;
    let answer = async {
        let connection = Connection::open(stream, address.to_string(), "joining-node", PATIENCE).await?;
        calls::answer::<Join>(connection.send(&calls::request(join)?, VERSION).await?)
    };

    answer.await.or_else(|error| match error {
        CallError::Unknown => Ok(JoinAnswer::OldFormat("it is not Ottla, or its cluster needs an upgrade".to_owned())),
        CallError::Refused(error) if error.code == ResponseError::UnsupportedVersion => {
            Ok(JoinAnswer::OldFormat(error.to_string()))
        }
        CallError::Client(error) if !dialer.is_encrypted() => {
            Err(format!("{error}. If it runs with --secure, add --token"))
        }
        other => Err(other.to_string()),
    })
}
