//! Which replicas of this node are in sync. A replica is not until it has caught up with its leader, nor
//! while it lags or is offline.
//!
//! Every core reports its own replicas to core 0, which publishes their union to core 0 of each node, and
//! that to its cores. This is Kafka's ISR, for clients and operators; commits do not depend on it.

use std::sync::Arc;

use highwater_base::{CoreId, NodeId, Now};
use highwater_consensus::Partition;
use highwater_links::Link;
use highwater_membership::SyncState;

use crate::effect::{Effect, Mail, ReplicatorJob, Step};
use crate::replicator::Replicator;

/// An election leaves replicas without a leader for a moment. Nobody is told of that.
const GRACE_MS: u64 = 1_000;
/// The least time between two reports.
const INTERVAL_MS: u64 = 50;

/// The state of a node's or a core's replicas. With `None`, none of them counts as in sync.
pub type NodeSync = Option<Arc<SyncState>>;

/// What a core reports of its own replicas.
#[derive(Debug, Default)]
struct Own {
    /// When each replica that is behind gets reported, sorted by partition.
    due_ns: Vec<(Partition, u64)>,
    /// The same while there are too many to list.
    overflow_due_ns: Option<u64>,
    reported: NodeSync,
}

impl Own {
    /// The next report. `behind` is `None` if there are too many.
    fn look(
        &mut self,
        now: Now,
        behind: Option<Vec<Partition>>,
        mut arrived: Vec<Partition>,
    ) -> NodeSync {
        // What does not count as in sync now gets no grace.
        let grace_ns = self.reported.as_ref().map_or(0, |_| now.plus_ms(GRACE_MS));
        let Some(mut behind) = behind else {
            let due_ns = *self.overflow_due_ns.get_or_insert(grace_ns);
            return self.reported.clone().filter(|_| !now.reached(due_ns));
        };
        let new_ns = self.overflow_due_ns.take().unwrap_or(grace_ns);
        behind.sort_unstable();
        behind.dedup();
        let mut former = self.due_ns.iter().peekable();
        let due = |partition| {
            while former.next_if(|(other, _)| *other < partition).is_some() {}
            let known = former.next_if(|(other, _)| *other == partition);
            (partition, known.map_or(new_ns, |(_, due_ns)| *due_ns))
        };
        self.due_ns = behind.into_iter().map(due).collect();

        let behind = self
            .due_ns
            .iter()
            .filter(|it| now.reached(it.1))
            .map(|it| it.0)
            .collect();
        arrived.sort_unstable();
        arrived.truncate(SyncState::PARTITIONS_MAX);
        Some(Arc::new(SyncState { behind, arrived }))
    }

    /// Whether the last look has found everything in sync.
    fn is_quiet(&self) -> bool {
        let is_empty = self
            .reported
            .as_ref()
            .is_some_and(|it| it.behind.is_empty() && it.arrived.is_empty());
        is_empty && self.due_ns.is_empty() && self.overflow_due_ns.is_none()
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct InSync {
    own: Own,
    /// Partitions whose logs this core could not open.
    pub offline: Vec<Partition>,
    /// On core 0: the last report of each core, whether any is new, and what was published last.
    cores: Vec<NodeSync>,
    has_news: bool,
    published: NodeSync,
    not_before_ns: u64,
    /// The report waits for a slice of [`ReplicatorJob::InSyncReport`], and needs no timer.
    awaits_slice: bool,
}

impl InSync {
    pub fn new(cores: u16) -> InSync {
        InSync {
            cores: vec![None; usize::from(cores)],
            ..InSync::default()
        }
    }

    /// On core 0: a core has reported.
    pub fn note(&mut self, core: CoreId, state: NodeSync) {
        (self.cores[usize::from(core.0)], self.has_news) = (state, true);
    }

    /// The number of offline partitions, and on core 0 of those in the cores' reports.
    fn listed(&self) -> usize {
        let reports = self.cores.iter().flatten();
        let reported: usize = reports.map(|it| it.behind.len() + it.arrived.len()).sum();
        self.offline.len() + reported
    }

    fn union(&self) -> NodeSync {
        let mut all = SyncState::default();
        for core in &self.cores {
            all.behind.extend(&core.as_ref()?.behind);
            all.arrived.extend(&core.as_ref()?.arrived);
            // Each core may list as many. Sorting all of them would take milliseconds.
            if all.behind.len() > SyncState::PARTITIONS_MAX {
                return None;
            }
        }
        all.behind.sort_unstable();
        all.arrived.sort_unstable();
        all.arrived.truncate(SyncState::PARTITIONS_MAX);
        Some(Arc::new(all))
    }

    /// Tells another node what was published last.
    pub fn send(&self, link: &mut Link) {
        match &self.published {
            Some(state) => link.frame().sync_state(state),
            None => link.frame().in_sync(false),
        }
    }
}

impl Replicator {
    /// When [`Replicator::check_in_sync`] may have news.
    #[inline]
    pub(crate) fn in_sync_deadline_ns(&self) -> Option<u64> {
        let (in_sync, local) = (&self.in_sync, &self.local);
        let is_quiet = in_sync.own.is_quiet()
            && !in_sync.has_news
            && !local.replicas.are_behind()
            && local.arriving.is_empty();
        (local.member.is_some() && !is_quiet && !in_sync.awaits_slice)
            .then_some(in_sync.not_before_ns)
    }

    /// Publishes a report that is due, or requests a slice for a long one.
    pub(crate) fn check_in_sync<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        if !self
            .in_sync_deadline_ns()
            .is_some_and(|at_ns| step.now.reached(at_ns))
        {
            return;
        }

        // Many replicas are behind during a failover, whose elections already fill this turn.
        let (in_sync, local) = (&mut self.in_sync, &self.local);
        let listed = local.replicas.behind.len() + local.arriving.len() + in_sync.listed();
        if listed > self.tuning.logs_per_turn {
            in_sync.awaits_slice = true;
            step.request_slice(ReplicatorJob::InSyncReport);
        } else {
            self.publish_in_sync(step);
        }
    }

    /// Reports this core's replicas, and on core 0 publishes those of the node.
    pub(crate) fn publish_in_sync<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let (in_sync, local) = (&mut self.in_sync, &self.local);
        in_sync.awaits_slice = false;
        in_sync.not_before_ns = step.now.plus_ms(INTERVAL_MS);
        let (logs, arriving) = (&local.replicas.behind, &local.arriving);
        let behind = logs
            .difference(arriving)
            .filter_map(|log| local.partition_of(*log));
        let behind = behind.chain(in_sync.offline.iter().copied());
        let behind: Vec<_> = behind.take(SyncState::PARTITIONS_MAX + 1).collect();
        // Until the first sweep is over, some logs have no replica yet.
        let is_starting = in_sync.own.reported.is_none() && local.sweep.deadline_ns().is_some();
        let behind = (behind.len() <= SyncState::PARTITIONS_MAX && !is_starting).then_some(behind);
        let arrived = arriving
            .difference(logs)
            .filter_map(|log| local.partition_of(*log));
        let state = in_sync.own.look(step.now, behind, arrived.collect());
        if state != in_sync.own.reported {
            in_sync.own.reported.clone_from(&state);
            match local.me.core {
                CoreId(0) => in_sync.note(CoreId(0), state),
                core => step.out.mail(CoreId(0), Mail::CoreSync(core, state).into()),
            }
        }
        if std::mem::take(&mut in_sync.has_news) {
            in_sync.published = in_sync.union();
            broadcast_in_sync(
                step,
                local.me.cores,
                local.me.node,
                in_sync.published.clone(),
            );
            self.links
                .one_each()
                .for_each(|(_, link)| in_sync.send(link));
        }
    }
}

