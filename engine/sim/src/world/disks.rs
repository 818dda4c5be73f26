//! Corrupted and lost disks. In a cluster only one node of a run is ever affected, so the others have what
//! it loses. A standalone node has no second copy, so its disk is corrupted after the final checks.

use highwater_base::prng::Prng;
use highwater_meta::METADATA_TOPIC;
use highwater_store::segment::HEADER_BLOCK_BYTES;

use super::{MS, Recovery, SETTLE_MS, World};
use crate::client::TOPIC;
use crate::client::reader::Follower;
use crate::corruption::{self, TOPICS};
use crate::durable::logs_of;
use crate::node::{check_unformatted_start, id_of};
use crate::plan::Kind;
use crate::programs::replacer;
use crate::shape::DiskFate;

/// So many of the usual topics, and those of transactions if the world has any.
fn first_topics(count: usize) -> Vec<&'static str> {
    [&TOPICS[..count], &crate::programs::transactional::TOPICS].concat()
}

impl World {
    /// A random corruption. Unless it happens under the running process, the node is down for `ns`.
    pub(super) fn corrupt_somehow(&mut self, kind: Kind, node: usize, ns: u64, detail: &mut Prng) {
        let reaches_log_ends = !self.shape.has_wrong_rates;
        if self.shape.disk_fate != DiskFate::Corrupted
            || self.shape.has_seeds
                && self.nodes[self.corrupted.unwrap_or(node)]
                    .admission
                    .is_none()
            || (kind == Kind::CorruptTails && !reaches_log_ends)
        {
            return;
        }
        let node = *self.corrupted.get_or_insert(node);
        if kind != Kind::LiveCorruption {
            self.kill(node);
            self.recover_in(ns, node, Recovery::Start);
        }
        self.corrupt(kind, node, detail);
        if kind != Kind::LiveCorruption && detail.chance(1, 5) && reaches_log_ends {
            self.corrupt(Kind::CorruptMarks, node, detail);
        }
    }

    pub(super) fn corrupt(&mut self, kind: Kind, node: usize, detail: &mut Prng) {
        assert_eq!(self.corrupted, Some(node), "the other disks stay intact");
        if !self.plan.has(kind) {
            return;
        }
        let (disk, mut scene) = (self.machines.disk(node), self.scene.borrow_mut());
        let counts = &mut scene.counts;
        let (changes, count) = match kind {
            Kind::Rot => {
                let mut changes =
                    corruption::in_segments(disk, &first_topics(TOPICS.len()), detail);
                let in_journal = corruption::in_journal(disk, true, detail);
                counts.corrupt_journals += u64::from(in_journal.is_some());
                changes.extend(in_journal);
                (changes, &mut counts.corrupt_segments)
            }
            Kind::CorruptTails => {
                let topics = &first_topics(1 + detail.below(3) as usize);
                let mut changes = corruption::in_tails(disk, topics, detail);
                changes.extend(corruption::in_journal(disk, false, detail));
                (changes, &mut counts.corrupt_tails)
            }
            Kind::CorruptMarks => (
                corruption::in_marks(disk, detail),
                &mut counts.corrupt_marks,
            ),
            Kind::CorruptMetadata => {
                let changes = match detail.below(3) {
                    0 => Vec::from_iter(corruption::remove_metadata(disk, detail)),
                    1 if !self.shape.has_wrong_rates => {
                        corruption::in_tails(disk, &[METADATA_TOPIC], detail)
                    }
                    _ => corruption::in_segments(disk, &[METADATA_TOPIC], detail),
                };
                (changes, &mut counts.corrupt_metadata)
            }
            Kind::LiveCorruption => {
                let topics = &first_topics(1 + detail.below(3) as usize);
                let changes = corruption::in_segments(disk, topics, detail);
                (changes, &mut counts.live_corruptions)
            }
            other => unreachable!("{other:?} is no corruption"),
        };
        *count += u64::from(!changes.is_empty());
        self.note(|| format!("on node {}: {}", node + 1, changes.join("; ")));
        if self.shape.compacted.is_some() && matches!(kind, Kind::Rot | Kind::LiveCorruption) {
            let is_stopped = !self.machines.is_running(node);
            let change = corruption::in_generation(self.machines.disk(node), is_stopped, detail);
            scene.counts.corrupt_generations += u64::from(change.is_some());
            self.note(|| format!("on node {}: {}", node + 1, change.unwrap_or_default()));
        }
    }

