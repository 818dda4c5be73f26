//! The sticky assignor. Members get equally many active tasks, and no process gets a task twice.
//!
//! Within that, a task stays with its member, or else goes to a process that has its state.

use std::collections::{BTreeMap, BTreeSet};

use crate::consumer::streams::topology::{Role, Task};
use crate::consumer::topics::Partitions;

/// A member with its former target.
pub(super) struct Thread<'a> {
    pub process: &'a str,
    pub former: &'a Partitions,
}

struct TaskPlan<'a> {
    threads: &'a [Thread<'a>],
    targets: Vec<Partitions>,
    /// The number of tasks and the index of every thread.
    loads: BTreeSet<(usize, usize)>,
    /// The processes that have each task.
    hosts: BTreeMap<Task, Vec<&'a str>>,
    /// Every thread may have `quota` tasks, and `extras` more threads one beyond that.
    quota: usize,
    extras: usize,
}

impl TaskPlan<'_> {
    fn give(&mut self, thread: usize, task: Task, role: Role) {
        let load = self.targets[thread].len();
        self.extras = self.extras.saturating_sub(usize::from(load >= self.quota));
        self.loads.remove(&(load, thread));
        self.loads.insert((load + 1, thread));
        self.targets[thread].insert(task.with(role));
        self.hosts
            .entry(task)
            .or_default()
            .push(self.threads[thread].process);
    }

    fn is_new_to(&self, thread: usize, task: Task) -> bool {
        self.hosts
            .get(&task)
            .is_none_or(|it| !it.contains(&self.threads[thread].process))
    }

    /// Gives each task to the emptiest thread that may have it. If an emptier one may not, that takes over
    /// the thread's previous task.
    fn spread(&mut self, open: Vec<Task>, role: Role) {
        let mut previous = BTreeMap::new();
        for task in open {
            let found = self.loads.iter().find(|(_, at)| self.is_new_to(*at, task));
            let &(load, thread) = found.expect("there are fewer replicas than processes");
            if let Some(passed) = previous.insert(thread, task)
                && let Some(&(least, other)) = self.loads.first()
                && least < load
                && self.is_new_to(other, passed)
            {
                self.targets[thread].remove(&passed.with(role));
                self.loads.remove(&(load, thread));
                self.hosts
                    .entry(passed)
                    .or_default()
                    .retain(|it| *it != self.threads[thread].process);
                self.give(other, passed, role);
            }
            self.give(thread, task, role);
        }
    }

    /// Places the tasks that one of their candidates has room for, and leaves the others in `open`.
    fn prefer<I: Iterator<Item = usize>>(
        &mut self,
        open: &mut Vec<Task>,
        role: Role,
        candidates: impl Fn(Task) -> I,
    ) {
        open.retain(|&task| {
            let limit = self.quota + self.extras.min(1);
            let found = candidates(task)
                .find(|it| self.targets[*it].len() < limit && self.is_new_to(*it, task));
            found.map(|thread| self.give(thread, task, role)).is_none()
        });
    }
}

/// The target of each thread. `tasks` has the number of standbys for each.
pub(super) fn assign(threads: &[Thread<'_>], tasks: &BTreeMap<Task, usize>) -> Vec<Partitions> {
    let count = threads.len();
    if count == 0 {
        return Vec::new();
    }
    let mut holders = BTreeMap::<_, Vec<usize>>::new();
    let mut processes = BTreeMap::<_, Vec<usize>>::new();
    for (at, thread) in threads.iter().enumerate() {
        processes.entry(thread.process).or_default().push(at);
        for held in thread.former {
            holders.entry(*held).or_default().push(at);
        }
    }
    let had = |task: Task, role| holders.get(&task.with(role)).into_iter().flatten().copied();
    let knew = |task| had(task, Role::Standby).chain(had(task, Role::Active));
    let mut plan = TaskPlan {
        threads,
        targets: vec![Partitions::new(); count],
        loads: (0..count).map(|at| (0, at)).collect(),
        hosts: BTreeMap::new(),
        quota: 0,
        extras: 0,
    };
    let standbys = tasks
        .iter()
        .flat_map(|(task, wanted)| std::iter::repeat_n(*task, (processes.len() - 1).min(*wanted)));
    let mut total = 0;
    for (role, mut open) in [
        (Role::Active, Vec::from_iter(tasks.keys().copied())),
        (Role::Standby, standbys.collect()),
    ] {
        total += open.len();
        plan.quota = total / count;
        plan.extras =
            (total % count).saturating_sub(plan.loads.range((plan.quota + 1, 0)..).count());
        plan.prefer(&mut open, role, |task| had(task, role));
        plan.prefer(&mut open, role, knew);
        plan.prefer(&mut open, role, |task| {
            knew(task)
                .flat_map(|it| &processes[threads[it].process])
                .copied()
        });
        // In this order each subtopology spreads over the threads.
        open.sort_by_key(|it| it.subtopology);
        plan.spread(open, role);
    }
    plan.targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_processes_get_one_standby_each() {
        let former = &Partitions::new();
        let threads = ["a", "b", "c"].map(|process| Thread { process, former });
        let tasks = (0..3).map(|partition| {
            (
                Task {
                    partition,
                    subtopology: 0,
                },
                1,
            )
        });
        assert!(
            assign(&threads, &tasks.collect())
                .iter()
                .all(|it| it.len() == 2)
        );
    }
}
