//! A bucket in memory. Without [`Faults`], each request ends at once and needs no runtime.
//!
//! A request with faults takes effect in a task of its own. So it arrives even if its sender was killed, stands still
//! or has given up, as on a real network.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use super::Random;
use crate::bucket::objects::{BucketError, Listed, Objects};
use crate::store::BoxFuture;

/// A late request arrives up to this long after its sender got an error.
pub const LATEST_MS: u64 = 10_000;

/// `*_in`: one request in so many, or none for 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// For each of the ways there and back.
    pub longest_delay_ms: u64,
    /// It fails, and has no effect. 1 is an outage.
    pub refused_in: u64,
    /// It has its effect, but fails.
    pub unanswered_in: u64,
    /// It fails, and has its effect later.
    pub late_in: u64,
}

impl Faults {
    pub const OUTAGE: Self = Self { longest_delay_ms: 0, refused_in: 1, unanswered_in: 0, late_in: 0 };
}

/// The requests that were sent, whatever became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    pub puts: u64,
    pub gets: u64,
    pub lists: u64,
    pub deletes: u64,
}

/// The bits that damage flips.
const DAMAGE: u8 = 0x55;

#[derive(Default)]
struct Content {
    objects: BTreeMap<String, Bytes>,
    /// Keys that got other bytes than they had.
    overwritten: Vec<String>,
    unreadable: Vec<String>,
}

pub struct MemoryBucket {
    content: Arc<Mutex<Content>>,
    faults: Mutex<Faults>,
    random: Mutex<Random>,
    requests: Mutex<Requests>,
}

impl Default for MemoryBucket {
    fn default() -> Self {
        Self::new(0)
    }
}

fn no_answer() -> BucketError {
    BucketError::Unavailable("the bucket in memory does not answer".to_owned())
}

impl MemoryBucket {
    /// The seed chooses the requests that [`Self::set_faults`] hits.
    pub fn new(seed: u64) -> Self {
        let random = Mutex::new(Random::new(seed));
        Self { content: Arc::default(), faults: Mutex::default(), random, requests: Mutex::default() }
    }

    /// Another way to the same objects, with faults and counts of its own.
    pub fn another_client(&self, seed: u64) -> Self {
        Self { content: Arc::clone(&self.content), ..Self::new(seed) }
    }

    pub fn set_faults(&self, faults: Faults) {
        *self.faults.lock() = faults;
    }

    pub fn requests(&self) -> Requests {
        *self.requests.lock()
    }

    /// In ascending order.
    pub fn keys(&self) -> Vec<String> {
        self.content.lock().objects.keys().cloned().collect()
    }

    /// Keys that were written again with other bytes, which Ottla must never do.
    pub fn overwritten(&self) -> Vec<String> {
        self.content.lock().overwritten.clone()
    }

    /// Returns what the object held.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.content.lock().objects.remove(key)
    }

    /// Each read of this object fails, as on a bad sector of a folder.
    pub fn make_unreadable(&self, key: &str) {
        self.content.lock().unreadable.push(key.to_owned());
    }

    /// Changes every byte, so that each read meets the damage. A second call undoes it.
    pub fn damage(&self, key: &str) {
        self.damage_range(key, 0..usize::MAX);
    }

    pub fn damage_range(&self, key: &str, range: Range<usize>) {
        if let Some(object) = self.content.lock().objects.get_mut(key) {
            let mut bytes = object.to_vec();
            bytes.iter_mut().take(range.end).skip(range.start).for_each(|byte| *byte ^= DAMAGE);
            *object = Bytes::from(bytes);
        }
    }

    fn send<T, F>(&self, effect: F) -> BoxFuture<Result<T, BucketError>>
    where
        T: Send + 'static,
        F: FnOnce(&mut Content) -> Result<T, BucketError> + Send + 'static,
    {
        let (content, faults) = (Arc::clone(&self.content), *self.faults.lock());
        let arrive = move || {
            let mut content = content.lock();
            effect(&mut content)
        };
        if faults == Faults::default() {
            return Box::pin(async move { arrive() });
        }
        let mut random = self.random.lock();
        let [is_refused, is_unanswered, is_late] =
            [faults.refused_in, faults.unanswered_in, faults.late_in].map(|of| of > 0 && random.once_in(of));
        let [there, back, lateness] = [faults.longest_delay_ms, faults.longest_delay_ms, LATEST_MS]
            .map(|longest_ms| Duration::from_millis(random.below(longest_ms + 1)));
        Box::pin(async move {
            let request = tokio::spawn(async move {
                sleep(if is_late { there + back + lateness } else { there }).await;
                if is_refused { Err(no_answer()) } else { arrive() }
            });
            sleep(there + back).await;
            if is_late {
                return Err(no_answer());
            }
            match request.await {
                Ok(answer) if !is_unanswered => answer,
                _ => Err(no_answer()),
            }
        })
    }
}

impl Objects for MemoryBucket {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), BucketError>> {
        self.requests.lock().puts += 1;
        let (key, object) = (key.to_owned(), Bytes::from(parts.concat()));
        self.send(move |content| {
            // A repeated request may arrive after a test has damaged the object.
            let differs =
                |before: Bytes| before != object && !before.iter().map(|byte| byte ^ DAMAGE).eq(object.clone());
            if content.objects.insert(key.clone(), object.clone()).is_some_and(differs) {
                content.overwritten.push(key);
            }
            Ok(())
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, BucketError>> {
        self.requests.lock().gets += 1;
        let (key, range) = (key.to_owned(), range.start as usize..range.end as usize);
        self.send(move |content| match content.objects.get(&key) {
            Some(_) if content.unreadable.contains(&key) => Err(BucketError::Unavailable(format!("cannot read {key}"))),
            Some(object) if range.end <= object.len() => Ok(object.slice(range)),
            Some(object) => Err(BucketError::Damaged { key, what: format!("it has only {} bytes", object.len()) }),
            None => Err(BucketError::Missing { key }),
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<Result<Vec<Listed>, BucketError>> {
        self.requests.lock().lists += 1;
        let folder = folder.to_owned();
        self.send(move |content| {
            // Backwards, because nobody may count on an order.
            let within = content.objects.iter().rev().filter(|(key, _)| key.starts_with(folder.as_str()));
            let listed = within.map(|(key, object)| Listed { key: key.clone(), size_bytes: object.len() as u64 });
            Ok(listed.collect::<Vec<_>>())
        })
    }

    fn delete(&self, keys: Vec<String>) -> BoxFuture<Result<(), BucketError>> {
        self.requests.lock().deletes += 1;
        self.send(move |content| {
            for key in &keys {
                content.objects.remove(key);
            }
            Ok(())
        })
    }
}
