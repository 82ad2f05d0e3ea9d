//! A bucket on a server, through the crate `object_store`.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, PutPayload};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::checksum::Md5Sum;
use super::clients::{Client, Variables};
use super::failure::{Failure, is_temporary, refusal, says_missing};
use super::location::Address;
use super::traffic::Request;
use crate::bucket::objects::{BucketError, Listed};

const RANGE_NOT_SATISFIABLE: u16 = 416;
/// Requests ask for new credentials one after the other, so their failures would add up.
const CREDENTIALS_BOUND: Duration = Duration::from_secs(25);
/// An object is compared with its upload in pieces of this size.
const COMPARED_BYTES: usize = 1024 * 1024;
const SINGLE_DELETES_AT_ONCE: usize = 16;

pub(super) struct Server {
    address: Address,
    client: Client,
    /// Whether the last ETag only looked like an MD5.
    has_opaque_etags: AtomicBool,
    lacks_bulk_delete: AtomicBool,
}

impl Server {
    pub fn new(mut address: Address, variables: &Variables) -> Result<Self, Failure> {
        match Client::new(&mut address, variables) {
            Ok(client) => Ok(Self {
                address,
                client,
                has_opaque_etags: AtomicBool::new(false),
                lacks_bulk_delete: AtomicBool::new(false),
            }),
            Err(error) => Err(Failure::Wrong(format!("cannot use the bucket {}: {error}", address.url))),
        }
    }

    /// Gets the credentials first, so that their failure is not blamed on the bucket.
    async fn store(&self) -> Result<&dyn ObjectStore, Failure> {
        match tokio::time::timeout(CREDENTIALS_BOUND, self.client.fetch_credentials()).await {
            Ok(Ok(())) => Ok(self.client.store()),
            Ok(Err(error)) => Err(self.address.without_credentials(&error)),
            Err(_) => Err(Failure::Away(format!(
                "the service with the credentials for the bucket {} does not answer",
                self.address.url
            ))),
        }
    }

    fn path(&self, key: &str) -> Result<Path, Failure> {
        Path::parse(format!("{}{key}", self.address.prefix)).map_err(|error| Failure::Wrong(error.to_string()))
    }

    pub async fn put(&self, key: &str, mut parts: Vec<Bytes>) -> Result<(), Failure> {
        // To the library, a body with one empty part is empty.
        parts.retain(|part| !part.is_empty());
        let (store, path) = (self.store().await?, self.path(key)?);
        let payload = PutPayload::from_iter(parts);
        let failed = |error: object_store::Error| self.address.explain(Request::Put, &error);

        let mut options = PutOptions::default();
        if self.address.is_amazon() {
            // It checks the CRC, which costs far less than an MD5.
            return store.put_opts(&path, payload, options).await.map(drop).map_err(failed);
        }

        let sum = Md5Sum::of(&payload).await;
        if let Some(header) = self.client.content_md5(sum).await.map_err(failed)? {
            options.extensions.insert(header);
        }
        let stored = store.put_opts(&path, payload.clone(), options).await.map_err(failed)?;

        // Some servers accept a wrong checksum.
        let has_other_etag = stored.e_tag.as_deref().and_then(Md5Sum::in_etag).is_some_and(|etag| etag != sum);
        if has_other_etag && !self.has_opaque_etags.load(Ordering::Relaxed) && !self.holds(key, &payload).await? {
            return Err(self.discard_damaged(key).await);
        }
        self.has_opaque_etags.store(has_other_etag, Ordering::Relaxed);
        Ok(())
    }

    /// Reads an object back.
    async fn holds(&self, key: &str, payload: &PutPayload) -> Result<bool, Failure> {
        let pieces: Vec<&[u8]> = payload.iter().flat_map(|part| part.chunks(COMPARED_BYTES)).collect();
        let mut position = 0;
        for piece in pieces {
            let end = position + piece.len() as u64;
            match self.get(key, position..end).await {
                Ok(stored) if stored == piece => position = end,
                Ok(_) | Err(Failure::Object(_)) => return Ok(false),
                Err(failure) => return Err(failure),
            }
        }
        Ok(true)
    }