/// On core 0: every core learns which replicas of a node are in sync.
pub(crate) fn broadcast_in_sync<M: From<Mail>>(
    step: &mut Step<'_, M>,
    cores: u16,
    node: NodeId,
    state: NodeSync,
) {
    step.broadcast(cores, &Mail::InSync(node, state.clone()));
    step.effects.push_back(Effect::InSync(node, state));
}

#[cfg(test)]
mod tests {
    use highwater_base::{PartitionIndex, TopicId};

    use super::*;
    use crate::at_ms;

    fn partition(index: i32) -> Partition {
        (TopicId([1; 16]), PartitionIndex(index))
    }

    #[test]
    fn a_replica_is_reported_at_once_at_startup_and_later_after_a_grace_period() {
        let mut own = Own::default();
        let mut look = |ms, behind: Option<&[i32]>| {
            let behind = behind.map(|it| it.iter().copied().map(partition).collect());
            own.reported = own.look(at_ms(ms), behind, Vec::new());
            own.reported
                .as_ref()
                .map(|it| it.behind.iter().map(|it| it.1.0).collect::<Vec<_>>())
        };
        assert_eq!(look(1, None), None);
        assert_eq!(look(2, Some(&[4])), Some(vec![4]));
        assert_eq!(look(10, Some(&[4, 5, 6])), Some(vec![4]));
        assert_eq!(look(20, Some(&[5])), Some(vec![]));
        assert_eq!(look(10 + GRACE_MS, Some(&[5, 6])), Some(vec![5]));
        assert_eq!(look(2_000, None), Some(vec![5]));
        assert_eq!(look(2_000 + GRACE_MS, None), None, "too many");
    }

    #[test]
    fn a_node_is_in_sync_only_once_all_its_cores_have_reported() {
        let mut node = InSync::new(2);
        let state = |behind| {
            Some(Arc::new(SyncState {
                behind,
                arrived: Vec::new(),
            }))
        };
        node.note(CoreId(1), state(vec![partition(1)]));
        assert_eq!(node.union(), None);
        node.note(CoreId(0), state(vec![partition(2)]));
        assert_eq!(node.union(), state(vec![partition(1), partition(2)]));
    }

    #[test]
    fn the_limit_of_listed_replicas_holds_for_all_cores_together() {
        let limit = SyncState::PARTITIONS_MAX as i32;
        let state = |behind: std::ops::Range<i32>| {
            Some(Arc::new(SyncState {
                behind: behind.map(partition).collect(),
                arrived: Vec::new(),
            }))
        };
        let mut node = InSync::new(2);
        node.note(CoreId(0), state(0..100));

        node.note(CoreId(1), state(100..limit));
        assert_eq!(node.union(), state(0..limit));

        node.note(CoreId(1), state(100..limit + 1));
        assert_eq!(node.union(), None);
    }
}
