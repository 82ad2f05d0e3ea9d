//! A broker that is in no quorum yet joins the brokers that run, or begins a quorum if none does.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{info, warn};

use super::board::{Board, Entry};
use super::neighbours::{Claim, earlier_host};
use super::note::Note;
use super::presence::Start;
use super::{Met, PAUSE, Presence, address, listener, second_cluster};
use crate::config::{BrokerConfig, meta_properties};
use crate::types::BrokerId;
use crate::zookeeper::client::is_denied;
use crate::zookeeper::connector::Connector;
use crate::{AdoptError, refuse, some_of, zookeeper};

/// How long a broker waits for ZooKeeper if it may be the only one. People may have removed that service.
const PATIENCE_ALONE: Duration = Duration::from_secs(12);
/// If its settings look like those of a cluster. Kafka gives up after 18 s.
const PATIENCE_WITH_SIGN: Duration = Duration::from_secs(20);
/// An ensemble takes connections while it elects its leader, and closes them.
const PATIENCE_WITH_ELECTION: Duration = Duration::from_secs(40);
/// How long it waits for ZooKeeper otherwise, and for each obstacle to go away.
const PATIENCE: Duration = Duration::from_secs(90);
/// After ZooKeeper's start, running brokers need this time to post their entries.
const TIME_TO_POST: Duration = Duration::from_secs(2);
/// A broker without data lets those go first that may have some.
const HEAD_START: Duration = Duration::from_secs(10);
/// As Kafka's `reserved.broker.max.id` has it.
const FIRST_GENERATED_ID: BrokerId = 1001;

enum Turn {
    Placed(Note),
    /// Another broker is on its way. Its adoption may take long.
    Waits(&'static str),
    /// A reason to refuse the start, if it lasts.
    Hindered(String),
}

enum Outcome {
    Placed(Met),
    NoZooKeeper(io::Error),
}

struct Newcomer<'a> {
    config: &'a BrokerConfig,
    connect: &'a str,
    address: String,
    has_kafkas_data: bool,
}

pub(super) fn with_kafkas_data(config: Arc<BrokerConfig>) -> Result<Met, AdoptError> {
    match Newcomer::new(&config, true).meet(zookeeper::patience(&config))? {
        Outcome::Placed(met) => Ok(met),
        // The adoption refuses if it cannot read ZooKeeper either, or finds other brokers there.
        Outcome::NoZooKeeper(_) => Ok(Met::nobody(config)),
    }
}

pub(super) fn with_empty_folders(config: Arc<BrokerConfig>) -> Result<Met, AdoptError> {
    let Some(connect) = address(&config) else { return Ok(Met::nobody(config)) };
    let given = zookeeper::given_patience(&config);
    let usual = if may_be_one_of_several(&config) { PATIENCE_WITH_SIGN } else { PATIENCE_ALONE };
    let newcomer = Newcomer::new(&config, false);
    let error = match newcomer.meet(given.unwrap_or(usual))? {
        Outcome::Placed(met) => return Ok(met),
        Outcome::NoZooKeeper(error) => error,
    };

    // A single broker can have any id, name and neighbour, so none of them alone is a reason to refuse.
    let claim = Claim::new(connect, config.node_id);
    let on_this_machine = claim.is_second.then(|| "another broker on this machine names that ZooKeeper".to_owned());
    let neighbour = earlier_host(&config);
    if is_denied(&error) {
        // This does not pass by itself, so the brokers would stay apart for good. Less evidence is enough then.
        let of_neighbour = neighbour.map(|host| format!("the host {host} exists"));
        let in_zookeeper = || Board::open(&Connector::of(&config)).ok()?.evidence_of_others(config.node_id);
        return match in_zookeeper().or(on_this_machine).or(of_neighbour) {
            Some(evidence) => newcomer.refuse_alone(&evidence, &error),
            None => newcomer.begin_alone(&error).inspect(|met| keep(met, claim)),
        };
    }

    let of_neighbour = need_for_replicas(&config).zip(neighbour.as_ref());
    let of_neighbour = of_neighbour.map(|(setting, host)| format!("it has {setting}, and the host {host} exists"));
    let more_patience = given.map_or(PATIENCE.saturating_sub(usual), |_| Duration::ZERO);

    if let Some(evidence) = on_this_machine.or(of_neighbour) {
        drop(claim);
        return match newcomer.meet(more_patience)? {
            Outcome::Placed(met) => Ok(met),
            Outcome::NoZooKeeper(error) => newcomer.refuse_alone(&evidence, &error),
        };
    }

    // ZooKeeper may only be slow.
    let outcome = if neighbour.is_some() { newcomer.meet(more_patience)? } else { Outcome::NoZooKeeper(error) };
    let met = match outcome {
        Outcome::Placed(met) => met,
        Outcome::NoZooKeeper(error) => newcomer.begin_alone(&error)?,
    };
    keep(&met, claim);
    Ok(met)
}

