//! The bucket of `ottla.bucket.url`: S3 and its kin, Google Cloud Storage, Azure Blob Storage, or a folder.
//!
//! All work runs on threads of its own with a lower priority, so that hashing and TLS never delay producers.

mod azure;
mod checksum;
mod clients;
mod credentials;
mod failure;
mod folder;
mod listing;
mod location;
mod profile;
mod server;
#[cfg(test)]
mod tests;
mod threads;
pub mod traffic;
mod transport;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::objects::{BucketError, Listed, Objects};
use crate::config::BrokerConfig;
use crate::metrics::Registry;
use crate::store::BoxFuture;
use crate::types::BrokerId;
use clients::Variables;
pub use failure::Failure;
use folder::Folder;
use location::Location;
use server::Server;
use threads::Threads;
use traffic::{Request, Traffic};

/// Objects in one request to delete. Azure takes 256. S3 takes more, but then its answer is slow.
const DELETED_AT_ONCE: usize = 250;
/// How far a listing runs ahead of its reader.
const LISTED_AHEAD: usize = 1000;
const PROBES: &str = "probes/";

enum Place {
    Folder(Arc<Folder>),
    Server(Box<Server>),
    /// The credentials are unusable. The node may still start, and serve what its disks have.
    Unusable(Failure),
}

#[derive(Clone)]
pub struct Cloud {
    url: Arc<str>,
    /// The same for all trials, so that they do not pile up without the right to delete.
    probe_id: Uuid,
    place: Arc<Place>,
    threads: Arc<Threads>,
    traffic: Arc<Traffic>,
    /// Set when the server says that there is no such bucket, until a request succeeds.
    is_gone: Arc<AtomicBool>,
}

impl Cloud {
    /// Does not touch the bucket. Credentials come from the environment of this process.
    ///
    /// # Errors
    /// A sentence, if a key of `ottla.bucket.*` is malformed.
    pub fn open(url: &str, config: &BrokerConfig, metrics: &Registry) -> Result<Self, String> {
        Self::with_variables(url, config, metrics, &Variables::of_this_process())
    }

    fn with_variables(
        url: &str,
        config: &BrokerConfig,
        metrics: &Registry,
        variables: &Variables,
    ) -> Result<Self, String> {
        let place = match Location::parse(url, config)? {
            Location::Folder(root) => Place::Folder(Arc::new(Folder::new(root))),
            Location::Server(address) => {
                Server::new(address, variables).map(Box::new).map_or_else(Place::Unusable, Place::Server)
            }
        };
        let threads = Threads::start().map_err(|error| format!("cannot start threads for the bucket: {error}"))?;
        Ok(Self {
            url: url.into(),
            probe_id: Uuid::new_v4(),
            place: Arc::new(place),
            threads,
            traffic: Arc::new(Traffic::new(metrics)),
            is_gone: Arc::default(),
        })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Writes, reads, lists and deletes a small object. With `is_new`, it first makes the folder of a `file://` bucket.
    pub async fn try_out(&self, node: BrokerId, is_new: bool) -> Result<(), Failure> {
        if is_new && let Place::Folder(folder) = &*self.place {
            let folder = Arc::clone(folder);
            self.run(Request::Put, |_| async move { folder.call(Folder::create).await }).await?;
        }
        let own = format!("{PROBES}{node}-");
        let key = format!("{own}{}", self.probe_id.simple());
        let content = Bytes::from_static(b"Ottla tries its bucket. You may delete this object.\n");
        self.write(key.clone(), vec![content.clone()]).await?;
        let read = self.read(key.clone(), 1..content.len() as u64).await;
        let listed: Result<Vec<String>, Failure> = self.walk(PROBES).map_ok(|one| one.key).try_collect().await;
        // Also after a failure, and with what a killed start of this node has left.
        let left = listed.iter().flatten().filter(|other| other.starts_with(&own) && **other != key);
        let doomed: Vec<String> = left.chain([&key]).cloned().collect();
        let deleted = self.remove(doomed).await;
        if read? != content.slice(1..) || !listed?.contains(&key) {
            return Err(Failure::Away(format!(
                "the bucket {} does not show an object that it has just taken",
                self.url
            )));
        }
        deleted
    }

    /// Starts work on the bucket's threads. It ends when the result is dropped.
    fn run<T, F>(&self, request: Request, work: impl FnOnce(Arc<Place>) -> F) -> BoxFuture<Result<T, Failure>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let (traffic, is_folder) = (Arc::clone(&self.traffic), matches!(*self.place, Place::Folder(_)));
        let task = self.threads.spawn(transport::counting(traffic.counters(request), work(Arc::clone(&self.place))));
        let is_gone = Arc::clone(&self.is_gone);
        Box::pin(async move {
            let panicked = || Failure::Away("a request to the bucket could not be made: see the node's log".into());
            let result = task.result().await.unwrap_or_else(|| Err(panicked()));
            if is_folder {
                traffic.counters(request).count(result.is_ok());
            }
            traffic.ended(request, result.as_ref().err());
            if result.as_ref().err().is_none_or(Failure::denies_bucket) {
                is_gone.store(result.is_err(), Ordering::Release);
            }
            result
        })
    }

