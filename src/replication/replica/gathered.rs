//! Items that wait for one task, each at most once.

use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::Hash;
use tokio::sync::Notify;

#[derive(Debug)]
pub struct Gathered<T> {
    items: Mutex<HashSet<T, ahash::RandomState>>,
    came: Notify,
}

impl<T> Default for Gathered<T> {
    fn default() -> Self {
        Self { items: Mutex::default(), came: Notify::new() }
    }
}

impl<T: Eq + Hash> Gathered<T> {
    pub fn add(&self, item: T) {
        if self.items.lock().insert(item) {
            self.came.notify_one();
        }
    }

    /// Waits until there are items. They stay here until [`Self::take`].
    pub async fn some(&self) {
        while self.items.lock().is_empty() {
            self.came.notified().await;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.items.lock().is_empty()
    }

    pub fn take(&self) -> Vec<T> {
        self.items.lock().drain().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn an_item_that_comes_twice_is_there_once() {
        let gathered = Gathered::default();
        assert!(tokio::time::timeout(Duration::from_millis(5), gathered.some()).await.is_err());
        gathered.add(1);
        gathered.add(1);
        gathered.some().await;
        assert_eq!(gathered.take(), [1]);
        assert!(tokio::time::timeout(Duration::from_millis(5), gathered.some()).await.is_err());
    }
}