fn keep(met: &Met, claim: Claim) {
    if let Some(presence) = &met.presence {
        presence.keep(claim);
    }
}

/// A setting that a single broker cannot fulfil.
fn need_for_replicas(config: &BrokerConfig) -> Option<String> {
    let keys = ["default.replication.factor", "offsets.topic.replication.factor", "min.insync.replicas"];
    keys.into_iter().find_map(|key| {
        let replicas: i32 = config.static_settings().get(key)?.trim().parse().ok()?;
        (replicas > 1).then(|| format!("{key}={replicas}"))
    })
}

/// A guess, which only makes the broker wait longer.
fn may_be_one_of_several(config: &BrokerConfig) -> bool {
    let mut advertised = config.listeners.broker.iter().filter_map(|listener| listener.advertised.as_ref());
    need_for_replicas(config).is_some()
        || is_later_number(config.node_id)
        || advertised.any(|address| is_later_host(&address.host))
}

/// People count their brokers from 0 or 1, or from 101 or 1001.
fn is_later_number(number: i32) -> bool {
    (2..10).contains(&(number % 100))
}

/// Such as `kafka2` or `broker-3.example`.
fn is_later_host(host: &str) -> bool {
    let name = host.split('.').next().unwrap_or_default();
    let rest = name.strip_prefix("kafka").or_else(|| name.strip_prefix("broker"));
    rest.is_some_and(|rest| rest.trim_start_matches(['-', '_']).parse().is_ok_and(is_later_number))
}

impl<'a> Newcomer<'a> {
    fn new(config: &'a BrokerConfig, has_kafkas_data: bool) -> Self {
        let connect = address(config).unwrap_or_default();
        Self { config, connect, address: listener::own_address(config), has_kafkas_data }
    }

    fn begin_alone(&self, error: &io::Error) -> Result<Met, AdoptError> {
        let what = if is_denied(error) { "denies access" } else { "does not answer" };
        warn!(zookeeper = self.connect, %error, "ZooKeeper {what}, so this broker begins a cluster alone. Others can join it when that changes. If there are none, remove zookeeper.connect");
        let note = Note { is_provisional: true, ..Note::founding(self.config.node_id, self.address.clone()) };
        self.take_place(note, None)
    }

    fn refuse_alone(&self, evidence: &str, error: &io::Error) -> Result<Met, AdoptError> {
        refuse(format!(
            "this broker seems to be one of several ({evidence}), but it cannot meet the others at ZooKeeper {}: {error}. \
             Remove that cause, or give all brokers process.roles and controller.quorum.voters. \
             If it is the only broker, remove zookeeper.connect",
            self.connect
        ))
    }

