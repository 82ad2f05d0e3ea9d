//! Limits the memory for idempotent producers (`ottla.producer.ids.max`). The partitions with the most producer ids let
//! their oldest ones expire early.

use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

use crate::api::Broker;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Runs for ever.
pub(super) async fn keep(broker: Arc<Broker>) {
    loop {
        let configured_ms = broker.config().producer_id_expiration_check_interval_ms.unsigned_abs().max(1);
        tokio::time::sleep(CHECK_INTERVAL.min(Duration::from_millis(configured_ms.into()))).await;

        let broker = Arc::clone(&broker);
        let _ = tokio::task::spawn_blocking(move || enforce(&broker)).await;
    }
}

fn enforce(broker: &Broker) {
    let limit = usize::try_from(broker.config().producer_ids_max).unwrap_or(usize::MAX);
    let partitions = broker.replicas.partitions();
    // Their producers repeat their last batches for as long as this lasts. That also protects them from their expiry.
    for partition in partitions.iter().filter(|partition| !partition.is_writable()) {
        partition.log().hold_retry_window();
    }

    let counts = partitions.iter().map(|partition| partition.log().producer_count()).collect();
    let Some(share) = share_of_each(counts, limit) else { return };

    let mut expired = 0;
    for partition in partitions {
        match partition.log().limit_producers(share, broker.clock.wall_ms()) {
            Ok(count) => expired += count,
            Err(error) => warn!(partition = %partition.id(), %error, "cannot remove idle producers"),
        }
    }
    if expired > 0 {
        warn!(
            expired,
            limit,
            "more producer ids than ottla.producer.ids.max: the oldest idle ones expire early. Let applications reuse their producers, or raise the limit"
        );
    }
}

/// How many each partition may keep, so that all together stay within the limit. `None` if they do already.
fn share_of_each(mut counts: Vec<usize>, limit: usize) -> Option<usize> {
    counts.sort_unstable();
    let mut left = limit;
    for (index, count) in counts.iter().enumerate() {
        let share = left / (counts.len() - index);
        if *count > share {
            return Some(share);
        }
        left -= count;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_partitions_with_most_producers_give_some_up() {
        assert_eq!(share_of_each(vec![90, 0, 10], 100), None);
        assert_eq!(share_of_each(vec![900, 0, 10], 100), Some(90));
        assert_eq!(share_of_each(vec![900, 500, 10], 100), Some(45));
    }
}
