//! The tasks of a Kafka Streams application, and who has them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::protocol::streams::TaskIds;

/// One partition of a subtopology's input, and the work on it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TaskId {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

pub type TaskSet = BTreeSet<TaskId>;

/// Active tasks, each with the epoch since which the member has it.
pub type ActiveTasks = BTreeMap<TaskId, i32>;

/// Tasks by role. An active task processes records. The other two only copy its state: a standby task stays, and a
/// warm-up task prepares to become active.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    pub active: TaskSet,
    pub standby: TaskSet,
    pub warmup: TaskSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldTasks {
    pub active: ActiveTasks,
    pub standby: TaskSet,
    pub warmup: TaskSet,
}

impl Tasks {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    pub fn has_any_of(&self, held: &HeldTasks) -> bool {
        held.active.keys().any(|task| self.active.contains(task))
            || !self.standby.is_disjoint(&held.standby)
            || !self.warmup.is_disjoint(&held.warmup)
    }

    pub fn all(&self) -> impl Iterator<Item = &TaskId> {
        self.active.iter().chain(&self.standby).chain(&self.warmup)
    }
}

impl HeldTasks {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    pub fn count(&self) -> usize {
        self.active.len() + self.standby.len() + self.warmup.len()
    }

    pub fn contains_all(&self, tasks: &Tasks) -> bool {
        tasks.active.iter().all(|task| self.active.contains_key(task))
            && tasks.standby.is_subset(&self.standby)
            && tasks.warmup.is_subset(&self.warmup)
    }

    pub fn tasks(&self) -> Tasks {
        Tasks {
            active: self.active.keys().cloned().collect(),
            standby: self.standby.clone(),
            warmup: self.warmup.clone(),
        }
    }
}

/// Sorted by subtopology.
pub fn to_ids<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> Vec<TaskIds> {
    let mut ids: Vec<TaskIds> = Vec::new();
    for task in tasks {
        match ids.last_mut() {
            Some(last) if *last.subtopology_id == *task.subtopology => last.partitions.push(task.partition),
            _ => ids.push(TaskIds {
                subtopology_id: task.subtopology.as_ref().to_owned(),
                partitions: vec![task.partition],
            }),
        }
    }
    ids
}

pub fn from_ids(ids: &[TaskIds]) -> TaskSet {
    let of_subtopology = |ids: &TaskIds| {
        let subtopology: Arc<str> = ids.subtopology_id.as_str().into();
        let task = move |partition: &i32| TaskId { subtopology: subtopology.clone(), partition: *partition };
        ids.partitions.iter().map(task).collect::<Vec<_>>()
    };
    ids.iter().flat_map(of_subtopology).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Active,
    Standby,
    WarmUp,
}

/// The processes that have a task, also while they have to give it up. The members of one process share a folder for
/// their state, so only one of them may have a task.
#[derive(Clone, Debug, Default)]
pub struct Holders(HashMap<(Role, TaskId), Vec<Arc<str>>>);

impl Holders {
    pub fn of(&self, role: Role, task: &TaskId) -> &[Arc<str>] {
        self.0.get(&(role, task.clone())).map_or(&[], Vec::as_slice)
    }

    pub fn has(&self, role: Role, task: &TaskId, process_id: &str) -> bool {
        self.of(role, task).iter().any(|holder| **holder == *process_id)
    }

    pub fn count(&mut self, held: &HeldTasks, process_id: &Arc<str>, add: bool) {
        let active = held.active.keys().map(|task| (Role::Active, task));
        let standby = held.standby.iter().map(|task| (Role::Standby, task));
        let warmup = held.warmup.iter().map(|task| (Role::WarmUp, task));
        for (role, task) in active.chain(standby).chain(warmup) {
            let key = (role, task.clone());
            if add {
                self.0.entry(key).or_default().push(process_id.clone());
                continue;
            }
            let Some(holders) = self.0.get_mut(&key) else { continue };
            if let Some(place) = holders.iter().position(|holder| holder == process_id) {
                holders.swap_remove(place);
            }
            if holders.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    #[cfg(test)]
    pub fn sorted(&self) -> BTreeMap<String, Vec<Arc<str>>> {
        let sorted = |(key, holders): (&(Role, TaskId), &Vec<Arc<str>>)| {
            let mut holders = holders.clone();
            holders.sort();
            (format!("{key:?}"), holders)
        };
        self.0.iter().map(sorted).collect()
    }
}
