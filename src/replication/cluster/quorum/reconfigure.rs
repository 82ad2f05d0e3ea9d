//! Adds and removes voters on request (KIP-853). Controllers without a vote follow the quorum as learners: see [`super::members`].

use kafka_protocol::error::ResponseError::{self, *};
use openraft::{BasicNode, ChangeMembers};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::members::{ALIVE, Members};
use super::raft::{MemberId, RaftMetrics, WatchReceiver};
use crate::cluster::metadata::members::{MemberChange, VoteChoice};
use crate::cluster::{ApiError, Cluster, Decision, Part};
use crate::types::BrokerId;
use crate::types::id::uuid_text;

/// How long the others may take to elect another leader.
const RESIGNATION: Duration = Duration::from_secs(10);

/// A voter in the words of Kafka's messages.
fn key(member: &MemberId) -> String {
    format!("ReplicaKey(id={}, directoryId={})", member.node_id, uuid_text(member.directory_id))
}

fn keys<'a>(members: impl IntoIterator<Item = &'a MemberId>) -> String {
    members.into_iter().map(key).collect::<Vec<_>>().join(", ")
}

fn refuse(error: ResponseError, message: String) -> Result<(), ApiError> {
    Err(ApiError::new(error, message))
}

impl Members {
    /// A change that has no majority never ends.
    async fn turn(&self) -> Result<MutexGuard<'_, ()>, ApiError> {
        let busy = |_| ApiError::new(RequestTimedOut, "Another change of the voters is in progress".to_owned());
        timeout(ALIVE, self.changing.lock()).await.map_err(busy)
    }

    async fn add_voter(&self, wanted: MemberId, cluster: &Cluster) -> Result<(), ApiError> {
        let _only_change = self.turn().await?;
        let (voters, members) = self.membership();
        if voters.iter().any(|voter| voter.node_id == wanted.node_id) {
            let message =
                format!("The voter id for {} is already part of the set of voters [{}].", key(&wanted), keys(&voters));
            return refuse(DuplicateVoter, message);
        }
        if !members.contains(&wanted) {
            return refuse(RequestTimedOut, format!("New voter {} is not ready to receive requests", key(&wanted)));
        }
        if !self.has_log(&wanted) {
            let message = format!("Aborted add voter operation for {} since it is lagging behind", key(&wanted));
            return refuse(RequestTimedOut, message);
        }
        if cluster.image().node_mark(wanted.node_id).is_some() {
            let id = wanted.node_id;
            return refuse(
                InvalidRequest,
                format!("Node {id} is being removed. To keep it: ottla nodes remove {id} --cancel"),
            );
        }

        cluster.note_choice(wanted.node_id, VoteChoice::Given).await?;
        self.change(ChangeMembers::AddVoterIds([wanted].into())).await
    }

    async fn remove_voter(&self, unwanted: MemberId, cluster: &Cluster) -> Result<(), ApiError> {
        let _only_change = self.turn().await?;
        let (voters, _) = self.membership();
        if !voters.contains(&unwanted) || voters.len() == 1 {
            let message = format!("Cannot remove voter {} from the set of voters [{}]", key(&unwanted), keys(&voters));
            return refuse(VoterNotFound, message);
        }

        cluster.note_choice(unwanted.node_id, VoteChoice::Withheld).await?;
        self.change(ChangeMembers::RemoveVoters([unwanted].into())).await?;
        if unwanted == self.member {
            self.resign().await;
        }
        Ok(())
    }

    /// Forgets a controller that has no vote. One that is alive would register again at once, so it stays.
    async fn forget(&self, id: BrokerId) -> Result<(), ApiError> {
        if id == self.member.node_id {
            return refuse(InvalidRequest, "Controller cannot unregister itself while it is active.".to_owned());
        }
        let (voters, members) = self.membership();
        if let Some(voter) = voters.iter().find(|voter| voter.node_id == id) {
            let directory = uuid_text(voter.directory_id);
            let message = format!(
                "Controller {id} has a vote in the metadata quorum. Take it away first: kafka-metadata-quorum remove-controller --controller-id {id} --controller-directory-id {directory}"
            );
            return refuse(InvalidRequest, message);
        }
        let unwanted: BTreeSet<MemberId> = members.into_iter().filter(|member| member.node_id == id).collect();
        if unwanted.is_empty() {
            return refuse(ControllerIdNotRegistered, format!("Controller ID {id} is not currently registered."));
        }
        // It may have stopped a moment ago, or this leader may be too new to have heard from it.
        sleep(ALIVE).await;
        if unwanted.iter().any(|member| self.contacts.answered_within(*member, ALIVE)) {
            return Ok(());
        }
        self.change(ChangeMembers::RemoveNodes(unwanted)).await
    }

    /// Raft lets a leader go on without a vote. So this one falls silent until the others have elected another.
    pub(crate) async fn resign(&self) {
        let (raft, member) = (self.raft.clone(), self.member);
        // In a task of its own: the heartbeats must come back even if the caller's client leaves.
        let resigned = tokio::spawn(async move {
            raft.runtime_config().heartbeat(false);
            let is_replaced = |now: &RaftMetrics| now.current_leader != Some(member);
            if let Err(error) = raft.wait(Some(RESIGNATION)).metrics(is_replaced, "another leader").await {
                tracing::warn!(%error, "the voters have not elected another leader yet");
            }
            raft.runtime_config().heartbeat(true);
        });
        let _ = resigned.await;
    }

    /// Raft changes several voters in two steps. If the leader fails between them, both the old and the new majority are needed.
    pub(crate) fn unfinished_change(&self) -> Option<BTreeSet<MemberId>> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().get_joint_config().get(1).cloned()
    }

    pub(crate) async fn replace_voters(&self, next: BTreeSet<MemberId>) -> Result<(), ApiError> {
        let ids: Vec<BrokerId> = next.iter().map(|member| member.node_id).collect();
        let keeps_vote = next.contains(&self.member);
        self.change(ChangeMembers::ReplaceAllVoters(next)).await?;
        tracing::info!(voters = ?ids, "the metadata quorum has new voters");

        if !keeps_vote {
            self.resign().await;
        }
        Ok(())
    }

    pub(crate) async fn change(&self, change: ChangeMembers<MemberId, BasicNode>) -> Result<(), ApiError> {
        // Whoever loses its vote goes on as a learner.
        match self.raft.change_membership(change, true).await {
            Ok(_) => Ok(()),
            Err(error) => refuse(RequestTimedOut, format!("The voters have not changed: {error}")),
        }
    }
}

