//! Leads that arrive before the metadata that they refer to.
//!
//! A leader often learns of a new partition or epoch a moment before its followers. They keep its lead
//! until they know as much, so that no record waits for a timer. That is like a delay in the network,
//! because nothing overtakes a kept lead: any other entry about its partition, and the end of its link,
//! discard it. The leader repeats a lead that was discarded.

use std::collections::BTreeMap;

use highwater_base::Now;
use highwater_consensus::{Lead, Partition};
use highwater_links::Peer;

use crate::receiving::Sender;

/// The memory of all kept leads, and what one takes without its epochs.
const BYTES_MAX: usize = 256 << 10;
const LEAD_BYTES: usize = 256;
/// The leader has repeated a lead long before this time, unless the partition is gone.
const KEPT_MS: u64 = 2000;

#[derive(Debug, Default)]
pub(crate) struct EarlyLeads {
    leads: BTreeMap<Partition, (Sender, Lead)>,
    bytes: usize,
    clear_at_ns: u64,
}

fn bytes_of(lead: &Lead) -> usize {
    LEAD_BYTES + size_of_val(lead.epochs.as_slice())
}

impl EarlyLeads {
    pub fn keep(&mut self, now: Now, partition: Partition, sender: Sender, lead: &Lead) {
        if self.leads.is_empty() || now.reached(self.clear_at_ns) {
            *self = EarlyLeads::default();
            self.clear_at_ns = now.plus_ms(KEPT_MS);
        }

        self.remove(partition);
        if self.bytes + bytes_of(lead) <= BYTES_MAX {
            self.bytes += bytes_of(lead);
            self.leads.insert(partition, (sender, lead.clone()));
        }
    }

    #[inline]
    pub fn remove(&mut self, partition: Partition) -> Option<(Sender, Lead)> {
        if self.leads.is_empty() {
            return None;
        }
        self.leads
            .remove(&partition)
            .inspect(|(_, lead)| self.bytes -= bytes_of(lead))
    }

    /// The metadata of a partition has reached `version`. Returns the lead that has waited for that.
    pub fn take_due(
        &mut self,
        now: Now,
        partition: Partition,
        version: u32,
    ) -> Option<(Sender, Lead)> {
        self.leads
            .get(&partition)
            .filter(|(_, lead)| lead.version <= version)?;
        self.remove(partition)
            .filter(|(_, lead)| lead.version == version && !now.reached(self.clear_at_ns))
    }

    /// The link to a core has ended or begun.
    pub fn forget(&mut self, peer: Peer) {
        self.leads.retain(|_, (sender, _)| sender.peer != peer);
        self.bytes = self.leads.values().map(|(_, lead)| bytes_of(lead)).sum();
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{CoreId, DiskId, Epoch, NodeId, Offset, PartitionIndex, TopicId};
    use highwater_links::Process;

    use super::*;

    fn partition(number: i32) -> Partition {
        (TopicId([1; 16]), PartitionIndex(number))
    }

    /// Leads of version 5 for so many partitions.
    fn kept(count: i32) -> EarlyLeads {
        let sender = Sender {
            peer: Peer {
                node: NodeId(1),
                core: CoreId(0),
            },
            process: Process {
                disk: DiskId([1; 16]),
                starts: 1,
            },
        };
        let lead = Lead {
            epoch: Epoch(1),
            epochs: Vec::new(),
            first: Offset::ZERO,
            end: Offset::ZERO,
            committed: Offset::ZERO,
            version: 5,
        };
        let mut early = EarlyLeads::default();
        (0..count).for_each(|it| early.keep(Now::default(), partition(it), sender, &lead));
        early
    }

    #[test]
    fn a_lead_is_delivered_once_and_only_for_its_version() {
        let mut early = kept(2);
        let mut is_due = |(number, version)| {
            early
                .take_due(Now::default(), partition(number), version)
                .is_some()
        };
        assert_eq!(
            [(0, 4), (0, 5), (0, 5)].map(&mut is_due),
            [false, true, false]
        );
        assert_eq!([(1, 6), (1, 5)].map(&mut is_due), [false, false]);
        assert_eq!(early.bytes, 0);
    }

    #[test]
    fn leads_are_limited_in_memory_and_age() {
        let (mut early, mut now) = (kept(5000), Now::default());
        assert_eq!(early.leads.len(), BYTES_MAX / LEAD_BYTES);
        now.monotonic_ns = now.plus_ms(KEPT_MS);
        assert!(early.take_due(now, partition(0), 5).is_none());
    }
}
