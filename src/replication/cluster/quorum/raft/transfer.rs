//! Sends a snapshot to another member in chunks, and puts it together there. After any failure, openraft begins again.

use parking_lot::Mutex;

use super::rpc::{ChunkId, Failure, SnapshotChunk, SnapshotFailure};
use super::snapshot::SnapshotDescription;
use super::{Raft, Snapshot, Vote};

const CHUNK_BYTES: usize = 512 * 1024;

/// At least one chunk, in their order.
pub fn chunks(vote: Vote, snapshot: &Snapshot) -> impl Iterator<Item = SnapshotChunk> {
    let bytes = &snapshot.snapshot;
    let description = SnapshotDescription::new(&snapshot.meta, bytes.len());

    (0..bytes.len().max(1)).step_by(CHUNK_BYTES).map(move |start| {
        let end = bytes.len().min(start + CHUNK_BYTES);
        SnapshotChunk {
            vote,
            snapshot: description.clone(),
            offset: start as u64,
            data: bytes[start..end].to_vec(),
            is_last: end == bytes.len(),
        }
    })
}

/// The beginning of a snapshot.
struct Partial {
    /// Two leaders may encode the same image in different ways.
    vote: Vote,
    snapshot_id: String,
    bytes: Vec<u8>,
}

#[derive(Default)]
pub struct SnapshotReceiver {
    partial: Mutex<Option<Partial>>,
}

impl SnapshotReceiver {
    /// Installs the snapshot with its last chunk. Returns this node's vote.
    ///
    /// # Errors
    /// A chunk before this one is missing, or Raft has stopped.
    pub async fn receive(&self, raft: &Raft, chunk: SnapshotChunk) -> Result<Vote, Failure> {
        let own_vote = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(|_| Failure::STOPPED)?;
        let vote = chunk.vote;
        if vote < own_vote {
            return Ok(own_vote);
        }

        match self.add(chunk)? {
            Some(snapshot) => {
                let installed = raft.install_full_snapshot(vote, snapshot).await;
                installed.map(|response| response.vote).map_err(|_| Failure::STOPPED)
            }
            None => Ok(own_vote),
        }
    }

    /// Returns the snapshot when it is whole. A chunk may come twice, or late.
    fn add(&self, chunk: SnapshotChunk) -> Result<Option<Snapshot>, Failure> {
        let SnapshotChunk { vote, snapshot, offset, data, is_last } = chunk;
        let mut partial = self.partial.lock();
        let known = partial.take_if(|partial| partial.vote == vote && partial.snapshot_id == snapshot.id);
        let mut bytes = known.map(|known| known.bytes).unwrap_or_default();

        let Some(start) = usize::try_from(offset).ok().filter(|start| *start <= bytes.len()) else {
            let expected = ChunkId { snapshot_id: snapshot.id.clone(), offset: 0 };
            let got = ChunkId { snapshot_id: snapshot.id, offset };
            return Err(Failure::Snapshot(SnapshotFailure::Gap { expected, got }));
        };
        bytes.truncate(start);
        bytes.extend(data);

        if is_last {
            *partial = None;
            return Ok(Some(Snapshot { meta: snapshot.meta(), snapshot: bytes }));
        }
        *partial = Some(Partial { vote, snapshot_id: snapshot.id, bytes });
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MemberId, SnapshotMeta};
    use super::*;

    fn sent(term: u64, length: usize) -> (Vec<u8>, Vec<SnapshotChunk>) {
        let bytes: Vec<u8> = (0..length as u64).map(|at| ((at + term) % 251) as u8).collect();
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: bytes.clone() };
        (bytes, chunks(Vote::new_committed(term, MemberId::default()), &snapshot).collect())
    }

    fn add(receiver: &SnapshotReceiver, chunk: &SnapshotChunk) -> Result<Option<Vec<u8>>, Failure> {
        Ok(receiver.add(chunk.clone())?.map(|whole| whole.snapshot))
    }

    #[test]
    fn a_snapshot_of_any_length_arrives_whole() {
        for length in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let (bytes, chunks) = sent(1, length);
            let receiver = SnapshotReceiver::default();
            let whole: Vec<_> = chunks.iter().filter_map(|chunk| add(&receiver, chunk).unwrap()).collect();
            assert!(whole == [bytes], "{length}");
        }
    }

    #[test]
    fn chunks_in_any_order_from_two_leaders_never_make_a_wrong_snapshot() {
        let transfers = [sent(1, 2 * CHUNK_BYTES + 1), sent(2, 2 * CHUNK_BYTES + 1)];
        let mut installed = 0;

        for order in 0..6usize.pow(4) {
            let receiver = SnapshotReceiver::default();
            for step in 0..4 {
                let choice = order / 6usize.pow(step) % 6;
                let (bytes, chunks) = &transfers[choice / 3];
                if let Ok(Some(whole)) = add(&receiver, &chunks[choice % 3]) {
                    assert!(whole == *bytes, "{order}");
                    installed += 1;
                }
            }
        }
        assert!(installed > 0);
    }
}
