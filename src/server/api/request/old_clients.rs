//! Names the clients that use versions which Kafka 4 has dropped (KIP-896), in the log and in the metrics.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use super::context::{RequestContext, api_name};
use crate::metrics::{Scrape, table};
use crate::types::log_limit::LogLimit;

/// Many clients take a new id at each start. So a new use replaces the one that has rested longest.
const MOST_USES: usize = 500;
const LONGEST_ID_CHARS: usize = 100;
/// The log names this many hosts for one use.
const MOST_HOSTS: usize = 64;

#[derive(Debug, Default)]
pub struct OldClients {
    /// By client id, API and version.
    uses: Mutex<BTreeMap<(String, i16, i16), Use>>,
    log_limit: LogLimit,
}

#[derive(Debug)]
struct Use {
    requests: u64,
    last: Instant,
    logged_hosts: Vec<IpAddr>,
}

impl OldClients {
    #[cold]
    pub fn note(&self, context: &RequestContext) {
        let client_id: String = context.client_id.chars().take(LONGEST_ID_CHARS).collect();
        let (client, version) = (context.connection.client_address, context.api_version);
        if self.count(&(client_id.clone(), context.api_key, version), client.ip()) {
            let api = api_name(context.api_key);
            tracing::info!(%client, client_id, api, version, "an old client uses a version that Kafka 4 has dropped");
        }
    }

    /// Returns whether the log shall name this host now.
    fn count(&self, key: &(String, i16, i16), host: IpAddr) -> bool {
        let mut uses = self.uses.lock();
        if uses.len() >= MOST_USES
            && !uses.contains_key(key)
            && let Some(rested) = uses.iter().min_by_key(|(_, used)| used.last).map(|(key, _)| key.clone())
        {
            uses.remove(&rested);
        }
        let last = Instant::now();
        let used = uses.entry(key.clone()).or_insert(Use { requests: 0, last, logged_hosts: Vec::new() });
        (used.requests, used.last) = (used.requests + 1, last);
        let is_new = used.logged_hosts.len() < MOST_HOSTS && !used.logged_hosts.contains(&host);
        let is_logged = is_new && self.log_limit.pass(&(key, host)).is_some();
        if is_logged {
            used.logged_hosts.push(host);
        }
        is_logged
    }

    pub fn collect(&self, scrape: &mut Scrape) {
        for ((client_id, api_key, version), used) in self.uses.lock().iter() {
            let (api, version) = (api_name(*api_key), version.to_string());
            let labels = [("request", api.as_str()), ("version", version.as_str()), ("clientid", client_id.as_str())];
            scrape.set(&table::DEPRECATED_REQUESTS, &labels, used.requests as f64);
        }
    }
}
