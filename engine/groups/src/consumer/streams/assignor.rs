//! The sticky assignor. Members get equally many active tasks, and no process gets a task twice.
//!
//! Within that, a task stays with its member, or else goes to a process that has its state. A task whose
//! member has left goes to a process with its standby even beyond that, because a restore would take long.
//! It runs in one step, so threads, processes and tasks are indexes, and only changed targets are built.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::consumer::streams::topology::{Role, Task};
use crate::consumer::topics::Partitions;

/// A member with its former target.
pub(super) struct Thread<'a> {
    /// Processes are numbered from 0, without gaps.
    pub process: usize,
    pub former: &'a Partitions,
}

/// For each task, the threads that have it. Most tasks have at most one standby.
type Holders = Vec<SmallVec<(usize, Role), 2>>;

struct TaskPlan<'a> {
    threads: &'a [Thread<'a>],
    holders: Holders,
    /// The number of tasks of each thread.
    loads: Vec<usize>,
    /// Every thread may have `quota` tasks, and `extras` more threads one beyond that.
    quota: usize,
    extras: usize,
}

impl TaskPlan<'_> {
    fn give(&mut self, thread: usize, task: usize, role: Role) {
        let is_extra = self.loads[thread] >= self.quota;
        self.extras = self.extras.saturating_sub(usize::from(is_extra));
        self.loads[thread] += 1;
        self.holders[task].push((thread, role));
    }

    fn is_new_to(&self, thread: usize, task: usize) -> bool {
        let mut holders = self.holders[task].iter();
        holders.all(|(it, _)| self.threads[*it].process != self.threads[thread].process)
    }

    /// Gives each task to the emptiest thread that may have it. If an emptier one may not, that takes over
    /// the thread's previous task.
    fn spread(&mut self, open: Vec<usize>, role: Role) {
        let mut by_load = BTreeSet::from_iter(self.loads.iter().copied().zip(0..));
        let mut previous = BTreeMap::new();
        for task in open {
            let found = by_load.iter().find(|(_, at)| self.is_new_to(*at, task));
            let &(load, thread) = found.expect("there are fewer replicas than processes");

            let mut grown = thread;
            if let Some(passed) = previous.insert(thread, task)
                && let Some(&(least, other)) = by_load.first()
                && least < load
                && self.is_new_to(other, passed)
            {
                self.holders[passed].retain(|(it, _)| *it != thread);
                self.loads[thread] -= 1;
                self.give(other, passed, role);
                grown = other;
            }
            self.give(thread, task, role);

            by_load.remove(&(self.loads[grown] - 1, grown));
            by_load.insert((self.loads[grown], grown));
        }
    }

    /// Places the tasks that one of their candidates has room for, and leaves the others in `open`.
    fn prefer<I: Iterator<Item = usize>>(
        &mut self,
        open: &mut Vec<usize>,
        role: Role,
        candidates: impl Fn(usize) -> I,
    ) {
        open.retain(|&task| {
            let limit = self.quota + self.extras.min(1);
            let found =
                candidates(task).find(|it| self.loads[*it] < limit && self.is_new_to(*it, task));
            found.map(|thread| self.give(thread, task, role)).is_none()
        });
    }

    /// Gives tasks to the emptiest of their candidates, whatever its load, and leaves the others in `open`.
    fn insist<I: Iterator<Item = usize>>(
        &mut self,
        open: &mut Vec<usize>,
        candidates: impl Fn(usize) -> I,
    ) {
        open.retain(|&task| {
            let found = candidates(task).min_by_key(|it| self.loads[*it]);
            found
                .map(|thread| self.give(thread, task, Role::Active))
                .is_none()
        });
    }

    fn changed_targets(
        &self,
        tasks: &[(Task, usize)],
        former: &Holders,
    ) -> Vec<Option<Partitions>> {
        let sizes = self.threads.iter().zip(&self.loads);
        let mut targets = Vec::from_iter(
            sizes.map(|(thread, load)| (thread.former.len() != *load).then(Partitions::new)),
        );
        for (holders, former) in self.holders.iter().zip(former) {
            for (thread, _) in holders.iter().filter(|it| !former.contains(it)) {
                targets[*thread] = Some(Partitions::new());
            }
        }

        for (holders, (task, _)) in self.holders.iter().zip(tasks) {
            for &(thread, role) in holders {
                if let Some(target) = &mut targets[thread] {
                    target.insert(task.with(role));
                }
            }
        }
        targets
    }
}

