//! A leader that is cut off does not learn that another broker leads. Its writes would wait until the clients give up, after 30 s or more. So it ends them with
//! an error, and the producers look for the new leader.

use std::time::Duration;
use tokio::time::sleep;

use super::replicator::Replicator;

const INTERVAL: Duration = Duration::from_millis(500);

/// A follower fetches at least once in each `replica.fetch.wait.max.ms`. After this time without a fetch it is cut off, too, or follows another leader.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

pub(super) async fn keep(replicator: &Replicator) {
    let silence = SILENCE.max(2 * replicator.options.fetch_wait_max);
    loop {
        sleep(INTERVAL).await;
        if replicator.cluster.lease().is_over() {
            replicator.replicas.partitions().iter().for_each(|partition| partition.end_hopeless_writes(silence));
        }
    }
}
