//! Where the other nodes of the cluster are.
//!
//! A node can move, and everything that names its address may be out of date: this node's configuration, the quorum's log, what others say. So all addresses are
//! remembered. A message goes to the one where the node answered last. If nobody answers there, the next message goes to another one.

use parking_lot::Mutex;
use std::collections::HashMap;
use tokio::time::Instant;

use crate::types::BrokerId;

/// The most addresses that are remembered for one node.
const MOST: usize = 4;

#[derive(Default)]
pub struct Addresses {
    own: Mutex<String>,
    others: Mutex<HashMap<BrokerId, Vec<KnownAddress>>>,
}

struct KnownAddress {
    address: String,
    /// When the node last did not answer there. `None` if it did since.
    failed_at: Option<Instant>,
}

impl Addresses {
    /// Where others reach this node's listener for controllers. Empty if that is not known yet, or if there is none.
    pub fn own(&self) -> String {
        self.own.lock().clone()
    }

    pub fn set_own(&self, address: &str) {
        address.clone_into(&mut self.own.lock());
    }

    /// The address to try now. `named` is the one that the caller knows.
    pub fn of(&self, node: BrokerId, named: &str) -> String {
        let mut others = self.others.lock();
        let addresses = others.entry(node).or_default();
        if !named.is_empty() && !addresses.iter().any(|known| known.address == named) {
            make_room(addresses);
            addresses.push(KnownAddress { address: named.to_owned(), failed_at: None });
        }
        // The first one of those that have not failed, or else the one that failed first.
        let known = addresses.iter().min_by_key(|known| known.failed_at);
        known.map_or_else(String::new, |known| known.address.clone())
    }

    /// The node says that it is there, or has been found there.
    pub fn found(&self, node: BrokerId, address: &str) {
        let mut others = self.others.lock();
        let addresses = others.entry(node).or_default();
        addresses.retain(|known| known.address != address);
        make_room(addresses);
        addresses.insert(0, KnownAddress { address: address.to_owned(), failed_at: None });
    }

    /// Notes whether the node has answered at an address.
    pub fn tried(&self, node: BrokerId, address: &str, has_answered: bool) {
        let mut others = self.others.lock();
        let known =
            others.get_mut(&node).and_then(|addresses| addresses.iter_mut().find(|known| known.address == address));
        if let Some(known) = known {
            known.failed_at = (!has_answered).then(Instant::now);
        }
    }
}

/// Forgets the address that has not been right for the longest time.
fn make_room(addresses: &mut Vec<KnownAddress>) {
    if addresses.len() < MOST {
        return;
    }
    let failed = addresses.iter().enumerate().filter(|(_, known)| known.failed_at.is_some());
    let oldest = failed.min_by_key(|(_, known)| known.failed_at).map_or(addresses.len() - 1, |(index, _)| index);
    addresses.remove(oldest);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn an_address_that_does_not_answer_gives_way_to_the_next() {
        let addresses = Addresses::default();
        assert_eq!(addresses.of(2, ""), "");
        assert_eq!(addresses.of(2, "configured"), "configured");
        assert_eq!(addresses.of(2, "logged"), "configured");
        addresses.tried(2, "configured", false);
        assert_eq!(addresses.of(2, "configured"), "logged");
        advance(Duration::from_millis(1)).await;
        addresses.tried(2, "logged", false);
        assert_eq!(addresses.of(2, "logged"), "configured", "it failed before the other one");
        addresses.tried(2, "configured", true);
        assert_eq!(addresses.of(2, "logged"), "configured");
        addresses.found(2, "new");
        assert_eq!(addresses.of(2, "logged"), "new");
        for number in 0..20 {
            addresses.found(2, &format!("newer-{number}"));
        }
        assert_eq!(addresses.others.lock()[&2].len(), MOST);
        assert_eq!(addresses.of(2, "newer-19"), "newer-19");
    }
}
