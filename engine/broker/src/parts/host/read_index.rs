//! ReadIndex checks. Another node may lead a partition, and have acknowledged later writes, before this
//! node learns of it. So a read from memory waits until the quorum confirms this leader. The reads of one
//! turn share one check, and the limit on requests per connection bounds them.

use highwater_base::coordinator::Ticket;
use highwater_base::mutants::mutant;

use super::{Coordinator, Host};
use crate::parts::host::HostContext;

/// The waiting reads of one partition.
#[derive(Debug)]
pub(super) struct Waiting<R> {
    pub requests: Vec<(Ticket, R)>,
    /// How many of them the check in flight covers.
    covered: Option<usize>,
}

impl<C: Coordinator> Host<C> {
    /// Passes a request to the coordinator, unless it has to wait for a check.
    pub fn confirm_first(&mut self, cx: &mut HostContext<'_>, ticket: Ticket, request: C::Request) {
        let partition = self.coordinator.partition_to_confirm(&request);
        match partition.filter(|_| cx.core.cluster.is_some() && !mutant("B19")) {
            Some(partition) if self.logs.contains_key(&partition) => {
                let (requests, covered) = (Vec::new(), None);
                let waiting = self
                    .unconfirmed
                    .entry(partition)
                    .or_insert(Waiting { requests, covered });
                waiting.requests.push((ticket, request));
            }
            Some(_) | None => self.pass_on(cx.now, ticket, request),
        }
    }

    /// Starts a check for each partition that has waiting reads and none in flight.
    pub(super) fn begin_to_confirm(&mut self, cx: &mut HostContext<'_>) {
        for (partition, waiting) in &mut self.unconfirmed {
            if waiting.covered.is_none() {
                waiting.covered = Some(waiting.requests.len());
                let log = self.logs[partition].log;
                cx.core
                    .replicate(cx.now, cx.out, |it, step| it.confirm(step, log));
            }
        }
    }

    pub(super) fn confirmed(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        let Some(mut waiting) = self.unconfirmed.remove(&partition) else {
            return;
        };
        for (ticket, request) in waiting
            .requests
            .drain(..waiting.covered.take().unwrap_or(0))
        {
            self.pass_on(cx.now, ticket, request);
        }
        if !waiting.requests.is_empty() {
            self.unconfirmed.insert(partition, waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::NodeId;
    use highwater_port::MemoryHost;
    use highwater_wire::ApiKey;

    use highwater_groups::{OFFSETS_TOPIC, offsets_partition};

    use crate::base::cluster_view::ClusterView;
    use crate::parts::coordinators::groups::tests::{
        FETCH, OFFSETS_PARTITIONS, commit, fetch_body, group_on, node,
    };
    use crate::parts::host::LogEvent;

    /// The next leader may have acknowledged later ones.
    #[test]
    fn offsets_are_told_when_the_other_replicas_confirm_who_leads() {
        let (mut node, client) = node();
        let group = group_on(0);
        let partition = offsets_partition(&group, OFFSETS_PARTITIONS);
        let codes = commit(&mut node, client, &group, "orders", &[(0, 8)]);
        assert_eq!(codes, [0]);
        let (core, log) = node.log_of(OFFSETS_TOPIC, partition as i32);
        node.shard(core).core.cluster = Some(ClusterView::new(NodeId(1)));
        let mut answers = |asked: &[&str], confirmed: usize| {
            for group in asked {
                let body = fetch_body(&[group]);
                node.request(0, client, ApiKey::OffsetFetch, FETCH, &body);
            }
            node.settle();
            let MemoryHost { service, out, .. } = &mut node.cores[core].host;
            let mut cx = service.split(node.now, out).1;
            for _ in 0..confirmed {
                cx.notify_coordinator(log, LogEvent::Confirmed);
            }
            let (all, mut cx) = cx.hosts();
            let covered = |host: &crate::parts::coordinators::groups::Groups| {
                host.unconfirmed.get(&partition)?.covered
            };
            let before = covered(&all.groups);
            all.groups.begin_to_confirm(&mut cx);
            let to_ask = Vec::from_iter((covered(&all.groups) != before).then_some(log));
            node.settle();
            let answers = node.answers(0, client, ApiKey::OffsetFetch, FETCH);
            (answers.len(), to_ask)
        };
        assert_eq!(answers(&[&group, &group], 0), (0, vec![log]));
        assert_eq!(answers(&[&group], 0), (0, vec![]), "they are being asked");
        assert_eq!(answers(&[], 1), (2, vec![log]), "the last one came later");
        assert_eq!(answers(&[], 1), (1, vec![]));
    }
}
