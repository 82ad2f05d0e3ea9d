//! A member's next step towards its target. It first gives up tasks, and gets a new one only when it is free.

use kafka_protocol::ResponseError;

use super::tasks::{ActiveTasks, HeldTasks, Holders, Role, TaskId, TaskSet, Tasks};
use super::{StreamsCurrent, StreamsMember, TaskState};
use crate::group::consumer::GroupError;

/// What a step depends on besides the member.
pub struct Step<'a> {
    pub target_epoch: i32,
    pub target: &'a Tasks,
    /// The tasks that the member says it has.
    pub owned: Option<&'a Tasks>,
    pub holders: &'a Holders,
}

/// The difference between the tasks of a role and their target.
#[derive(Default)]
struct Difference {
    kept: TaskSet,
    revoked: TaskSet,
    granted: TaskSet,
    /// Some tasks of the target are not free yet.
    waits: bool,
}

impl Difference {
    fn new<'a>(
        current: impl Iterator<Item = &'a TaskId>,
        target: &TaskSet,
        is_taken: impl Fn(&TaskId) -> bool,
    ) -> Self {
        let (kept, revoked): (TaskSet, TaskSet) = current.cloned().partition(|task| target.contains(task));
        let (taken, granted): (TaskSet, TaskSet) = target.difference(&kept).cloned().partition(is_taken);
        Self { kept, revoked, granted, waits: !taken.is_empty() }
    }

    /// The member has these tasks in another role. It gets them at once.
    fn take_over<'a>(&mut self, from: impl Iterator<Item = &'a TaskId>) -> TaskSet {
        let taken: TaskSet = from.filter(|task| self.granted.contains(task)).cloned().collect();
        self.granted.retain(|task| !taken.contains(task));
        self.kept.extend(taken.iter().cloned());
        taken
    }
}

impl StreamsMember {
    /// Returns `None` if nothing changes.
    ///
    /// # Errors
    /// `FencedMemberEpoch` after a downgrade from a later Kafka version.
    pub fn next_step(&self, step: &Step<'_>) -> Result<Option<StreamsCurrent>, GroupError> {
        let current = &self.current;
        let epoch = match current.state {
            TaskState::Stable if current.epoch == step.target_epoch => return Ok(None),
            TaskState::UnrevokedTasks if step.still_has(&current.revoking) => return Ok(None),
            TaskState::UnrevokedTasks => current.epoch.saturating_add(1),
            TaskState::Stable | TaskState::UnreleasedTasks => current.epoch,
            TaskState::Unknown if step.owned.is_none_or(|owned| !owned.is_empty()) => {
                let message =
                    "The streams group member is in a unknown state. The member must abandon all its tasks and rejoin.";
                return Err(GroupError::new(ResponseError::FencedMemberEpoch, message));
            }
            TaskState::Unknown => step.target_epoch,
        };
        let next = self.step_from(epoch, step);
        Ok(Some(next).filter(|next| next != current))
    }

    fn step_from(&self, epoch: i32, step: &Step<'_>) -> StreamsCurrent {
        let held = &self.current.assigned;
        let (mut active, mut standby, mut warmup) = self.differences(step);
        standby.take_over(held.active.keys());
        for task in warmup.take_over(held.standby.iter()) {
            standby.revoked.remove(&task);
        }
        for task in standby.take_over(held.warmup.iter()) {
            warmup.revoked.remove(&task);
        }
        // A copy that becomes active is not given up. It stays until the active task is free.
        standby.revoked.retain(|task| !step.target.active.contains(task));
        warmup.revoked.retain(|task| !step.target.active.contains(task));
        let since = |task: TaskId| {
            let epoch = held.active.get(&task).copied().unwrap_or(step.target_epoch);
            (task, epoch)
        };
        let with_epochs = |tasks: TaskSet| -> ActiveTasks { tasks.into_iter().map(since).collect() };
        let revoking =
            HeldTasks { active: with_epochs(active.revoked), standby: standby.revoked, warmup: warmup.revoked };
        let must_revoke = !revoking.is_empty() && step.still_has(&revoking);
        for (copies, held) in [(&mut standby.kept, &held.standby), (&mut warmup.kept, &held.warmup)] {
            let waits =
                |task: &&TaskId| step.target.active.contains(*task) && (must_revoke || !active.granted.contains(*task));
            copies.extend(held.iter().filter(waits).cloned());
        }
        let previous_epoch = self.current.epoch;
        if must_revoke {
            let assigned = HeldTasks { active: with_epochs(active.kept), standby: standby.kept, warmup: warmup.kept };
            return StreamsCurrent { epoch, previous_epoch, state: TaskState::UnrevokedTasks, assigned, revoking };
        }
        let waits = active.waits || standby.waits || warmup.waits;
        active.kept.append(&mut active.granted);
        standby.kept.append(&mut standby.granted);
        warmup.kept.append(&mut warmup.granted);
        StreamsCurrent {
            epoch: step.target_epoch,
            previous_epoch,
            state: if waits { TaskState::UnreleasedTasks } else { TaskState::Stable },
            assigned: HeldTasks { active: with_epochs(active.kept), standby: standby.kept, warmup: warmup.kept },
            revoking: HeldTasks::default(),
        }
    }

    /// An active task is free when nobody has it. A copy is free when no member of the same process has the task.
    fn differences(&self, step: &Step<'_>) -> (Difference, Difference, Difference) {
        let (held, holders, process_id) = (&self.current.assigned, step.holders, &*self.data.process_id);
        let another_has = |role: Role, task: &TaskId| {
            let is_own = match role {
                Role::Active => held.active.contains_key(task),
                Role::Standby => held.standby.contains(task),
                Role::WarmUp => held.warmup.contains(task),
            };
            !is_own && holders.has(role, task, process_id)
        };
        let active = Difference::new(held.active.keys(), &step.target.active, |task| {
            !holders.of(Role::Active, task).is_empty()
                || another_has(Role::Standby, task)
                || another_has(Role::WarmUp, task)
        });
        let standby = Difference::new(held.standby.iter(), &step.target.standby, |task| {
            another_has(Role::Active, task)
                || holders.has(Role::Standby, task, process_id)
                || another_has(Role::WarmUp, task)
        });
        let warmup = Difference::new(held.warmup.iter(), &step.target.warmup, |task| {
            holders.has(Role::Active, task, process_id)
                || another_has(Role::Standby, task)
                || holders.has(Role::WarmUp, task, process_id)
        });
        (active, standby, warmup)
    }
}

impl Step<'_> {
    /// Whether the member may still work on one of these tasks.
    fn still_has(&self, tasks: &HeldTasks) -> bool {
        self.owned.is_none_or(|owned| owned.has_any_of(tasks))
    }
}
