//! For work that needs thousands of requests in a row, and would begin anew after one failure.

use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use super::objects::{BucketError, Listed, Objects};
use crate::store::BoxFuture;

const PAUSES_MS: [u64; 4] = [100, 400, 1500, 4000];

/// Repeats each request that gets no answer.
pub(super) struct Retrying(pub Arc<dyn Objects>);

impl Retrying {
    fn repeat<T: Send + 'static>(
        &self,
        request: impl Fn(&dyn Objects) -> BoxFuture<Result<T, BucketError>> + Send + Sync + 'static,
    ) -> BoxFuture<Result<T, BucketError>> {
        let objects = Arc::clone(&self.0);
        Box::pin(async move {
            for pause_ms in PAUSES_MS {
                match request(&*objects).await {
                    Err(BucketError::Unavailable(_)) => sleep(Duration::from_millis(pause_ms)).await,
                    answer => return answer,
                }
            }
            request(&*objects).await
        })
    }
}

impl Objects for Retrying {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), BucketError>> {
        let key = key.to_owned();
        self.repeat(move |objects| objects.put(&key, parts.clone()))
    }

    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, BucketError>> {
        let key = key.to_owned();
        self.repeat(move |objects| objects.get(&key, range.clone()))
    }

    fn list(&self, folder: &str) -> BoxFuture<Result<Vec<Listed>, BucketError>> {
        let folder = folder.to_owned();
        self.repeat(move |objects| objects.list(&folder))
    }

    fn delete(&self, keys: Vec<String>) -> BoxFuture<Result<(), BucketError>> {
        self.repeat(move |objects| objects.delete(keys.clone()))
    }

    fn has_vanished(&self) -> bool {
        self.0.has_vanished()
    }
}
