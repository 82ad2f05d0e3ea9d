//! Who counts as a node while this controller has not caught up, and so cannot trust its ACLs.
//!
//! As in Kafka, super users do. But nodes may also have their right from an ACL, or from
//! `allow.everyone.if.no.acl.found`. Such nodes could never form their quorum. So a controller finds out how the nodes
//! of its cluster get in: it connects to its own listener as it does to the others. Only if it is no super user there,
//! the ACLs that it has stored decide who may send the quorum's messages.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::peers::REQUEST_KEY;
use crate::peers::leader::LeaderChannel;

/// How long the question may take, and when it is asked again. It may have failed for a reason that passes.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct EarlyNodes(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    asked_at: Option<Instant>,
    is_super_user: Option<bool>,
}

impl EarlyNodes {
    /// Whether this node is known to be no super user. The first call begins to find out; nodes that are refused
    /// meanwhile try again.
    pub fn need_acls(&self, channel: &Arc<LeaderChannel>) -> bool {
        let mut known = self.0.lock();
        if known.is_super_user != Some(true) && known.asked_at.is_none_or(|at| at.elapsed() > PATIENCE) {
            known.asked_at = Some(Instant::now());
            tokio::spawn(ask(Arc::clone(channel), Arc::clone(&self.0)));
        }
        known.is_super_user == Some(false)
    }
}

async fn ask(channel: Arc<LeaderChannel>, known: Arc<Mutex<Known>>) {
    let address = channel.cluster.own_address();
    // For now, only a super user gets an answer to this.
    let answer = timeout(PATIENCE, channel.links.ask(&address, REQUEST_KEY, &[])).await;
    let is_super_user = matches!(answer, Ok(Ok(_)));
    let before = known.lock().is_super_user.replace(is_super_user);
    if !is_super_user && before.is_none() {
        tracing::warn!(
            address,
            "this node does not get into its own listener as a super user. So until it has caught up, its stored ACLs \
             say who is a node, and they may be out of date. Add the nodes' users to super.users"
        );
    }
}
