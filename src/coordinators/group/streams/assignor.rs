//! Distributes the tasks of an application over its members. Kafka calls this assignor `sticky`: tasks stay where they
//! are, or go where a copy of their state is, as long as no member gets more than its share.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};
use std::sync::Arc;

use super::tasks::{HeldTasks, TaskId, Tasks};

pub const STICKY: &str = "sticky";

pub struct MemberSpec {
    pub process_id: Arc<str>,
    pub held: HeldTasks,
    /// How much of each task's state the member has.
    pub offsets: BTreeMap<TaskId, i64>,
}

pub struct SubtopologySpec {
    pub id: Arc<str>,
    pub tasks: i32,
    pub is_stateful: bool,
}

/// Returns the tasks of each member. `standby_count`: copies of each task with a state.
pub fn assign(members: &[MemberSpec], subtopologies: &[SubtopologySpec], standby_count: usize) -> Vec<Tasks> {
    let mut division = Division::new(members, subtopologies, standby_count);
    if members.is_empty() {
        return division.assigned;
    }
    division.assign_active(tasks(subtopologies.iter()));
    division.assign_standby(tasks(subtopologies.iter().filter(|subtopology| subtopology.is_stateful)), standby_count);
    division.assigned
}

fn tasks<'a>(subtopologies: impl Iterator<Item = &'a SubtopologySpec>) -> Vec<TaskId> {
    let of_one = |subtopology: &'a SubtopologySpec| {
        (0..subtopology.tasks).map(|partition| TaskId { subtopology: subtopology.id.clone(), partition })
    };
    subtopologies.flat_map(of_one).collect()
}

/// How many tasks each member may have. A full member leaves the calculation, so the others may get one more.
struct Quota {
    tasks: usize,
    members: usize,
    each: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members, each: if members == 0 { 0 } else { tasks.div_ceil(members) } }
    }

    fn note(&mut self, count: usize) {
        if count == self.each {
            *self = Self::new(self.tasks.saturating_sub(count), self.members.saturating_sub(1));
        }
    }
}

/// Members with the same process id. Two members of one process never have the same task.
#[derive(Default)]
struct Process {
    members: Vec<usize>,
    tasks: HashSet<TaskId>,
}

impl Process {
    /// Tasks per member, in units that can be compared.
    fn load(&self) -> u64 {
        const PRECISION: u64 = 1 << 20;
        self.tasks.len() as u64 * PRECISION / self.members.len().max(1) as u64
    }
}

struct Division {
    assigned: Vec<Tasks>,
    /// The number of tasks of each member.
    counts: Vec<usize>,
    /// The process of each member.
    process_of: Vec<usize>,
    processes: Vec<Process>,
    active_quota: Quota,
    quota: Quota,
    previous_active: HashMap<TaskId, usize>,
    /// Members with a copy of the task's state, the best one first.
    previous_copies: HashMap<TaskId, Vec<usize>>,
}

impl Division {
    fn new(members: &[MemberSpec], subtopologies: &[SubtopologySpec], standby_count: usize) -> Self {
        let mut processes: Vec<Process> = Vec::new();
        let mut places: HashMap<&Arc<str>, usize> = HashMap::new();
        let mut process_of = Vec::with_capacity(members.len());
        let mut previous_active = HashMap::new();
        let mut copies: HashMap<TaskId, BTreeSet<(bool, Reverse<i64>, usize)>> = HashMap::new();
        for (index, member) in members.iter().enumerate() {
            let place = *places.entry(&member.process_id).or_insert(processes.len());
            if place == processes.len() {
                processes.push(Process::default());
            }
            processes.get_mut(place).into_iter().for_each(|process| process.members.push(index));
            process_of.push(place);
            previous_active.extend(member.held.active.keys().map(|task| (task.clone(), index)));
            // Standby tasks come first, then other members that still have some state.
            let standby = member.held.standby.iter();
            let others = member.offsets.keys().filter(|task| !member.held.standby.contains(task));
            for (is_other, task) in standby.map(|task| (false, task)).chain(others.map(|task| (true, task))) {
                let offset = member.offsets.get(task).copied().unwrap_or(0);
                copies.entry(task.clone()).or_default().insert((is_other, Reverse(offset), index));
            }
        }
        let count = |subtopology: &SubtopologySpec| usize::try_from(subtopology.tasks).unwrap_or(0);
        let active: usize = subtopologies.iter().map(count).sum();
        let stateful: usize = subtopologies.iter().filter(|subtopology| subtopology.is_stateful).map(count).sum();
        Self {
            assigned: vec![Tasks::default(); members.len()],
            counts: vec![0; members.len()],
            process_of,
            processes,
            active_quota: Quota::new(active, members.len()),
            quota: Quota::new(active + stateful * standby_count, members.len()),
            previous_active,
            previous_copies: copies
                .into_iter()
                .map(|(task, ranked)| (task, ranked.into_iter().map(|(.., member)| member).collect()))
                .collect(),
        }
    }

