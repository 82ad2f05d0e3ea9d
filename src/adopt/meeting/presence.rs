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
use super::note::Note;
use super::{address, listener, second_cluster};
use crate::config::BrokerConfig;
use crate::config::meta_properties::MET_BROKERS;
use crate::types::BrokerId;
use crate::{AdoptError, at, failed};

/// Between two looks. They also keep the session alive.
const PAUSE: Duration = Duration::from_secs(1);
/// Longer than the entry of a killed broker stays.
const RIVAL_PATIENCE: Duration = Duration::from_secs(45);
const LEAVE_LIMIT: Duration = Duration::from_millis(300);

pub struct Presence {
    folder: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
    /// What the note's file has. `None` until the log directories are this node's.
    saved: Mutex<Option<Note>>,
    refusal: watch::Sender<Option<String>>,
}

struct State {
    entry: Entry,
    /// The brokers whose addresses are up to date.
    seen: BTreeSet<BrokerId>,
    is_leaving: bool,
    has_session: bool,
}

impl Presence {
    pub(super) fn begin(config: &BrokerConfig, note: Note, board: Option<Board>) -> Result<Arc<Self>, AdoptError> {
        let seen = BTreeSet::from([note.node_id]);
        let entry = Entry { note, has_joined: false, listeners: listener::for_clients(config) };
        let presence = Arc::new(Self {
            folder: config.metadata_log_dir(),
            state: Mutex::new(State { entry, seen, is_leaving: false, has_session: board.is_some() }),
            changed: Condvar::new(),
            saved: Mutex::default(),
            refusal: watch::Sender::new(None),
        });

        if let Some(connect) = address(config).map(str::to_owned) {
            let shared = Arc::clone(&presence);
            let thread = std::thread::Builder::new().name("zookeeper".into());
            thread.spawn(move || shared.run(&connect, board)).map_err(failed)?;
        }
        Ok(presence)
    }

    pub(super) fn note(&self) -> Note {
        self.state.lock().entry.note.clone()
    }

    pub(super) fn has_seen_majority(&self) -> bool {
        let state = self.state.lock();
        2 * state.seen.len() > state.entry.note.controllers.len()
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

    /// Why this broker must stop, if that ever happens.
    pub async fn refused(&self) -> AdoptError {
        let mut refusal = self.refusal.subscribe();
        let why = refusal.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        AdoptError::Refused(why.unwrap_or_default())
    }

    /// Removes the entry, so that the next start need not wait until it expires.
    pub fn leave(&self) {
        let mut state = self.state.lock();
        state.is_leaving = true;
        self.changed.notify_all();
        self.changed.wait_while_for(&mut state, |state| state.has_session, LEAVE_LIMIT);
    }

    fn run(&self, connect: &str, mut board: Option<Board>) {
        let mut rival_since = None;
        loop {
            let own = self.state.lock().entry.clone();
            match look(connect, &mut board, &own) {
                Ok(entries) => {
                    self.learn(&entries);
                    self.judge(connect, &entries, &mut rival_since);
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

    fn learn(&self, entries: &[Entry]) {
        let own = self.note();
        for Entry { note: other, has_joined, .. } in entries {
            let is_fellow = other.is_with(&own) && other.node_id != own.node_id;
            let Some(address) = other.address().filter(|_| is_fellow) else { continue };

            let mut state = self.state.lock();
            state.entry.note.controllers.insert(other.node_id, address.clone());
            // The entry of a killed broker has its old address.
            let is_current = !has_joined || state.entry.has_joined || state.seen.contains(&other.node_id);
            drop(state);

            if is_current || (other.address() != own.address() && other.is_reachable()) {
                self.state.lock().seen.insert(other.node_id);
            }
        }

        let note = self.note();
        if let Some(saved) = self.saved.lock().as_mut().filter(|saved| saved.controllers != note.controllers) {
            if let Err(error) = note.write(&self.folder) {
                warn!(%error, "cannot note the addresses of the other brokers; the next start takes them from the metadata");
            }
            *saved = note;
        }
    }

    fn judge(&self, connect: &str, entries: &[Entry], rival_since: &mut Option<Instant>) {
        let own = self.note();
        let rivals = entries.iter().filter(|entry| entry.has_joined && !entry.note.is_with(&own));
        let Some(rival) = rivals.max_by_key(|rival| own.yields_to(&rival.note)) else {
            *rival_since = None;
            return;
        };

        let has_lasted = rival_since.get_or_insert_with(Instant::now).elapsed() >= RIVAL_PATIENCE;
        let is_alive = || has_lasted || (rival.note.address() != own.address() && rival.note.is_reachable());
        if own.yields_to(&rival.note) && is_alive() {
            self.refusal.send_replace(Some(second_cluster(connect, rival)));
        } else if has_lasted {
            error!("{}", second_cluster(connect, rival));
            *rival_since = None;
        }
    }
}

/// Posts the own entry, and reads all. After an error, the next look begins a new session.
fn look(connect: &str, kept: &mut Option<Board>, own: &Entry) -> io::Result<Vec<Entry>> {
    let mut board = kept.take().map_or_else(|| Board::open(connect), Ok)?;
    board.post(own)?;
    let entries = board.entries()?;
    *kept = Some(board);
    Ok(entries)
}