impl Cluster {
    /// Keeps `controller/voters.rs` from undoing a request. A vote that is given back is automatic again.
    async fn note_choice(&self, id: BrokerId, asked: VoteChoice) -> Result<(), ApiError> {
        let image = self.image();
        let before = image.member_notes().votes.get(&id).copied();
        let is_given_back = before == Some(VoteChoice::Withheld) && asked == VoteChoice::Given;
        let choice = (image.is_balancing() && !is_given_back).then_some(asked);

        if choice != before {
            let records = vec![MemberChange::Vote { id, choice }.into()];
            self.propose(move |_| Decision { records, reply: () }).await?;
        }
        Ok(())
    }

    /// Gives a controller a vote. It must follow the quorum already. Only the quorum's leader can do it.
    ///
    /// # Errors
    /// With Kafka's codes and messages.
    pub async fn add_voter(&self, node_id: BrokerId, directory_id: Uuid) -> Result<(), ApiError> {
        match self.part() {
            Part::Voter(voter) => voter.members().add_voter(MemberId::new(node_id, directory_id), self).await,
            Part::Observer(_) => Err(ApiError::bare(NotController)),
        }
    }

    /// Takes a controller's vote away. Only the quorum's leader can do it, also to itself.
    ///
    /// # Errors
    /// With Kafka's codes and messages.
    pub async fn remove_voter(&self, node_id: BrokerId, directory_id: Uuid) -> Result<(), ApiError> {
        match self.part() {
            Part::Voter(voter) => voter.members().remove_voter(MemberId::new(node_id, directory_id), self).await,
            Part::Observer(_) => Err(ApiError::bare(NotController)),
        }
    }

    /// Forgets a controller without a vote, to which the quorum's leader would go on sending the log. Only the quorum's leader can do it.
    ///
    /// # Errors
    /// With Kafka's codes and messages. Also when the controller has a vote.
    pub async fn unregister_controller(&self, node_id: BrokerId) -> Result<(), ApiError> {
        match self.part() {
            Part::Voter(voter) => voter.members().forget(node_id).await,
            Part::Observer(_) => Err(ApiError::bare(NotController)),
        }
    }
}