    /// A node loses its disk. It may be started on the new one before the operator has removed it from the
    /// cluster, and must not be let in then.
    pub(super) fn lose_disk(&mut self, detail: &mut Prng) {
        let node = detail.below(self.shape.nodes as u64) as usize;
        let is_known = self.machines.is_ready(node);
        self.counts().lost_disks += 1;
        self.replace_disk(node);
        if is_known && detail.chance(1, 2) {
            self.machines.may_be_rejected.push(node);
            self.start(node);
            let is_ready = |world: &World| world.machines.is_ready(node);
            let is_let_in = self.pass_until(detail.below(500 * MS), is_ready);
            assert!(!is_let_in, "node {} joins with an empty disk", node + 1);
            self.machines.may_be_rejected.clear();
            self.replace_disk(node);
        }
        self.call_operator(node);
    }

    pub(super) fn replace_disk(&mut self, node: usize) {
        self.note(|| format!("node {} gets an empty disk", node + 1));
        self.machines.lose_power(node);
        check_unformatted_start();
        *self.machines.disk(node) = self.nodes[node].format();
    }

    pub(super) fn call_operator(&mut self, node: usize) {
        self.replaced = Some((node, true));
        let prng = Prng::new(self.prng.next_u64());
        self.add_program("replacer", |it| {
            replacer::replace_disk(it, id_of(node).0, prng)
        });
    }

    /// The operator has removed the node that lost its disk, and starts it.
    pub(super) fn rejoin(&mut self) {
        let (node, _) = self.replaced.expect("the operator was called for a node");
        self.replaced = Some((node, false));
        self.start(node);
    }

    /// The first registration of a lost disk may have been in flight when the operator was told that there
    /// is none. Then the cluster rejects the new disk, and the operator repeats the procedure.
    pub(super) fn replace_again_if_rejected(&mut self) {
        let Some((node, _)) = self.replaced else {
            return;
        };
        if !self.pass_until(SETTLE_MS * MS, |world| world.machines.is_ready(node)) {
            self.replace_disk(node);
            self.call_operator(node);
            self.settle("the disk is replaced", World::are_clients_done);
        }
    }

    /// Corrupts a sealed segment of a standalone node and reads everything again. The reader has to get the
    /// same records as before, up to an error in the corrupted partition.
    pub(super) fn corrupt_standalone(&mut self, detail: &mut Prng) {
        let is_plain = self.shape.is_standalone() && self.shape.compacted.is_none();
        if !is_plain || !detail.chance(1, 2) || !self.plan.has(Kind::Rot) {
            return;
        }
        let disk = self.machines.disk(0);
        let mut sealed = Vec::new();
        for (directory, mut segments) in logs_of(disk, TOPIC) {
            segments.pop();
            let number = directory.rsplit('/').next().and_then(|it| it.parse().ok());
            let number: i32 = number.expect("the directory is named after its partition");
            sealed.extend(segments.into_iter().map(|segment| (number, segment)));
        }
        let Some((partition, segment)) =
            sealed.get(detail.below(sealed.len().max(1) as u64) as usize)
        else {
            return;
        };
        let range = HEADER_BLOCK_BYTES..segment.end_position;
        let change = corruption::corrupt(disk, &segment.path, range, detail);
        self.note(|| change);
        self.counts().corrupt_segments += 1;
        self.nodes[0].checks_durable_bytes = false;
        // A node closes a connection when it finds corruption in a response that it has begun to send.
        self.machines.allows_closing = true;
        if detail.chance(1, 2) || !self.plan.has(Kind::LiveCorruption) {
            self.kill(0);
            self.start(0);
        }
        let whole = self.forget_offsets();
        let reader = Follower::through_corruption(detail);
        self.add_role("reader", reader, Prng::new(detail.next_u64()));
        let is_intact = |at: i32, offset: i64| at != *partition || offset < segment.offsets.start;
        self.settle("the intact records are read", |world| {
            let records = &world.scene.borrow().oracle.records;
            records.has_all_of(&whole, is_intact)
        });
        self.pass(200 * MS);
        self.scene.borrow().oracle.records.check_part_of(&whole);
    }
}
