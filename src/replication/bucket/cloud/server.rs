//! A bucket on a server, through the crate `object_store`.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, PutPayload};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::mpsc;

use super::clients::{Client, Variables};
use super::failure::{Failure, refusal, says_missing};
use super::location::Address;
use super::traffic::Request;
use crate::bucket::objects::Listed;

const RANGE_NOT_SATISFIABLE: u16 = 416;
/// Requests ask for new credentials one after the other, so their failures would add up.
const CREDENTIALS_BOUND: Duration = Duration::from_secs(25);

pub(super) struct Server {
    address: Address,
    client: Client,
}

impl Server {
    pub fn new(mut address: Address, variables: &Variables) -> Result<Self, Failure> {
        match Client::new(&mut address, variables) {
            Ok(client) => Ok(Self { address, client }),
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
        let put = store.put_opts(&path, PutPayload::from_iter(parts), PutOptions::default()).await;
        put.map(drop).map_err(|error| self.address.explain(Request::Put, &error))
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
        let paths = stream::iter(paths).map(Ok).boxed();
        let mut results = self.store().await?.delete_stream(paths);
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) if says_missing(&error) || error.to_string().contains("(code: NoSuchKey)") => {}
                Err(error) => return Err(self.address.explain(Request::Delete, &error)),
            }
        }
        Ok(())
    }
}
