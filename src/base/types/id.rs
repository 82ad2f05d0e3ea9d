//! Ids that several rooms use.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

/// `node.id`.
pub type BrokerId = i32;

/// A partition's leader epoch. It rises with each change of leader (KIP-101). -1: none.
pub type LeaderEpoch = i32;

/// A partition of one topic. A new topic with the same name has another id (KIP-516), so this never refers to old data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TopicIdPartition {
    pub topic_id: Uuid,
    pub partition: i32,
}

impl fmt::Display for TopicIdPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic_id, self.partition)
    }
}

/// The id in Kafka's form (`Uuid.toString`): 22 characters of URL-safe base64.
pub fn uuid_text(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

/// The reverse of [`uuid_text`].
pub fn uuid_from_text(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_written_as_kafka_writes_them() {
        // Kafka prints the metadata topic's id, 0...01, like this.
        assert_eq!(uuid_text(Uuid::from_u128(1)), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(uuid_text(Uuid::from_u128(u128::MAX)), "_____________________w");
        for id in [Uuid::from_u128(1), Uuid::from_u128(u128::MAX), Uuid::new_v4(), Uuid::nil()] {
            assert_eq!(uuid_from_text(&uuid_text(id)), Some(id));
        }
        for wrong in
            ["", "AAAAAAAAAAAAAAAAAAAAA", "AAAAAAAAAAAAAAAAAAAAAB", "AAAAAAAAAAAAAAAAAAAAAQA", "AAAA+AAAAAAAAAAAAAAAAQ"]
        {
            assert_eq!(uuid_from_text(wrong), None, "{wrong}");
        }
    }
}
