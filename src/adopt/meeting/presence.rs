//! Keeps a running broker's entry in ZooKeeper, notes where the others are, and notices a second cluster.

use parking_lot::{Condvar, Mutex};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{debug, error, warn};

use super::board::{Board, Entry};
use super::neighbours::Claim;
use super::note::Note;
use super::{address, listener, second_cluster};
use crate::config::BrokerConfig;
use crate::config::meta_properties::MET_BROKERS;
use crate::types::BrokerId;
use crate::zookeeper::connector::Connector;
use crate::{AdoptError, at, failed};

/// Between two looks. They also keep the session alive.
const PAUSE: Duration = Duration::from_secs(1);
/// Longer than the entry of a killed broker stays.
const RIVAL_PATIENCE: Duration = Duration::from_secs(45);
const LEAVE_LIMIT: Duration = Duration::from_millis(300);

/// A new broker gives way to an older cluster until ZooKeeper has shown none at so many looks.
const LOOKS_OF_FIRST_MEETING: u32 = 15;
/// Between two log lines about a second cluster, real or possible.
const REMINDER_PAUSE: Duration = Duration::from_secs(45);

pub(super) enum Start {
    /// With the session that has posted the broker's entry.
    First(Option<Box<Board>>),
    Later,
    /// The broker has a new address, so the others may have new ones too.
    Moved,
}

/// What the thread remembers between its looks.
struct Watch {
    /// The broker can be stopped only while some are left.
    looks_left: u32,
    rival_since: Option<Instant>,
    reminded_at: Option<Instant>,
}

impl Watch {
    fn should_remind(&mut self) -> bool {
        let is_due = self.reminded_at.is_none_or(|at| at.elapsed() >= REMINDER_PAUSE);
        if is_due {
            self.reminded_at = Some(Instant::now());
        }
        is_due
    }
}

pub struct Presence {
    folder: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
    /// What the note's file has. `None` until the log directories are this node's.
    saved: Mutex<Option<Note>>,
    refusal: watch::Sender<Option<String>>,
    claim: Mutex<Option<Claim>>,
    warning: Mutex<Option<String>>,
}

struct State {
    entry: Entry,
    /// The brokers whose addresses are up to date.
    seen: BTreeSet<BrokerId>,
    is_searching: bool,
    is_leaving: bool,
    has_session: bool,
}

impl Presence {
    pub(super) fn begin(config: &BrokerConfig, note: Note, start: Start) -> Result<Arc<Self>, AdoptError> {
        let may_yield = note.is_provisional || matches!(start, Start::First(_));
        let looks_left = if may_yield { LOOKS_OF_FIRST_MEETING } else { 0 };
        let watch = Watch { looks_left, rival_since: None, reminded_at: None };
        let is_searching = matches!(start, Start::Moved);
        let board = if let Start::First(board) = start { board.map(|board| *board) } else { None };

        let claim = address(config).map(|connect| Claim::new(connect, note.node_id));
        let seen = BTreeSet::from([note.node_id]);
        let entry = Entry::new(note, listener::for_clients(config));
        let presence = Arc::new(Self {
            folder: config.metadata_log_dir(),
            state: Mutex::new(State { entry, seen, is_searching, is_leaving: false, has_session: board.is_some() }),
            changed: Condvar::new(),
            saved: Mutex::default(),
            refusal: watch::Sender::new(None),
            claim: Mutex::new(claim),
            warning: Mutex::default(),
        });

        if address(config).is_some() {
            let connector = Connector::of(config);
            let shared = Arc::clone(&presence);
            let thread = std::thread::Builder::new().name("zookeeper".into());
            thread.spawn(move || shared.run(&connector, board, watch)).map_err(failed)?;
        }
        Ok(presence)
    }

    /// Takes over a claim that is older than this presence.
    pub(super) fn keep(&self, claim: Claim) {
        *self.claim.lock() = Some(claim);
    }

    pub(super) fn note(&self) -> Note {
        self.state.lock().entry.note.clone()
    }

    pub(super) fn has_seen_majority(&self) -> bool {
        let state = self.state.lock();
        2 * state.seen.len() > state.entry.note.controllers.len()
    }

    pub(super) fn end_search(&self) {
        self.state.lock().is_searching = false;
    }

    /// Notes where the quorum reaches its members, for the next start. Blocks.
    pub fn note_controllers(&self, addresses: Vec<(BrokerId, String)>) {
        let mut state = self.state.lock();
        let own_id = state.entry.note.node_id;
        state.entry.note.controllers.extend(addresses.into_iter().filter(|(id, _)| *id != own_id));
        drop(state);
        self.save();
    }

    fn set_provisional(&self, is_provisional: bool) {
        self.state.lock().entry.note.is_provisional = is_provisional;
        self.save();
    }

    fn save(&self) {
        let mut saved = self.saved.lock();
        let note = self.note();
        if let Some(saved) = saved.as_mut().filter(|saved| **saved != note) {
            if let Err(error) = note.write(&self.folder) {
                warn!(%error, "cannot note the addresses of the other brokers; the next start takes them from the metadata");
            }
            *saved = note;
        }
    }

