//! The bounds on disk use and memory. Faults and moves may exceed them for a while. Afterwards every node
//! has to return within them and stay there, under load.

use highwater_broker::shard::Shard;

use super::PARTITIONS;
use crate::node::CLIENT_MEMORY_BYTES;
use crate::programs::endurance::load::{BYTES_PER_SECOND, NAME_BYTES};
use crate::programs::endurance::{BALANCES, EVENTS, RECORD_BYTES, RETENTION_BYTES, STATE};
use crate::shape::Endurance;
use crate::world::{MS, SETTLE_MS, World};

/// A replica's files hold at most this multiple of its live data: a generation, its successor and as many
/// new records...
const DISK_FACTOR: u64 = 3;
/// ...and the input of this time, which covers `segment.ms` and `max.compaction.lag.ms`.
const LAG_SECONDS: u64 = 4;
/// The blank space of a replica: an active, a prepared and a just sealed segment.
const PREALLOCATED_BYTES: u64 = 3 << 20;
/// Groups take at most this multiple of their names.
const GROUP_FACTOR: usize = 8;
/// The memory of aborted transactions, for each offset that is neither deleted nor compacted.
const ABORTED_BYTES_PER_OFFSET: usize = 32;
/// A producer needs at least its id, its epoch and five batches, whatever the node counts for it.
const PRODUCER_BYTES_MIN: usize = 100;
/// The bounds have to hold for so long without interruption...
const STEADY_MS: u64 = 1_500;
const SAMPLE_MS: u64 = 250;
/// ...and until so many records were streamed that a node that removes nothing would exceed them.
const RECORDS_MIN: usize = 45;

impl World {
    pub(super) fn check_steady_state(&mut self, shape: Endurance) {
        let deadline_ns = self.now_ns() + SETTLE_MS * MS;
        let mut steady_ms = 0;
        while steady_ms < STEADY_MS
            || self.scene.borrow().oracle.promises.acknowledged_in(EVENTS) < RECORDS_MIN
        {
            self.pass(SAMPLE_MS * MS);
            steady_ms += SAMPLE_MS;
            let excess = (0..self.shape.nodes).find_map(|node| {
                self.disk_excess(node, shape)
                    .or_else(|| self.memory_excess(node))
            });
            if let Some(excess) = &excess {
                self.note(|| excess.clone());
                steady_ms = 0;
            }
            assert!(
                self.now_ns() < deadline_ns,
                "there is no steady state: {excess:?}\n{self}"
            );
        }
    }

    fn memory_excess(&self, node: usize) -> Option<String> {
        let sum = |bytes: fn(&Shard) -> usize| self.shards_on(node).map(bytes).sum::<usize>();
        let mut producers = 0;
        let mut offsets = 0;
        for (store, log) in PARTITIONS
            .into_iter()
            .filter_map(|it| self.replica_on(node, it))
        {
            producers += store.describe_producers(log).len();
            offsets += (store.log_end(log).0 - store.live_start(log).0) as usize;
        }
        let groups = self.scene.borrow().oracle.promises.groups.len();
        let producer_bytes = sum(|it| it.store().producer_memory().producers.own());
        let uses = [
            ("producers", producer_bytes, CLIENT_MEMORY_BYTES),
            (
                "producer tables",
                producers * PRODUCER_BYTES_MIN,
                producer_bytes,
            ),
            (
                "transactional ids",
                sum(Shard::transactional_id_bytes),
                CLIENT_MEMORY_BYTES,
            ),
            (
                "aborted transactions",
                sum(|it| it.store().producer_memory().aborted.own()),
                offsets * ABORTED_BYTES_PER_OFFSET,
            ),
            (
                "groups",
                sum(|it| it.group_memory().bytes.own()),
                GROUP_FACTOR * (groups + 2) * NAME_BYTES,
            ),
        ];
        let (name, bytes, bound) = uses.into_iter().find(|(_, bytes, bound)| bytes > bound)?;
        Some(format!(
            "{name} on node {} take {bytes} bytes, more than {bound}",
            node + 1
        ))
    }

    fn disk_excess(&mut self, node: usize, shape: Endurance) -> Option<String> {
        let disk = self.machines.disk(node);
        let live = [
            (EVENTS, RETENTION_BYTES),
            (STATE, shape.keys() * RECORD_BYTES),
            (BALANCES, 0),
        ];
        live.into_iter().find_map(|((topic, _), live_bytes)| {
            let directory = format!("topics/{topic}/");
            let bound = DISK_FACTOR * live_bytes + LAG_SECONDS * BYTES_PER_SECOND;
            let written = disk.written_bytes(&directory);
            let allocated = disk.allocated_bytes(&directory);
            (written > bound || allocated > bound + PREALLOCATED_BYTES).then(|| {
                let id = node + 1;
                format!(
                    "{topic} on node {id} has {written} bytes in {allocated}; {live_bytes} live"
                )
            })
        })
    }
}
