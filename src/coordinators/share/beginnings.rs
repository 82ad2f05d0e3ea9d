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

#[derive(Default)]
pub struct Beginnings(Mutex<HashMap<SharePartitionId, Arc<OnceLock<Found>>>>);

impl Beginnings {
    /// Starts the search unless one runs, and returns its result once.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable` while it runs, as for any state that is loading.
    pub fn ask(&self, id: &SharePartitionId, search: BoxFuture<'static, Found>) -> Found {
        let mut all = self.0.lock();
        match all.get(id).map(|result| result.get().copied()) {
            Some(Some(found)) => {
                all.remove(id);
                return found;
            }
            Some(None) => {}
            None => {
                let result = Arc::clone(all.entry(id.clone()).or_default());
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