    /// Nothing refers to the object, because its upload fails. But a listing would show it like a good one.
    async fn discard_damaged(&self, key: &str) -> Failure {
        let is_deleted = self.delete(&[key.to_owned()]).await.is_ok();
        warn!(key, is_deleted, "an upload was damaged on its way, and the server has not noticed it");
        let what = "the server has stored other bytes than were sent: check it, and the proxies before it".to_owned();
        Failure::Object(BucketError::Damaged { key: key.to_owned(), what })
    }

    pub async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        let failed = |error: object_store::Error| match refusal(&error) {
            _ if says_missing(&error) => Failure::missing(key),
            Some(refusal) if refusal.status == RANGE_NOT_SATISFIABLE => Failure::too_short(key, range.end),
            _ => self.address.explain(Request::Get, &error),
        };
        let (store, path) = (self.store().await?, self.path(key)?);
        let options = GetOptions { range: Some(range.clone().into()), ..GetOptions::default() };
        let answer = store.get_opts(&path, options).await.map_err(failed)?;
        if answer.meta.size < range.end {
            return Err(Failure::too_short(key, range.end));
        }
        // A copy, because a part of the connection's buffer would keep all of it alive in a cache.
        let wanted = (range.end - range.start) as usize;
        let (mut chunks, mut bytes) = (answer.into_stream(), Vec::with_capacity(wanted));
        while bytes.len() <= wanted
            && let Some(chunk) = chunks.next().await
        {
            bytes.extend_from_slice(&chunk.map_err(failed)?);
        }
        if bytes.len() != wanted {
            return Err(Failure::Away(format!(
                "the bucket {} has sent {} bytes instead of {wanted}",
                self.address.url,
                bytes.len()
            )));
        }
        Ok(bytes.into())
    }

    pub async fn list(&self, folder: &str, found: mpsc::Sender<Listed>) -> Result<(), Failure> {
        let mut objects = self.store().await?.list(Some(&self.path(folder)?));
        while let Some(object) = objects.next().await {
            let object = object.map_err(|error| self.address.explain(Request::List, &error))?;
            let path = String::from(object.location);
            if let Some(key) = path.strip_prefix(&self.address.prefix).filter(|key| key.starts_with(folder)) {
                let _ = found.send(Listed { key: key.to_owned(), size_bytes: object.size }).await;
            }
        }
        Ok(())
    }

    pub async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        let paths = keys.iter().map(|key| self.path(key)).collect::<Result<Vec<Path>, Failure>>()?;
        let store = self.store().await?;
        let failed = |error: object_store::Error| self.address.explain(Request::Delete, &error);

        if !self.lacks_bulk_delete.load(Ordering::Relaxed) {
            let results = store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            match results.map(allow_missing).try_collect::<()>().await {
                // Servers say in many ways that they lack this request. If a right is missing, the next one says so, too.
                Err(error) if !is_temporary(&error) => {}
                deleted => return deleted.map_err(failed),
            }
        }

        let requests: Vec<_> = paths.into_iter().map(|path| self.client.delete_one(path)).collect();
        let results = stream::iter(requests).buffer_unordered(SINGLE_DELETES_AT_ONCE);
        results.map(allow_missing).try_collect::<()>().await.map_err(failed)?;
        if !self.lacks_bulk_delete.swap(true, Ordering::Relaxed) {
            info!(url = self.address.url, "the bucket refuses to delete several objects at once; deleting one by one");
        }
        Ok(())
    }
}

fn allow_missing<T>(deleted: object_store::Result<T>) -> object_store::Result<()> {
    match deleted {
        Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
        Err(error) if says_missing(&error) || error.to_string().contains("(code: NoSuchKey)") => Ok(()),
        Err(error) => Err(error),
    }
}
