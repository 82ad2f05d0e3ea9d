//! Brokers that name the same ZooKeeper form one cluster, as Kafka's do.
//!
//! ZooKeeper is only where they meet. The first broker begins a metadata quorum, and the others join it (KIP-853). Each
//! keeps a [`Note`] of the others, so later starts need no ZooKeeper. Kafka's znodes are never changed.
//!
//! Anybody may have written what ZooKeeper says. So after the first meeting it stops no broker, and the addresses come from
//! the quorum, unless the broker itself has moved.

mod board;
mod first_start;
mod listener;
mod neighbours;
mod note;
mod presence;

use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::info;

pub use listener::LISTENER;
pub use presence::Presence;

use super::folder::is_there;
use super::zookeeper::NONE;
use super::zookeeper::connector::Connector;
use super::{AdoptError, Folder, failed, refuse, start};
use crate::config::kafka_folder::KafkaIdentity;
use crate::config::meta_properties::QUORUM;
use crate::config::{BrokerConfig, Origin, Settings};
use board::{Board, Entry};
use note::Note;
use presence::Start;

const RESTORE_ALONE: &str = "ottla.restore.alone";

const PAUSE: Duration = Duration::from_millis(200);

/// How long a node with a new address looks for the others, which may have new ones too.
const SEARCH_LIMIT: Duration = Duration::from_secs(60);

/// The configuration with which a node starts, and its entry in ZooKeeper.
pub struct Met {
    pub config: Arc<BrokerConfig>,
    pub presence: Option<Arc<Presence>>,
}

impl Met {
    pub fn nobody(config: Arc<BrokerConfig>) -> Self {
        Self { config, presence: None }
    }
}

/// Finds this node's cluster. Blocks, and changes no file.
///
/// # Errors
/// A refusal, if this node would begin a second cluster.
pub fn attend(config: Arc<BrokerConfig>) -> Result<Met, AdoptError> {
    if names_quorum(&config) {
        return Ok(Met::nobody(config));
    }
    let folder = config.metadata_log_dir();
    let note = Note::read(&folder)?;
    if note.is_none() && address(&config).is_none() {
        return Ok(Met::nobody(config));
    }

    let kafkas = Folder::all(&config);
    if !kafkas.is_empty() && start::is_new(&kafkas)? {
        return if can_adopt_together(&config) {
            first_start::with_kafkas_data(config)
        } else {
            Ok(Met::nobody(config))
        };
    }

    let has_metadata = is_there(&folder.join(QUORUM))?;
    match note {
        Some(note) if has_metadata || !note.is_alone() => again(&config, note),
        _ if has_metadata => {
            // It has always run alone, so it opens no further port. Its entry keeps others from starting beside it.
            let presence = Presence::begin(&config, Note::closed(config.node_id), Start::Later)?;
            Ok(Met { config, presence: Some(presence) })
        }
        _ => first_start::with_empty_folders(config),
    }
}

/// What the first broker would start with, for `ottla adopt --check`.
pub(super) fn rehearse(config: &BrokerConfig) -> Result<Option<BrokerConfig>, AdoptError> {
    if names_quorum(config) || !can_adopt_together(config) {
        return Ok(None);
    }
    listener::configure(config, &Note::founding(config.node_id, listener::own_address(config)), true).map(Some)
}

/// The listeners of the running brokers that have met at this ZooKeeper, each as `PROTOCOL://HOST:PORT`.
///
/// # Errors
/// A sentence, if ZooKeeper does not answer.
pub fn brokers_at(connect: &str) -> Result<Vec<String>, String> {
    let entries = Board::open(&Connector::new(connect, &Settings::default())).and_then(|mut board| board.entries());
    let entries = entries.map_err(|error| format!("ZooKeeper at {connect} does not answer: {error}"))?;
    Ok(entries.into_iter().flat_map(|entry| entry.listeners).collect())
}

fn names_quorum(config: &BrokerConfig) -> bool {
    let is_set = |key: &str| config.static_settings().get(key).is_some_and(|value| !value.trim().is_empty());
    let keys = ["process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    keys.into_iter().any(is_set) || !config.listeners.controller.is_empty()
}

fn address(config: &BrokerConfig) -> Option<&str> {
    config.static_settings().zookeeper_connect().filter(|connect| *connect != NONE)
}

fn can_adopt_together(config: &BrokerConfig) -> bool {
    let used_zookeeper = |folder: &Folder| KafkaIdentity::read(&folder.path).is_ok_and(|found| found.uses_zookeeper);
    address(config).is_some()
        && Connector::of(config).may_trust()
        && config.adopt_zookeeper_dirs.is_empty()
        && Folder::all(config).iter().all(used_zookeeper)
}

/// A later start.
fn again(config: &BrokerConfig, mut note: Note) -> Result<Met, AdoptError> {
    let own = listener::own_address(config);
    let has_moved = note.controllers.insert(note.node_id, own.clone()) != Some(own);

    let connector = Connector::of(config);
    let mut is_single = false;
    if note.is_alone()
        && connector.may_trust()
        && let Some(connect) = address(config)
        && let Ok(mut board) = Board::open(&connector)
    {
        // The presence looks again if this fails.
        let mut entries = board.entries().unwrap_or_default();
        entries.retain(|entry| entry.is_trusted);
        if note.is_provisional
            && let Some(other) = entries.iter().find(|other| note.yields_to(&other.note) && other.note.is_reachable())
        {
            return refuse(second_cluster(connect, other));
        }
        // The note may be from a backup, so it proves nothing. Nor do znodes whose ACLs nobody has checked.
        is_single = !connector.is_protected() && board.proves_single(&note).unwrap_or(false);
    }

    let searches = has_moved && !note.is_alone() && address(config).is_some() && connector.may_trust();
    let presence = Presence::begin(config, note, if searches { Start::Moved } else { Start::Later })?;
    if searches {
        info!("this broker has a new address, so it asks ZooKeeper for those of the others");
        let began = Instant::now();
        while !presence.has_seen_majority() && began.elapsed() < SEARCH_LIMIT {
            std::thread::sleep(PAUSE);
        }
        presence.end_search();
    }

    let mut config = listener::configure(config, &presence.note(), true)?;
    if is_single && !config.static_settings().contains(RESTORE_ALONE) {
        // Nobody has asked for the listener, so it must not make the backup of a single broker wait for others.
        let mut settings = config.static_settings().clone();
        settings.set(RESTORE_ALONE, "true", Origin::Ottla);
        config = BrokerConfig::new(settings).map_err(failed)?;
    }
    Ok(Met { config: Arc::new(config), presence: Some(presence) })
}

fn second_cluster(connect: &str, other: &Entry) -> String {
    format!(
        "broker {} also uses ZooKeeper at {connect}, but it is in another cluster than this broker, so clients would see only a part of the records. \
         Keep one of the two clusters, and start the brokers of the other with empty log directories. \
         To run this broker apart, for example to copy its records, set ottla.adopt.zookeeper.connect=none",
        other.note.node_id
    )
}
