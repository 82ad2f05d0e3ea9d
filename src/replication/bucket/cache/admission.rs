//! Which download gets memory when there is too little.
//!
//! A slow consumer of many partitions asks for more blocks than fit, takes a few, and stays away for seconds. Its other
//! wishes must not push out the blocks that it takes next. So only a reader that **starves** evicts unread blocks, and a
//! wish that nobody repeats is forgotten.

use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{BRIEFLY, Cold, Key, State};
use crate::types::budget::{Budget, Reservation};

/// A reader that keeps asking for so long starves, even if other partitions keep its fetches from waiting.
const LONGEST_ASKING: Duration = Duration::from_secs(10);

pub(super) struct Queued {
    key: Key,
    bytes: usize,
    since: Instant,
    starves: bool,
    grant: oneshot::Sender<Reservation>,
}

impl State {
    /// The receiver fails if nobody wants the block any more.
    pub(super) fn reserve(&mut self, key: Key, bytes: usize, budget: &Budget) -> oneshot::Receiver<Reservation> {
        let (grant, granted) = oneshot::channel();
        self.queue.push_back(Queued { key, bytes, since: Instant::now(), starves: false, grant });
        self.admit(budget);
        granted
    }

    /// Gives free memory to the first downloads in the queue.
    pub(super) fn admit(&mut self, budget: &Budget) {
        while let Some(memory) = self.queue.front().and_then(|first| budget.try_reserve(first.bytes))
            && let Some(first) = self.queue.pop_front()
        {
            let _ = first.grant.send(memory);
        }
    }

    /// Puts starving readers first, and makes room for them.
    pub(super) fn review_queue(&mut self, budget: &Budget) {
        self.forget_unwanted();
        self.queue.make_contiguous().sort_by_key(|queued| !queued.starves);
        self.admit(budget);

        while self.queue.front().is_some_and(|first| first.starves) && self.evict_idle_block() {
            self.admit(budget);
        }
    }

    /// Also notes which of the other downloads have a starving reader.
    fn forget_unwanted(&mut self) {
        self.queue.retain_mut(|queued| {
            let Some(slot) = self.blocks.get(&queued.key) else { return false };
            let is_awaited = matches!(&slot.content, Cold::Pending(download) if download.is_awaited());
            queued.starves = is_awaited || slot.used_at.duration_since(queued.since) >= LONGEST_ASKING;

            let is_wanted = is_awaited || slot.used_at.elapsed() < BRIEFLY;
            if !is_wanted {
                self.blocks.remove(&queued.key);
            }
            is_wanted
        });
    }

    /// Returns whether there was one.
    fn evict_idle_block(&mut self) -> bool {
        let loaded = self.blocks.iter().filter(|(_, slot)| matches!(slot.content, Cold::Ready(Ok(_))));
        let oldest = loaded.map(|(key, slot)| (slot.used_at, *key)).min();
        let idle = oldest.filter(|(used_at, _)| used_at.elapsed() >= BRIEFLY);
        idle.and_then(|(_, key)| self.blocks.remove(&key)).is_some()
    }
}