    async fn write(&self, key: String, parts: Vec<Bytes>) -> Result<(), Failure> {
        self.run(Request::Put, |place| async move {
            match &*place {
                Place::Folder(folder) => folder.put(key, parts).await,
                Place::Server(server) => server.put(&key, parts).await,
                Place::Unusable(failure) => Err(failure.clone()),
            }
        })
        .await
    }

    async fn read(&self, key: String, range: Range<u64>) -> Result<Bytes, Failure> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.run(Request::Get, |place| async move {
            match &*place {
                Place::Folder(folder) => folder.call(move |folder| folder.get(&key, range)).await,
                Place::Server(server) => server.get(&key, range).await,
                Place::Unusable(failure) => Err(failure.clone()),
            }
        })
        .await
    }

    fn walk(&self, below: &str) -> BoxStream<'static, Result<Listed, Failure>> {
        let (below, (found, mut listed)) = (below.to_owned(), mpsc::channel::<Listed>(LISTED_AHEAD));
        let ended = self.run(Request::List, |place| async move {
            match &*place {
                Place::Folder(folder) => folder.list(below, found).await,
                Place::Server(server) => server.list(&below, found).await,
                Place::Unusable(failure) => Err(failure.clone()),
            }
        });
        let failure = stream::once(ended).filter_map(|result| std::future::ready(result.err().map(Err)));
        stream::poll_fn(move |context| listed.poll_recv(context)).map(Ok).chain(failure).boxed()
    }

    async fn remove(&self, keys: Vec<String>) -> Result<(), Failure> {
        self.run(Request::Delete, |place| async move {
            match &*place {
                Place::Folder(folder) => folder.call(move |folder| folder.delete(&keys)).await,
                Place::Server(server) => server.delete(&keys).await,
                Place::Unusable(failure) => Err(failure.clone()),
            }
        })
        .await
    }
}

impl Objects for Cloud {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), BucketError>> {
        let (cloud, key, bytes) = (self.clone(), key.to_owned(), parts.iter().map(Bytes::len).sum::<usize>());
        Box::pin(async move {
            let result = cloud.write(key.clone(), parts).await;
            cloud.traffic.count_segment(Request::Put, &key, result.is_ok().then_some(bytes));
            result.map_err(BucketError::from)
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, BucketError>> {
        let (cloud, key) = (self.clone(), key.to_owned());
        Box::pin(async move {
            let result = cloud.read(key.clone(), range).await;
            cloud.traffic.count_segment(Request::Get, &key, result.as_ref().ok().map(Bytes::len));
            result.map_err(BucketError::from)
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<Result<Vec<Listed>, BucketError>> {
        Box::pin(self.scan(folder).try_collect::<Vec<Listed>>())
    }

    fn scan(&self, folder: &str) -> BoxStream<'static, Result<Listed, BucketError>> {
        self.walk(folder).map_err(BucketError::from).boxed()
    }

    fn has_vanished(&self) -> bool {
        self.is_gone.load(Ordering::Acquire) || matches!(&*self.place, Place::Folder(folder) if folder.has_vanished())
    }

    fn delete(&self, keys: Vec<String>) -> BoxFuture<Result<(), BucketError>> {
        let cloud = self.clone();
        Box::pin(async move {
            for some in keys.chunks(DELETED_AT_ONCE) {
                let result = cloud.remove(some.to_vec()).await;
                for key in some {
                    cloud.traffic.count_segment(Request::Delete, key, result.is_ok().then_some(0));
                }
                result?;
            }
            Ok(())
        })
    }
}
