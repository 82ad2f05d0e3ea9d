//! What Ottla needs of an object store. No name is written twice, so it needs no conditional writes.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt};
use std::ops::Range;
use thiserror::Error;

use crate::store::BoxFuture;

/// Keys are relative to the prefix in the bucket's URL. Each call repeats its request for a short time, and ends by
/// itself if no answer comes. None blocks or computes much on the caller's thread.
pub trait Objects: Send + Sync + 'static {
    /// Stores the parts as one object, durably. After an error, the object may still appear at any time.
    ///
    /// After [`BucketError::Damaged`], never use the key again: a request to delete it may still be on its way.
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), BucketError>>;

    /// An object that ends before the range does is [`BucketError::Damaged`].
    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, BucketError>>;

    /// All objects in a folder and below it, in any order. `folder` ends with a slash.
    fn list(&self, folder: &str) -> BoxFuture<Result<Vec<Listed>, BucketError>>;

    /// As [`Self::list`], but the caller need not hold all names at once.
    fn scan(&self, folder: &str) -> BoxStream<'static, Result<Listed, BucketError>> {
        self.list(folder).map_ok(|all| stream::iter(all).map(Ok)).try_flatten_stream().boxed()
    }

    /// A missing object is no error.
    fn delete(&self, keys: Vec<String>) -> BoxFuture<Result<(), BucketError>>;

    /// Whether the last request has found nothing where the bucket should be. It may be lost, or only not mounted.
    fn has_vanished(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    pub size_bytes: u64,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum BucketError {
    /// The bucket is there, and says that the object is not. A refusal never means this.
    #[error("the object {key} is missing in the bucket")]
    Missing { key: String },
    #[error("the object {key} in the bucket is damaged: {what}")]
    Damaged { key: String, what: String },
    /// The bucket does not answer, or refuses. The text is a sentence for users, without secrets.
    #[error("{0}")]
    Unavailable(String),
}

impl BucketError {
    /// Whether the object itself is the cause, so that waiting does not help.
    pub fn is_loss(&self) -> bool {
        !matches!(self, Self::Unavailable(_))
    }
}
