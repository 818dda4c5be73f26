//! Batches for partitions of other cores: one message goes to each owner, and returns with the results.

use highwater_base::{CoreId, ErrorCode, Now};
use highwater_port::{ConnectionId, Outbox};
use highwater_wire::Acks;

use super::pending::ProduceOrigin;
use super::{Produces, waiting};
use crate::base::message::{Forward, Message, ProducePart, ProduceResult};
use crate::base::meters::trace::Trace;
use crate::base::partition_table::Owner;
use crate::base::per_core::PerCore;
use crate::base::slab::Key;
use crate::core::Core;
use crate::policies::Policies;

/// Messages that a core keeps for reuse, and the batches that they have room for together.
const SPARES_MAX: usize = 1024;
const SPARE_PARTS_MAX: usize = 16 * SPARES_MAX;

/// The messages of the request that is being handled, and spare ones.
#[derive(Debug, Default)]
pub struct Forwards {
    open: PerCore<Box<Forward>>,
    #[expect(clippy::vec_box, reason = "the boxes are what is reused")]
    spares: Vec<Box<Forward>>,
    spare_parts: usize,
}

impl Forwards {
    /// Adds a batch of the current request.
    pub fn add(&mut self, owner: CoreId, part: ProducePart) {
        let forward = self.open.entry(owner, || {
            let spare = self
                .spares
                .pop()
                .inspect(|it| self.spare_parts -= it.parts.capacity());
            spare.unwrap_or_else(|| {
                Box::new(Forward {
                    account: None,
                    ticket: 0,
                    acks: Acks::All,
                    arrived_ns: 0,
                    parts: Vec::new(),
                    results: Vec::new(),
                    trace: Trace::default(),
                })
            })
        });
        forward.parts.push(part);
    }

    /// Whether the current request has no batch for another core.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Sends the batches of the current request.
    pub fn send(
        &mut self,
        core: &Core,
        connection: ConnectionId,
        key: Key,
        acks: Acks,
        out: &mut Outbox<Message>,
    ) {
        let account = core.connections.account(connection);
        for (owner, mut forward) in self.open.drain() {
            if forward.account.as_ref() != account {
                forward.account = account.cloned();
            }
            forward.ticket = key.to_ticket();
            forward.acks = acks;
            forward.arrived_ns = core.meters.arrived_ns;
            out.mail(owner, Message::Produce(forward));
        }
    }

    fn recycle(&mut self, forward: Box<Forward>) {
        let parts = self.spare_parts + forward.parts.capacity();
        if self.spares.len() < SPARES_MAX && parts <= SPARE_PARTS_MAX {
            self.spare_parts = parts;
            self.spares.push(forward);
        }
    }
}

impl Produces {
    /// Another core sends batches for partitions of this one.
    pub fn append_for(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        from: CoreId,
        mut forward: Box<Forward>,
        out: &mut Outbox<Message>,
    ) {
        core.meters.arrived_ns = forward.arrived_ns;
        let mut pending = self.entry(core, ProduceOrigin::Core(from), forward.acks);
        let results = forward
            .parts
            .iter()
            .map(|part| ProduceResult::pending(part.index, part.partition));
        pending.results.extend(results);
        let mut parts = std::mem::take(&mut forward.parts);
        pending.forward = Some(forward);
        let key = self.begin(pending);
        for (index, part) in parts.iter().enumerate() {
            let index = index as u32;
            core.counters.forwarded_bytes += part.records.len() as u64;
            let Some(entry) = core.table.by_id(part.topic_id).cloned() else {
                self.refuse(key, index, ErrorCode::UnknownTopicOrPartition.into());
                continue;
            };
            match entry.owner(part.partition, core.cores) {
                Some(Owner::Here(log)) => {
                    self.append_part(core, policies, now, (key, index, log), &entry.config, part)
                }
                Some(Owner::Offline) => self.refuse_offline(key, index, &entry, part.partition),
                Some(Owner::Elsewhere(_) | Owner::OtherNode) | None => {
                    self.refuse(key, index, ErrorCode::NotLeaderOrFollower.into());
                }
            }
        }
        // This releases the receive buffer of the sender.
        parts.clear();
        if let Some(forward) = &mut waiting(&mut self.pending, key).forward {
            forward.parts = parts;
        }
        self.finish(core, key, out);
    }

    /// Another core has settled the parts that were forwarded to it.
    pub fn settled_elsewhere(
        &mut self,
        core: &mut Core,
        mut forward: Box<Forward>,
        out: &mut Outbox<Message>,
    ) {
        let key = Key::from_ticket(forward.ticket);
        let pending = waiting(&mut self.pending, key);
        pending.trace.merge(&forward.trace);
        let mut paused_until_ns = 0;
        for result in forward.results.drain(..) {
            paused_until_ns = paused_until_ns.max(result.paused_until_ns);
            let index = result.index as usize;
            pending.results[index] = result;
            pending.missing -= 1;
        }
        self.forwards.recycle(forward);
        if paused_until_ns > core.meters.now_ns {
            self.pause(key, paused_until_ns);
        }
        self.finish(core, key, out);
    }
}