    fn process(&self, member: usize) -> Option<&Process> {
        self.processes.get(*self.process_of.get(member)?)
    }

    fn count(&self, member: usize) -> usize {
        self.counts.get(member).copied().unwrap_or(usize::MAX)
    }

    fn give(&mut self, member: usize, task: TaskId, is_active: bool) {
        let Some(process) = self.process_of.get(member).and_then(|place| self.processes.get_mut(*place)) else {
            return;
        };
        process.tasks.insert(task.clone());
        if let (Some(tasks), Some(count)) = (self.assigned.get_mut(member), self.counts.get_mut(member)) {
            if is_active {
                tasks.active.insert(task)
            } else {
                tasks.standby.insert(task)
            };
            *count += 1;
            if is_active {
                self.active_quota.note(*count);
            }
            self.quota.note(*count);
        }
    }

    fn assign_active(&mut self, mut tasks: Vec<TaskId>) {
        // In this order, every member keeps tasks of all subtopologies.
        tasks.sort_by(|a, b| (a.partition, &a.subtopology).cmp(&(b.partition, &b.subtopology)));
        let keep = |division: &mut Self, task: TaskId, member: Option<usize>| match member {
            Some(member) if division.count(member) < division.active_quota.each => {
                division.give(member, task, true);
                None
            }
            _ => Some(task),
        };
        let mut left = Vec::new();
        for task in tasks {
            let member = self.previous_active.get(&task).copied();
            left.extend(keep(self, task, member));
        }
        let mut new = Vec::new();
        for task in left {
            let member = self.least_loaded_copy(&task, false);
            new.extend(keep(self, task, member));
        }
        new.sort();
        let mut by_load = self.by_load();
        for task in new {
            self.give_to_least_loaded(&mut by_load, task, true);
        }
    }

    fn assign_standby(&mut self, mut tasks: Vec<TaskId>, standby_count: usize) {
        tasks.sort_by(|a, b| (b.partition, &b.subtopology).cmp(&(a.partition, &a.subtopology)));
        let mut left = Vec::new();
        for task in tasks {
            for given in 0..standby_count {
                let before = self.previous_active.get(&task).copied();
                let before = before.filter(|member| self.process(*member).is_some_and(|p| !p.tasks.contains(&task)));
                let has_room = |member: &usize| self.count(*member) < self.quota.each;
                let member = before.filter(has_room).or_else(|| self.least_loaded_copy(&task, true).filter(has_room));
                match member {
                    Some(member) => self.give(member, task.clone(), false),
                    None => {
                        left.push((task, standby_count - given));
                        break;
                    }
                }
            }
        }
        left.sort_by(|a, b| b.cmp(a));
        let mut by_load = self.by_load();
        for (task, count) in left {
            for _ in 0..count {
                if !self.give_to_least_loaded(&mut by_load, task.clone(), false) {
                    tracing::debug!(subtopology = %task.subtopology, partition = task.partition, "there are not enough processes for all standby tasks");
                    break;
                }
            }
        }
    }

    /// A member that has a copy of the task's state.
    fn least_loaded_copy(&self, task: &TaskId, must_be_new: bool) -> Option<usize> {
        let mut best: Option<(u64, usize, usize)> = None;
        for member in self.previous_copies.get(task)? {
            let Some(process) = self.process(*member).filter(|p| !must_be_new || !p.tasks.contains(task)) else {
                continue;
            };
            let (load, count) = (process.load(), self.count(*member));
            if best.is_none_or(|(least, fewest, _)| load < least && count < fewest) {
                best = Some((load, count, *member));
            }
        }
        best.map(|(.., member)| member)
    }

    fn by_load(&self) -> BinaryHeap<Reverse<(u64, usize)>> {
        self.processes.iter().enumerate().map(|(place, process)| Reverse((process.load(), place))).collect()
    }