    /// Writes the note. It must be on disk before the quorum's log is: a log without a note is a single broker's.
    ///
    /// # Errors
    /// When the first note cannot be written.
    pub fn settled(&self, cluster_id: &str) -> Result<(), AdoptError> {
        self.state.lock().entry.note.cluster_id = Some(cluster_id.to_owned());
        let note = self.note();
        if note.founding.is_none() {
            return Ok(());
        }

        // New addresses can wait, so that a full disk stops no later start.
        let earlier = Note::read(&self.folder)?.filter(|earlier| earlier.is_with(&note));
        if earlier.is_none() {
            note.write(&self.folder).map_err(at(&self.folder.join(MET_BROKERS)))?;
        }
        *self.saved.lock() = earlier.or(Some(note));
        Ok(())
    }

    /// The node is in its quorum, so others can join it.
    pub fn joined(&self) {
        self.state.lock().entry.has_joined = true;
        self.changed.notify_all();
    }

    /// A sentence, while there is or may be a second cluster at this broker's ZooKeeper.
    pub fn warning(&self) -> Option<String> {
        self.warning.lock().clone()
    }

    /// Why this broker must stop, if that ever happens.
    pub async fn refused(&self) -> AdoptError {
        let mut refusal = self.refusal.subscribe();
        let why = refusal.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        AdoptError::Refused(why.unwrap_or_default())
    }

    /// Removes the entry, so that the next start need not wait until it expires.
    pub fn leave(&self) {
        *self.claim.lock() = None;

        let mut state = self.state.lock();
        state.is_leaving = true;
        self.changed.notify_all();
        self.changed.wait_while_for(&mut state, |state| state.has_session, LEAVE_LIMIT);
    }

    fn run(&self, connector: &Connector, mut board: Option<Board>, mut watch: Watch) {
        let connect = connector.connect.as_str();
        let mut has_looked = false;
        loop {
            let own = self.state.lock().entry.clone();
            // A broker with data of Ottla 0.2 has no note that could tell of an earlier look.
            let has_never_met = own.note.is_provisional || (own.note.founding.is_none() && !has_looked);

            match look(connector, &mut board, &own) {
                Ok(entries) => {
                    has_looked = true;
                    self.search(&entries);
                    self.judge(connect, &entries, &mut watch);
                }
                Err(error) if has_never_met && own.note.is_alone() => {
                    let warning = format!(
                        "this broker runs alone, and cannot use ZooKeeper at {connect}: {error}. If other brokers name that ZooKeeper, each is a separate cluster: give all of them process.roles and controller.quorum.voters. If there are none, remove zookeeper.connect"
                    );
                    if watch.should_remind() {
                        warn!("{warning}");
                    }
                    *self.warning.lock() = Some(warning);
                }
                Err(error) => debug!(%error, "ZooKeeper does not answer"),
            }

            let mut state = self.state.lock();
            state.has_session = board.is_some();
            self.changed.wait_while_for(&mut state, |state| !state.is_leaving && state.entry == own, PAUSE);
            if state.is_leaving {
                break;
            }
        }

        drop(board);
        self.state.lock().has_session = false;
        self.changed.notify_all();
    }

    /// Takes the new addresses of known brokers, after this one has moved.
    fn search(&self, entries: &[Entry]) {
        let own = self.note();
        for Entry { note: other, has_joined, .. } in entries.iter().filter(|entry| entry.is_trusted) {
            let is_fellow =
                other.is_with(&own) && other.node_id != own.node_id && own.controllers.contains_key(&other.node_id);
            let Some(address) = other.address().filter(|_| is_fellow) else { continue };

            let mut state = self.state.lock();
            if !state.is_searching {
                return;
            }
            state.entry.note.controllers.insert(other.node_id, address.clone());
            drop(state);

            // The entry of a killed broker has its old address.
            if !has_joined || (other.address() != own.address() && other.is_reachable()) {
                self.state.lock().seen.insert(other.node_id);
            }
        }
    }

    fn judge(&self, connect: &str, entries: &[Entry], watch: &mut Watch) {
        let own = self.note();
        let has_stronger = entries.iter().any(|entry| entry.is_trusted && own.yields_to(&entry.note));
        if !has_stronger && watch.looks_left > 0 {
            watch.looks_left -= 1;
            self.set_provisional(own.is_provisional && watch.looks_left > 0);
        }

        let rivals = entries.iter().filter(|entry| entry.has_joined && !entry.note.is_with(&own));
        let Some(rival) = rivals.max_by_key(|rival| own.yields_to(&rival.note)) else {
            watch.rival_since = None;
            *self.warning.lock() = None;
            return;
        };
        let has_lasted = watch.rival_since.get_or_insert_with(Instant::now).elapsed() >= RIVAL_PATIENCE;
        let is_alive = has_lasted || (rival.note.address() != own.address() && rival.note.is_reachable());
        *self.warning.lock() = is_alive.then(|| second_cluster(connect, rival));

        if is_alive && rival.is_trusted && watch.looks_left > 0 && own.yields_to(&rival.note) {
            // A restart must not bring the second cluster back.
            self.set_provisional(true);
            self.refusal.send_replace(Some(second_cluster(connect, rival)));
        } else if is_alive && watch.should_remind() {
            error!("{}", second_cluster(connect, rival));
        }
    }
}

/// Posts the own entry, and reads all. After an error, the next look begins a new session.
fn look(connector: &Connector, kept: &mut Option<Board>, own: &Entry) -> io::Result<Vec<Entry>> {
    let mut board = kept.take().map_or_else(|| Board::open(connector), Ok)?;
    board.post(own)?;
    let entries = board.entries()?;
    *kept = Some(board);
    Ok(entries)
}
