//! A coordinator answers from memory. If it was paused or cut off, another broker may have taken over, and knows newer
//! offsets and producers. Only a committed record proves that there is none. So an answer that writes nothing can wait
//! for a no-op record, as a read does in Raft.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::records::CoordinatorRecord;
use super::runtime::{Effects, Runtime, Shard};

pub trait NoOp {
    /// The tombstone of a key that cannot exist. Kafka and older versions ignore it, and compaction removes it.
    fn no_op() -> CoordinatorRecord;
}

impl<S: Shard + NoOp> Runtime<S> {
    /// As [`Self::decide`], for clients that act on the answer. While the broker's lease is in doubt, each answer waits
    /// for a commit, errors too. Answers for which `needs_proof` holds always do: they must be rare.
    pub async fn decide_as_leader<R: Send + 'static, E: From<ResponseError> + Send + 'static>(
        &self,
        partition: i32,
        needs_proof: impl FnOnce(&Result<R, E>) -> bool + Send + 'static,
        decide: impl FnOnce(&mut S, &mut Effects<S>) -> Result<R, E> + Send + 'static,
    ) -> Result<R, E> {
        let log = Arc::clone(&self.log);
        let decided = self.decide(partition, move |shard, effects| {
            let answer = decide(shard, effects);
            let waits = (needs_proof(&answer) || log.is_lease_in_doubt()) && log.is_replicated(partition);
            if !waits {
                return answer.map(Ok);
            }

            if !effects.has_content() {
                effects.append(S::no_op());
            }
            // `decide` would return an error at once.
            Ok(answer)
        });
        decided.await?
    }
}