/// The target of each thread, if it changes. `tasks` are sorted, each with its number of standbys.
pub(super) fn assign(threads: &[Thread<'_>], tasks: &[(Task, usize)]) -> Vec<Option<Partitions>> {
    let Some(last_process) = threads.iter().map(|it| it.process).max() else {
        return Vec::new();
    };

    let mut former: Holders = vec![SmallVec::new(); tasks.len()];
    let mut processes = vec![Vec::new(); last_process + 1];
    for (at, thread) in threads.iter().enumerate() {
        processes[thread.process].push(at);
        for (role, task) in thread.former.iter().copied().map(Task::of) {
            if let Ok(index) = tasks.binary_search_by_key(&task, |(it, _)| *it) {
                former[index].push((at, role));
            }
        }
    }
    let had = |task: usize, role: Role| {
        let holders = former[task].iter().filter(move |(_, it)| *it == role);
        holders.map(|(thread, _)| *thread)
    };
    let knew = |task| had(task, Role::Standby).chain(had(task, Role::Active));
    let has_state = |task| {
        knew(task)
            .flat_map(|it| &processes[threads[it].process])
            .copied()
    };

    let count = threads.len();
    let mut plan = TaskPlan {
        threads,
        holders: vec![SmallVec::new(); tasks.len()],
        loads: vec![0; count],
        quota: 0,
        extras: 0,
    };
    let standbys = tasks
        .iter()
        .enumerate()
        .flat_map(|(task, (_, wanted))| std::iter::repeat_n(task, last_process.min(*wanted)));
    let mut total = 0;
    for (role, mut open) in [
        (Role::Active, Vec::from_iter(0..tasks.len())),
        (Role::Standby, standbys.collect()),
    ] {
        total += open.len();
        plan.quota = total / count;
        let beyond = plan.loads.iter().filter(|it| **it > plan.quota).count();
        plan.extras = (total % count).saturating_sub(beyond);
        plan.prefer(&mut open, role, |task| had(task, role));
        plan.prefer(&mut open, role, knew);
        plan.prefer(&mut open, role, has_state);
        if role == Role::Active {
            let is_orphan = |task| had(task, Role::Active).next().is_none();
            plan.insist(&mut open, |task| {
                has_state(task).filter(move |_| is_orphan(task))
            });
        }
        // In this order each subtopology spreads over the threads.
        open.sort_by_key(|it| tasks[*it].0.subtopology);
        plan.spread(open, role);
    }
    plan.changed_targets(tasks, &former)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tasks_of_a_process_that_has_left_go_to_their_standbys() {
        let task = |partition| Task {
            partition,
            subtopology: 0,
        };
        let tasks = Vec::from_iter((0..6).map(|it| (task(it), 1)));
        let holding = |active: [i32; 2], standby: &[i32]| {
            let standby = standby.iter().map(|it| task(*it).with(Role::Standby));
            Partitions::from_iter(standby.chain(active.map(|it| task(it).with(Role::Active))))
        };
        let former = [holding([0, 1], &[4, 5]), holding([2, 3], &[0, 1])];
        let threads = [0, 1].map(|process| Thread {
            process,
            former: &former[process],
        });

        let targets = assign(&threads, &tasks);
        let first = targets[0].as_ref().unwrap();
        assert!(
            [0, 1, 4, 5]
                .iter()
                .all(|it| first.contains(&task(*it).with(Role::Active)))
        );
    }

    #[test]
    fn three_processes_get_one_standby_each() {
        let former = &Partitions::new();
        let threads = [0, 1, 2].map(|process| Thread { process, former });
        let tasks = (0..3).map(|partition| {
            (
                Task {
                    partition,
                    subtopology: 0,
                },
                1,
            )
        });
        let tasks = Vec::from_iter(tasks);
        let targets = Vec::from_iter(assign(&threads, &tasks).into_iter().flatten());
        assert!(targets.iter().map(Partitions::len).eq([2; 3]));

        let threads = [0, 1, 2].map(|process| Thread {
            process,
            former: &targets[process],
        });
        assert_eq!(assign(&threads, &tasks), [None, None, None], "they stay");
    }
}
