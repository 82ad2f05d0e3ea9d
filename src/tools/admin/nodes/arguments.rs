//! The command line of `ottla nodes`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};

use crate::client::{Client, ClientError, ClientProperties};
use crate::common::connect;
use crate::protocol::nodes::Consent;
use crate::types::BrokerId;

#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 yes or done, 1 no or failed, 2 wrong arguments, 3 the cluster has not answered.")]
pub struct Nodes {
    #[command(subcommand)]
    pub(super) action: Option<Action>,
    /// One or more brokers, separated by commas. The default is that of --command-config, or localhost:9092.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// One or more controllers, instead of brokers.
    #[arg(long, global = true, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A client's properties file, as for Kafka's tools.
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Give up after this time, for example 90s, 10m or 2h.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    pub(super) timeout: Option<Duration>,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Subcommand, Debug)]
pub(super) enum Action {
    /// Show the nodes, and what is left to move. This is the default.
    State {
        /// First wait until no move is planned and no node is leaving.
        #[arg(long)]
        wait: bool,
    },
    /// Move a node's replicas and its vote to other nodes, and unregister it.
    Remove {
        /// Its node.id.
        id: BrokerId,
        /// Take a leaving or removed node back.
        #[arg(long, conflicts_with_all = ["dry_run", "wait", "fewer_replicas", "lose_records"])]
        cancel: bool,
        #[command(flatten)]
        removal: Removal,
    },
    /// Remove all nodes whose id is above a number, and take all others back.
    Resize {
        /// The highest node.id that stays.
        #[arg(value_parser = value_parser!(i32).range(1..))]
        nodes: BrokerId,
        #[command(flatten)]
        removal: Removal,
    },
    /// Check that the cluster keeps its quorum and enough in-sync replicas if this node stops now.
    MayRestart(Restart),
    /// Switch automatic balancing on or off.
    Balance(Balance),
    /// Keep the replicas of these topics where they are.
    Pin {
        #[arg(required = true, value_delimiter = ',')]
        topics: Vec<String>,
    },
    /// Let the balancer move the replicas of these topics again.
    Unpin {
        #[arg(required = true, value_delimiter = ',')]
        topics: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub(super) struct Removal {
    /// Show the plan, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Return when the removal is complete.
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Lower replication factors if too few brokers remain.
    #[arg(long)]
    fewer_replicas: bool,
    /// Give up the records that only this node has: in former replicas, or in all if it is down for good.
    #[arg(long)]
    lose_records: bool,
}

#[derive(Args, Debug)]
pub(super) struct Restart {
    /// Its node.id.
    pub id: BrokerId,
    /// After a yes, other nodes get a no until this one has restarted and is in sync, or for this time, such as 30m.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub hold: Option<Duration>,
    /// Ask again until the answer is yes.
    #[arg(long)]
    pub wait: bool,
    /// End this node's hold.
    #[arg(long, conflicts_with_all = ["hold", "wait"])]
    pub release: bool,
}

#[derive(Args, Debug)]
pub(super) struct Balance {
    /// Show the plan, ask, and switch balancing on.
    #[arg(long = "on", id = "on", required_unless_present = "off")]
    _on: bool,
    /// Switch balancing off.
    #[arg(long, conflicts_with_all = ["on", "pin", "dry_run"])]
    pub off: bool,
    /// Topics whose replicas stay where they are, separated by commas.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    pub pin: Vec<String>,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Show the plan, and change nothing.
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
}

impl Nodes {
    pub(super) fn client(&self) -> Result<Client, ClientError> {
        let file = self.command_config.as_deref();
        let mut properties = file.map(ClientProperties::load).transpose()?.unwrap_or_default();

        if let Some(controllers) = &self.bootstrap_controller {
            properties.set("bootstrap.controllers", controllers);
            properties.remove("bootstrap.servers");
        } else if let Some(servers) = &self.bootstrap_server {
            properties.set("bootstrap.servers", servers);
            properties.remove("bootstrap.controllers");
        } else if properties.get("bootstrap.controllers").is_none() {
            properties.set_default("bootstrap.servers", "localhost:9092");
        }
        properties.set_default("client.id", "ottla-nodes");

        Ok(Client::new(&properties)?.on_notice(connect::notice()))
    }
}

impl Removal {
    pub fn consent(&self) -> Consent {
        Consent { fewer_replicas: self.fewer_replicas, lose_records: self.lose_records }
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let in_unit = |(unit, seconds): (char, u64)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0).then(|| Duration::from_secs(u64::from(count) * seconds))
    };
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
    units.into_iter().find_map(in_unit).ok_or("write a positive number and a unit: 90s, 10m, 2h or 1d")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(line: &str) -> bool {
        let command = Nodes::augment_args(clap::Command::new("nodes").no_binary_name(true));
        command.try_get_matches_from(line.split_whitespace()).is_ok()
    }

    #[test]
    fn a_dry_run_is_never_ignored() {
        for line in ["remove 2 --dry-run", "resize 3 --dry-run --json", "balance --on --pin a,b --dry-run"] {
            assert!(is_accepted(line), "{line}");
        }
        for line in ["remove 2 --cancel", "balance --off", "balance --on --yes", "unpin a", "may-restart 1 --hold 1m"] {
            assert!(is_accepted(line), "{line}");
            assert!(!is_accepted(&format!("{line} --dry-run")), "{line}");
        }
    }

    #[test]
    fn times_need_a_unit() {
        assert_eq!(duration("30m"), Ok(Duration::from_secs(1800)));
        for text in ["30", "m", "0s", "-1s", "5ms", "99999999999999999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
