//! Which replicas could take over from this leader, although they lack writes that it has acknowledged with `acks=1`.
//! `../draining.rs` keeps them from doing so.

use std::sync::atomic::Ordering;

use super::Partition;
use crate::cluster::metadata::record::Replicas;

impl Partition {
    /// Read it when a drain begins. Later writes raise it too, but they wait for the followers.
    pub(in crate::replica) fn acks_1_end(&self) -> i64 {
        self.acks_1_end.load(Ordering::SeqCst)
    }

    /// The replicas in the ISR, and the eligible ones, that lack `acks=1` writes below this offset.
    pub(in crate::replica) fn lagging(&self, acks_1_end: i64) -> Replicas {
        // Another broker may have led meanwhile.
        let offset = acks_1_end.min(self.acks_1_end());
        match self.progress.followers.lock().as_ref() {
            Some(followers) if self.high_watermark() < offset => followers.lagging(offset),
            _ => Replicas::new(),
        }
    }

    /// Those of [`Self::to_disqualify`] that are eligible.
    pub(in crate::replica) fn lagging_eligible(&self, acks_1_end: i64) -> Replicas {
        let mut lagging = self.to_disqualify(acks_1_end);
        if let Some(followers) = self.progress.followers.lock().as_ref() {
            lagging.retain(|id| followers.is_eligible(*id));
        }
        lagging
    }

    /// For the rest of this leader epoch, an `acks=1` write waits until the eligible replicas have it, or are disqualified.
    /// That is for a partition with too few replicas in sync: only then are others eligible.
    pub(in crate::replica) fn require_complete_elr(&self) {
        let leader_epoch = self.leadership().leader_epoch;
        if self.progress.followers.lock().as_ref().is_some_and(|followers| followers.are_too_few()) {
            self.complete_elr_in.fetch_max(leader_epoch, Ordering::SeqCst);
        }
    }

    fn has_successor_besides(&self, lagging: &Replicas) -> bool {
        self.progress.followers.lock().as_ref().is_some_and(|followers| followers.has_successor_besides(lagging))
    }

    /// Whether no follower could take over yet, but a running one may soon have caught up.
    pub(in crate::replica) fn awaits_successor(&self, acks_1_end: i64) -> bool {
        let lagging = self.lagging(acks_1_end);
        lagging.iter().any(|id| !self.absent.read().contains(id)) && !self.has_successor_besides(&lagging)
    }

    /// The lagging replicas, unless the partition is better off with one of them as its leader.
    pub(in crate::replica) fn to_disqualify(&self, acks_1_end: i64) -> Replicas {
        let lagging = self.lagging(acks_1_end);
        if lagging.is_empty() || self.has_successor_besides(&lagging) {
            return lagging;
        }

        // An unclean election could choose a replica that even lacks committed records. And a disk that hangs has failed.
        let cannot_wait = self.config().unclean_leader_election_enable || self.pending_changes.stalled.has(&self.log);
        if cannot_wait { Replicas::new() } else { lagging }
    }

    /// For a leader that stops. Without the lagging replicas, it could commit `acks=all` writes that nobody else has.
    pub(in crate::replica) fn stop_committing_alone(&self, lagging: &Replicas) {
        if let Some(followers) = self.progress.followers.lock().as_mut()
            && !followers.has_successor_besides(lagging)
        {
            followers.freeze();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Acks;
    use super::super::tests::{ME, append, append_with, fixture, led_by};
    use super::*;

    /// It has three records, and its only follower in sync has none. The first one counts as written with `acks=1`.
    async fn leader() -> Partition {
        let (_, partition) = fixture();
        partition.set_leadership(&led_by(ME, 0, 3, 2));
        for _ in 0..3 {
            append_with(&partition, Acks::Leader).unwrap().done().await.unwrap();
        }
        assert!(partition.to_disqualify(3).is_empty(), "nothing is acknowledged yet");
        partition.acks_1_end.store(1, Ordering::SeqCst);
        partition
    }

    #[tokio::test]
    async fn a_topic_with_unclean_elections_keeps_its_last_successor() {
        let partition = leader().await;
        assert_eq!(partition.to_disqualify(1)[..], [2]);

        let mut config = (*partition.config()).clone();
        config.unclean_leader_election_enable = true;
        partition.set_config(Arc::new(config));
        assert!(partition.to_disqualify(1).is_empty());
    }

    #[tokio::test]
    async fn a_leader_that_has_disqualified_all_followers_commits_nothing_more() {
        let partition = leader().await;
        let _waiting = append(&partition).unwrap();
        partition.stop_committing_alone(&partition.to_disqualify(1));

        partition.set_leadership(&led_by(ME, 0, 3, 1));
        partition.log().flush().await.unwrap();
        assert_eq!(partition.high_watermark(), 0);
    }
}
