//! What brokers outside the quorum pull from its members: committed commands, or the image where those reach back too far.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{Command, Record};
use crate::types::BrokerId;

/// How long a broker that pulls is kept waiting when there is nothing new.
pub(crate) const PULL_WAIT: Duration = Duration::from_millis(500);

/// A pull after this offset only asks who leads and who the voters are. Only nodes of 0.2.0 wait before they answer.
pub(crate) const WITHOUT_WAIT: i64 = i64::MAX;

/// Commands are kept up to this weight; who is further behind gets the image.
const KEPT_WEIGHT: usize = 50_000;

/// One answer holds commands up to about this weight.
const ANSWER_WEIGHT: usize = 5_000;

/// What a voter tells a broker that pulls.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pulled {
    /// `None` when the voter misses the leader itself: then others know more.
    pub leader: Option<BrokerId>,
    pub leader_epoch: i32,
    /// The quorum's voters and their addresses.
    pub voters: BTreeMap<BrokerId, String>,
    pub news: News,
}

/// Append only: the order is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub enum News {
    /// Those after the offset that was asked for; none when there was nothing new for a while.
    Commands(Vec<Command>),
    /// The whole image, as in a snapshot.
    Image(Vec<u8>),
}

/// The last commands that a voter has applied.
#[derive(Default)]
pub struct Feed {
    state: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    commands: VecDeque<(Command, usize)>,
    weight: usize,
}

/// How much an entry with this record takes, in partitions and other records.
pub fn weight(record: &Record) -> usize {
    match record {
        Record::TopicCreated { partitions, .. } | Record::PartitionsAdded { partitions, .. } => 1 + partitions.len(),
        Record::LogsRewound { partitions }
        | Record::LogsDoubted { partitions }
        | Record::TailsDoubted { partitions } => 1 + partitions.len(),
        Record::LostTailsReported { tails } => 1 + tails.len(),
        Record::ElectionsAnnounced { leaders } => 1 + leaders.len(),
        _ => 1,
    }
}

impl Feed {
    /// A command was applied.
    pub fn push(&self, command: &Command) {
        let weight = command.records.iter().map(weight).sum();
        let mut state = self.state.lock();
        state.commands.push_back((command.clone(), weight));
        state.weight += weight;
        while state.weight > KEPT_WEIGHT
            && let Some((_, weight)) = state.commands.pop_front()
        {
            state.weight -= weight;
        }
    }

    /// The image was replaced: what came before does not lead to it.
    pub fn clear(&self) {
        *self.state.lock() = Kept::default();
    }

    /// The commands that follow an image at `offset`, one answer's worth; `None` when they are not all kept.
    pub fn after(&self, offset: i64) -> Option<Vec<Command>> {
        let state = self.state.lock();
        let from = state.commands.partition_point(|(command, _)| command.base_offset < offset);
        if state.commands.get(from)?.0.base_offset != offset {
            return None;
        }
        let mut weight = 0;
        let fits = |(_, more): &&(Command, usize)| {
            let fits = weight == 0 || weight + more <= ANSWER_WEIGHT;
            weight += more;
            fits
        };
        Some(state.commands.range(from..).take_while(fits).map(|(command, _)| command.clone()).collect())
    }
}

/// The image's bytes for those who are too far behind for commands; made once for all who ask at the same time.
#[derive(Default)]
pub struct ImageBytes {
    last: tokio::sync::Mutex<Option<(i64, Arc<Vec<u8>>)>>,
}

impl ImageBytes {
    /// # Errors
    /// That the image cannot be encoded.
    pub async fn of(&self, image: Arc<MetadataImage>) -> Result<Arc<Vec<u8>>, String> {
        let mut last = self.last.lock().await;
        let offset = image.offset();
        match &*last {
            Some((at, bytes)) if *at == offset => Ok(bytes.clone()),
            _ => {
                let made = crate::types::task::spawn_blocking(move || image.to_bytes());
                let bytes = made.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
                let bytes = Arc::new(bytes);
                *last = Some((offset, bytes.clone()));
                Ok(bytes)
            }
        }
    }
}
