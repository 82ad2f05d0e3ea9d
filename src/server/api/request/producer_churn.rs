//! Finds clients that take very many producer ids. Partitions keep each id in memory for `producer.id.expiration.ms`.

use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A client is named when it has taken so many ids, and again each time that the number has doubled.
const MANY_IDS: u64 = 10_000;
/// So many addresses are counted. A new one replaces the one with the fewest ids.
const MOST_ADDRESSES: usize = 256;
/// The longest part of a client id that is kept.
const CLIENT_ID_CHARS: usize = 100;

pub const ADVICE: &str = "let the application reuse one producer instead of creating one for each record; until then, \
    lower producer.id.expiration.ms";

/// Counts by address, because many libraries give each producer a client id of its own.
#[derive(Default)]
pub struct ProducerChurn(Mutex<Vec<Taken>>);

struct Taken {
    address: IpAddr,
    last_client_id: Arc<str>,
    ids: u64,
    /// When the first of them expires. Then the count begins anew.
    until: Instant,
}

impl Taken {
    fn sentence(&self) -> String {
        let Self { address, last_client_id, ids, .. } = self;
        format!(
            "clients at {address} (last client.id {last_client_id:?}) have taken {ids} producer ids, and each takes memory in every partition that it writes to"
        )
    }
}

impl ProducerChurn {
    /// Counts a new producer id. `expiration` is `producer.id.expiration.ms`.
    pub fn count(&self, address: IpAddr, client_id: &str, expiration: Duration) {
        let now = Instant::now();
        let last_client_id = client_id.chars().take(CLIENT_ID_CHARS).collect::<String>().into();
        let mut all = self.0.lock();
        all.retain(|taken| taken.until > now);

        let Some(taken) = all.iter_mut().find(|taken| taken.address == address) else {
            all.sort_by_key(|taken| std::cmp::Reverse(taken.ids));
            all.truncate(MOST_ADDRESSES - 1);
            all.insert(0, Taken { address, last_client_id, ids: 1, until: now + expiration });
            return;
        };
        taken.ids += 1;
        taken.last_client_id = last_client_id;

        if taken.ids.is_multiple_of(MANY_IDS) && (taken.ids / MANY_IDS).is_power_of_two() {
            let sentence = taken.sentence();
            drop(all);
            tracing::warn!("{sentence}. What to do: {ADVICE}");
        }
    }

    /// A sentence for each address that has taken very many.
    pub fn sentences(&self) -> Vec<String> {
        let now = Instant::now();
        self.0.lock().iter().filter(|taken| taken.ids >= MANY_IDS && taken.until > now).map(Taken::sentence).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_with_very_many_ids_is_named_among_others_until_they_expire() {
        let churn = ProducerChurn::default();
        let expiration = Duration::from_secs(60);
        for number in 0..MANY_IDS as u32 {
            churn.count(IpAddr::from([10, 0, 0, 1]), "shop", expiration);
            if number.is_multiple_of(20) {
                churn.count(IpAddr::from(number.to_be_bytes()), "modest", expiration);
            }
        }

        let sentences = churn.sentences();
        assert!(matches!(&sentences[..], [one] if one.contains("10.0.0.1") && one.contains("shop")), "{sentences:?}");
        assert_eq!(churn.0.lock().len(), MOST_ADDRESSES);

        tokio::time::advance(expiration).await;
        assert!(churn.sentences().is_empty());
    }
}
