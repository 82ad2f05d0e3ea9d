//! The active controller tells a node that starts with `--join` which id it has.

use uuid::Uuid;

use super::decide::forgotten_replicas;
use super::metadata::members::MemberChange;
use super::quorum::members::ALIVE;
use super::quorum::raft::MemberId;
use super::quorum::versions;
use super::{Cluster, ClusterError, Decision, MetadataImage, Part};
use crate::protocol::join::{Join, JoinAnswer, Past, Welcome};
use crate::types::BrokerId;

/// More nodes than join between a backup and its restore. An empty node must not take the place of one of those.
const FORGOTTEN_IDS: BrokerId = 100;

/// A member of the quorum, with or without a vote.
struct Controller {
    member: MemberId,
    address: String,
    is_alive: bool,
}

impl Cluster {
    /// # Errors
    /// As [`Self::propose`].
    pub async fn admit(&self, join: Join) -> Result<JoinAnswer, ClusterError> {
        let Part::Voter(voter) = self.part() else { return Err(ClusterError::NotLeader { leader: self.leader() }) };
        if self.own_address().is_empty() {
            let why = "that broker runs alone, without a controller listener. Restart it with --cluster";
            return Ok(JoinAnswer::Wait(why.to_owned()));
        }

        let members = voter.members();
        let controller = |(member, address): (MemberId, String)| {
            let is_alive = member == members.member || members.contacts.answered_within(member, ALIVE);
            Controller { member, address, is_alive }
        };
        let controllers: Vec<Controller> = members.logged_addresses().into_iter().map(controller).collect();
        let node_id = match self.propose(move |image| decide(image, &join, &controllers)).await? {
            Ok(id) => id,
            Err(answer) => return Ok(answer),
        };

        let mut voters = voter.voters()();
        voters.remove(&node_id);
        let cluster_id = self.cluster_id.to_string();
        Ok(JoinAnswer::Welcome(Welcome { cluster_id, node_id, controllers: voters.into_values().collect() }))
    }
}

fn decide(image: &MetadataImage, join: &Join, controllers: &[Controller]) -> Decision<Result<BrokerId, JoinAnswer>> {
    if join.cluster_id.as_deref().is_some_and(|id| id != &**image.cluster_id()) {
        return Decision::unchanged(Err(JoinAnswer::Stranger));
    }

    let is_known = match join.past {
        Past::New { ticket } => {
            let reply = id_for(image, join, ticket, controllers);
            let stored = reply.iter().filter(|_| image.can_balance());
            let records = stored.map(|id| MemberChange::IdGiven { id: *id, ticket }.into()).collect();
            return Decision { records, reply };
        }
        Past::Used { directory_id } => {
            controllers.iter().any(|one| one.member.directory_id == directory_id)
                || image.brokers().any(|broker| broker.log_dirs.contains(&directory_id))
                || image.member_notes().departed.contains(&directory_id)
        }
        Past::Joined => true,
    };
    Decision::unchanged(join.node_id.filter(|_| is_known).ok_or(JoinAnswer::Stranger))
}

/// The id that the node asks for, or that of a dead node at its address, or else one that nobody ever had.
fn id_for(
    image: &MetadataImage,
    join: &Join,
    ticket: Uuid,
    controllers: &[Controller],
) -> Result<BrokerId, JoinAnswer> {
    let tickets = &image.member_notes().tickets;
    if let Some((id, _)) = tickets.iter().find(|(_, given)| **given == ticket) {
        return Ok(*id);
    }

    // A new leader has no answers yet, but the metadata say who was alive.
    let is_alive = |id: BrokerId| {
        controllers.iter().any(|one| one.member.node_id == id && one.is_alive)
            || image.broker(id).is_some_and(|broker| !broker.fenced)
    };
    let at_address = controllers.iter().filter(|one| Some(&one.address) == join.address.as_ref());
    let former = at_address.map(|one| one.member.node_id).filter(|id| image.node_mark(*id).is_none()).max();
    match (join.node_id, former) {
        (Some(id), _) if is_alive(id) => Err(JoinAnswer::Wait(format!(
            "node {id} is alive. Remove node.id from this node's configuration, and the cluster chooses one"
        ))),
        (None, Some(id)) if is_alive(id) => Err(JoinAnswer::Wait(format!(
            "node {id} is alive and has the same address. Give this node its own in advertised.listeners"
        ))),
        (Some(id), _) | (None, Some(id)) => Ok(id),
        (None, None) if !image.can_balance() => {
            let advice = versions::advice(image).unwrap_or_else(|| "Upgrade all nodes first".to_owned());
            Err(JoinAnswer::OldFormat(format!("the cluster gives out no ids before its upgrade is complete. {advice}")))
        }
        (None, None) => highest_id(image, controllers)
            .checked_add(if forgotten_replicas::is_restoring(image) { FORGOTTEN_IDS } else { 1 })
            .ok_or_else(|| JoinAnswer::Wait("the highest id is in use. Set node.id".to_owned())),
    }
}

fn highest_id(image: &MetadataImage, controllers: &[Controller]) -> BrokerId {
    // Partitions may still name a broker that was unregistered.
    let partitions = image.topics().flat_map(|topic| topic.partitions.iter());
    partitions
        .flat_map(|partition| partition.replicas.iter().copied())
        .chain(image.brokers().map(|broker| broker.id))
        .chain(image.node_marks().map(|(id, _)| id))
        .chain(image.member_notes().tickets.keys().copied())
        .chain(controllers.iter().map(|one| one.member.node_id))
        .max()
        .unwrap_or(0)
}
