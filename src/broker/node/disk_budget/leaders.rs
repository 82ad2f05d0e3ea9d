//! Asks the leaders of partitions to make room on this broker's disk. A slow leader delays nothing else.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::task::{AbortHandle, JoinSet};

use super::Host;
use crate::api::nodes::calls::make_room::MakeRoom;
use crate::replica::Partition;
use crate::replica::space::DeletionRequest;
use crate::types::BrokerId;

pub struct Leaders {
    broker: Arc<Host>,
    unsent: BTreeMap<BrokerId, MakeRoom>,
    tasks: JoinSet<()>,
    latest: HashMap<BrokerId, AbortHandle>,
}

impl Leaders {
    pub fn new(broker: &Arc<Host>) -> Self {
        Self { broker: Arc::clone(broker), unsent: BTreeMap::new(), tasks: JoinSet::new(), latest: HashMap::new() }
    }

    pub fn ask_to_upload(&mut self, partition: &Partition) {
        match partition.leadership().leader {
            leader if leader == self.broker.id => self.broker.replicas.archiving().upload_early(partition.id()),
            leader => self.unsent.entry(leader).or_default().uploads.push(partition.id()),
        }
    }

    pub fn ask_to_delete(&mut self, partition: &Partition, offset: i64) {
        let leadership = partition.leadership();
        let leader_epoch = leadership.leader_epoch;
        let request = DeletionRequest { follower: self.broker.id, id: partition.id(), leader_epoch, offset };
        self.unsent.entry(leadership.leader).or_default().deletions.push(request);
    }

    /// Drops what is for a leader that has not answered the last request. The next round asks again.
    pub fn send(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.latest.retain(|_, task| !task.is_finished());

        for (leader, wanted) in std::mem::take(&mut self.unsent) {
            if self.latest.contains_key(&leader) {
                continue;
            }

            let task = self.tasks.spawn((self.broker.ask_leader)(leader, wanted));
            self.latest.insert(leader, task);
        }
    }
}