    fn meet(&self, patience: Duration) -> Result<Outcome, AdoptError> {
        let began = Instant::now();
        let connector = Connector::of(self.config);
        let mut has_said = false;
        let mut has_company = false;
        loop {
            let others_may_run = began.elapsed() > TIME_TO_POST || may_be_one_of_several(self.config);
            let delay = if others_may_run { TIME_TO_POST } else { Duration::ZERO };
            let tried = Board::open(&connector).and_then(|board| self.take_turns(board, delay, &mut has_company));
            let closes = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
            let is_electing = tried.as_ref().is_err_and(|error| closes.contains(&error.kind()));
            let patience = if is_electing { patience.max(PATIENCE_WITH_ELECTION) } else { patience };

            match tried {
                Ok(met) => return met.map(Outcome::Placed),
                // Brokers that can log in get some time to show themselves.
                Err(error) if is_denied(&error) && began.elapsed() >= patience.min(PATIENCE_ALONE) => {
                    return Ok(Outcome::NoZooKeeper(error));
                }
                // Who has seen others never starts alone.
                Err(error) if began.elapsed() >= patience && !has_company => return Ok(Outcome::NoZooKeeper(error)),
                Err(error) if !has_said => {
                    info!(%error, "waiting up to {} s for ZooKeeper, where the brokers meet", patience.as_secs());
                    has_said = true;
                }
                Err(_) => {}
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// The outer error is ZooKeeper's. No quorum begins before `delay` is over.
    fn take_turns(
        &self,
        mut board: Board,
        mut delay: Duration,
        has_company: &mut bool,
    ) -> io::Result<Result<Met, AdoptError>> {
        let kafkas = if self.has_kafkas_data { BTreeSet::new() } else { board.kafkas_with_data()? };
        if !self.has_kafkas_data && (kafkas.len() > 1 || board.had_several()?) {
            delay = HEAD_START;
        }

        let began = Instant::now();
        let mut reason = String::new();
        let mut reason_since = began;
        loop {
            let why = match self.turn(&mut board, &kafkas, began.elapsed() >= delay)? {
                Turn::Placed(note) => return Ok(self.take_place(note, Some(board))),
                Turn::Hindered(why) if why == reason && reason_since.elapsed() >= PATIENCE => return Ok(refuse(why)),
                Turn::Hindered(why) => why,
                Turn::Waits(why) => why.to_owned(),
            };
            *has_company |= !board.entries()?.is_empty();

            if why != reason {
                info!("waiting: {why}");
                reason = why;
                reason_since = Instant::now();
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn turn(&self, board: &mut Board, kafkas: &BTreeSet<BrokerId>, may_found: bool) -> io::Result<Turn> {
        // While one of them runs, ZooKeeper's ISRs are not final. This broker's own znode outlives a kill.
        let running = some_of(board.running_kafkas()?.into_iter().filter(|id| *id != self.config.node_id));
        if !running.is_empty() {
            return Ok(Turn::Hindered(zookeeper::kafkas_still_run(&running)));
        }

        let entries = board.entries()?;
        let turn = if entries.iter().any(|entry| !entry.is_trusted) {
            Turn::Hindered(format!(
                "another broker uses this ZooKeeper, but zookeeper.set.acl=true says that not all of its clients are trusted, and {}. \
                 Or give all brokers process.roles and controller.quorum.voters. Or let only the brokers reach ZooKeeper, and remove zookeeper.set.acl",
                board.describe_distrust()
            ))
        } else if !entries.is_empty() {
            self.join(&entries, kafkas, self.own_cluster_id(board)?)
        } else if may_found && board.may_found()? {
            let note = Note::founding(self.config.node_id, self.address.clone());
            board.note_beginning(&note)?;
            Turn::Placed(note)
        } else {
            Turn::Waits("another broker may be starting")
        };

        if let Turn::Placed(note) = &turn
            && !board.post(&Entry::new(note.clone(), Vec::new()))?
        {
            let id = note.node_id;
            return Ok(Turn::Hindered(format!("another broker has the id {id}: give each a broker.id of its own")));
        }
        Ok(turn)
    }

    fn own_cluster_id(&self, board: &mut Board) -> io::Result<Option<String>> {
        if self.has_kafkas_data {
            return board.kafkas_cluster_id();
        }
        // The start reads the file again, and reports its faults.
        Ok(meta_properties::read(&self.config.metadata_log_dir()).ok().flatten().map(|meta| meta.cluster_id))
    }

    fn join(&self, entries: &[Entry], kafkas: &BTreeSet<BrokerId>, own_cluster_id: Option<String>) -> Turn {
        let is_staying = |entry: &&Entry| !entries.iter().any(|other| entry.note.yields_to(&other.note));
        let members: Vec<&Entry> = entries.iter().filter(is_staying).filter(|entry| entry.has_joined).collect();
        let Some(first) = members.first() else { return Turn::Waits("the other brokers have no metadata quorum yet") };

        // An entry may be left from a killed broker.
        let Some(host) = members.iter().find(|entry| entry.note.is_reachable()) else {
            let what = match first.note.address() {
                Some(address) => format!("does not answer at {address}. Let the brokers reach that port"),
                None => "has always run alone. Start it with empty log directories".to_owned(),
            };
            return Turn::Hindered(format!(
                "broker {} uses the same ZooKeeper, but {what}, or give all brokers process.roles and a listener for controllers (docs/cluster.md)",
                first.note.node_id
            ));
        };
        if own_cluster_id.is_some() && own_cluster_id != host.note.cluster_id {
            return Turn::Hindered(second_cluster(self.connect, host));
        }

        // The id of a stopped broker is not free: this one would take its place, without its records.
        let is_free = |id: &BrokerId| {
            !kafkas.contains(id) && entries.iter().all(|entry| !entry.note.controllers.contains_key(id))
        };
        let generated = (FIRST_GENERATED_ID..BrokerId::MAX).find(is_free).filter(|_| !listener::has_id(self.config));

        let mut note =
            Note { node_id: generated.unwrap_or(self.config.node_id), is_provisional: false, ..host.note.clone() };
        note.controllers.insert(note.node_id, self.address.clone());
        Turn::Placed(note)
    }

    fn take_place(&self, note: Note, board: Option<Board>) -> Result<Met, AdoptError> {
        if let Some(why) = board.as_ref().and_then(Board::login_failure) {
            warn!("this broker uses ZooKeeper without SASL, because {why}");
        }

        let step = if note.is_alone() { "begins" } else { "joins" };
        info!(zookeeper = self.connect, controllers = ?note.controllers, "this broker {step} the cluster of its ZooKeeper");

        let config = Arc::new(listener::configure(self.config, &note, note.is_alone())?);
        let presence = Presence::begin(&config, note, Start::First(board.map(Box::new)))?;
        Ok(Met { config, presence: Some(presence) })
    }
}
