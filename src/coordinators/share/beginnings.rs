//! Searches in the bucket for the offset at which a new group begins. They run beside the fetches, which have other
//! partitions to serve.

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::sleep;

use super::SharePartitionId;
use crate::types::task;

/// Members try again at once.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

type Found = Result<i64, ResponseError>;

/// Where a group wants to begin. A new group with the name of a deleted one asks for something else.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    pub subscribed_ms: Option<i64>,
    pub age_ms: i64,
}

struct Search {
    wanted: Wanted,
    result: Arc<OnceLock<Found>>,
}

#[derive(Default)]
pub struct Beginnings(Mutex<HashMap<SharePartitionId, Search>>);

impl Beginnings {
    /// Starts the search unless one runs, and returns its result once.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable` while it runs, as for any state that is loading.
    pub fn ask(&self, id: &SharePartitionId, wanted: Wanted, search: BoxFuture<'static, Found>) -> Found {
        let mut all = self.0.lock();
        match all.get(id).filter(|known| known.wanted == wanted).map(|known| known.result.get().copied()) {
            Some(Some(found)) => {
                all.remove(id);
                return found;
            }
            Some(None) => {}
            None => {
                let result = Arc::new(OnceLock::new());
                all.insert(id.clone(), Search { wanted, result: Arc::clone(&result) });
                task::spawn(async move {
                    let found = search.await;
                    if found.is_err() {
                        sleep(PAUSE_AFTER_FAILURE).await;
                    }
                    result.get_or_init(|| found);
                });
            }
        }
        Err(ResponseError::CoordinatorNotAvailable)
    }

    pub(super) fn forget(&self, group_id: &str) {
        self.0.lock().retain(|id, _| *id.group_id != *group_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_search_for_another_time_does_not_get_a_result_that_nobody_has_taken() {
        let beginnings = Beginnings::default();
        let id = SharePartitionId { group_id: "group".into(), topic_id: uuid::Uuid::max(), partition: 0 };
        let ask = |age_ms, offset| {
            let wanted = Wanted { subscribed_ms: Some(5000), age_ms };
            beginnings.ask(&id, wanted, Box::pin(async move { Ok(offset) }))
        };

        for (age_ms, offset) in [(10, 900), (4000, 100)] {
            assert_eq!(ask(age_ms, offset), Err(ResponseError::CoordinatorNotAvailable));
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(ask(4000, 0), Ok(100));
    }
}