    /// Returns false if all processes have the task.
    fn give_to_least_loaded(
        &mut self,
        by_load: &mut BinaryHeap<Reverse<(u64, usize)>>,
        task: TaskId,
        is_active: bool,
    ) -> bool {
        let mut passed_over = Vec::new();
        let mut given = false;
        while let Some(Reverse((load, place))) = by_load.pop() {
            let Some(process) = self.processes.get(place) else { continue };
            if process.tasks.contains(&task) {
                passed_over.push(Reverse((load, place)));
                continue;
            }
            if let Some(member) = process.members.iter().copied().min_by_key(|member| self.count(*member)) {
                self.give(member, task, is_active);
                given = true;
            }
            let load = self.processes.get(place).map_or(load, Process::load);
            by_load.push(Reverse((load, place)));
            break;
        }
        by_load.extend(passed_over);
        given
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(process_id: &str) -> MemberSpec {
        MemberSpec { process_id: process_id.into(), held: HeldTasks::default(), offsets: BTreeMap::new() }
    }

    fn subtopologies() -> [SubtopologySpec; 2] {
        [("0", 4, true), ("1", 2, false)].map(|(id, tasks, is_stateful)| SubtopologySpec {
            id: id.into(),
            tasks,
            is_stateful,
        })
    }

    /// The members as they are after they have reached their target.
    fn settled(processes: &[&str], assigned: Vec<Tasks>) -> Vec<MemberSpec> {
        let held = |tasks: Tasks| HeldTasks {
            active: tasks.active.into_iter().map(|task| (task, 1)).collect(),
            standby: tasks.standby,
            warmup: tasks.warmup,
        };
        processes.iter().zip(assigned).map(|(id, tasks)| MemberSpec { held: held(tasks), ..member(id) }).collect()
    }

    #[test]
    fn each_task_has_one_active_member_and_copies_on_other_processes() {
        let processes = ["p", "p", "q"];
        let assigned = assign(&processes.map(member), &subtopologies(), 1);
        let active: Vec<usize> = assigned.iter().map(|tasks| tasks.active.len()).collect();
        assert_eq!(active.iter().sum::<usize>(), 6);
        assert_eq!(active, [2, 2, 2]);
        let all: BTreeSet<&TaskId> = assigned.iter().flat_map(|tasks| &tasks.active).collect();
        assert_eq!(all.len(), 6);
        let of_p: Vec<&TaskId> = assigned[..2].iter().flat_map(Tasks::all).collect();
        assert_eq!(of_p.iter().collect::<BTreeSet<_>>().len(), of_p.len(), "a process has no task twice");
        // Only tasks with a state have copies.
        assert_eq!(assigned.iter().map(|tasks| tasks.standby.len()).sum::<usize>(), 4);
        assert!(assigned.iter().flat_map(|tasks| &tasks.standby).all(|task| &*task.subtopology == "0"));
        // Another copy does not fit anywhere.
        let more = assign(&processes.map(member), &subtopologies(), 2);
        assert_eq!(more.iter().map(|tasks| tasks.standby.len()).sum::<usize>(), 4);
    }

    #[test]
    fn tasks_stay_and_go_where_their_state_is() {
        let processes = ["a", "b"];
        let first = assign(&processes.map(member), &subtopologies(), 1);
        assert_eq!(assign(&settled(&processes, first.clone()), &subtopologies(), 1), first);
        // A third member takes over its share, and nothing else moves.
        let mut members = settled(&processes, first.clone());
        members.push(member("c"));
        let second = assign(&members, &subtopologies(), 0);
        assert_eq!(second.iter().map(|tasks| tasks.active.len()).collect::<Vec<_>>(), [2, 2, 2]);
        assert!(second[0].active.is_subset(&first[0].active) && second[1].active.is_subset(&first[1].active));
        // Without b, its tasks with a state go to the member with copies.
        let mut members = settled(&processes, first.clone());
        members[1] = member("new");
        let third = assign(&members, &subtopologies(), 0);
        assert_eq!(third[0].active.len(), 3);
        assert_eq!(assign(&[], &subtopologies(), 1), []);
    }

    #[test]
    fn a_member_that_still_has_the_state_gets_the_task_back() {
        let task = TaskId { subtopology: "0".into(), partition: 3 };
        let mut members = ["a", "b", "c"].map(member);
        members[1].offsets.insert(task.clone(), 5);
        members[2].offsets.insert(task.clone(), 9);
        assert!(assign(&members, &subtopologies(), 0)[2].active.contains(&task));
    }
}
