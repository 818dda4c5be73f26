//! A follower whose log ends before its leader's first offset is reset, with the leader's producer state.
//!
//! ```text
//! leader ── Lead ──▶ held back
//!        ◀─ request ─┘
//!        ── state ─▶ the replica gets the Lead ─▶ store: state durable, then the reset ─▶ Ack
//! ```
//!
//! If that offset is the base of a generation, the follower copies the generation first (`generations`).
//!
//! To the replica the Lead only arrives late, so it acknowledges nothing and reports no new position before
//! the state is durable. The leader repeats an unanswered Lead, and each one repeats the request.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId, Now, Offset};
use highwater_consensus::{Incarnation, Lead, Message, Replica, sync_point};
use highwater_store::{LogId, Store};

use super::{Replicas, view};
use crate::outbox::{Outbox, Sent, ToSend};

/// A core exports this many bytes of producer state in each period, and at most one state more. It ignores
/// further requests.
const EXPORT_BYTES_MAX: usize = 4 << 20;
const EXPORT_PERIOD_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct ExportBudget {
    bytes: usize,
    ends_at_ns: u64,
}

/// How far the reset of one log is.
#[derive(Debug, Default)]
pub(super) struct Reset {
    /// Waits for the producer state, or for the end of a truncation.
    held: Option<(Incarnation, Lead)>,
    /// Only while the replica handles the Lead that was held.
    received: Option<Received>,
    /// The store is resetting the log to this offset.
    running_to: Option<Offset>,
}

#[derive(Debug)]
struct Received {
    now: Now,
    /// Of the leader's first batch.
    epoch: Epoch,
    state: Vec<u8>,
}

/// Resets the log, with the producer state if there is one.
pub(super) fn begin(
    store: &mut Store,
    log: LogId,
    to: Offset,
    reset: Option<&mut Reset>,
) -> Result<(), &'static str> {
    if let Some(reset) = reset
        && let Some(Received { now, epoch, state }) = reset.received.take()
    {
        store.reset_with_producers(now, log, (to, epoch), &state)?;
        reset.running_to = Some(to);
    } else {
        store.reset(log, to);
    }
    Ok(())
}

impl Replicas {
    /// [`Replicas::receive`] for the Lead of a partition, which may have to wait for the producer state.
    pub fn receive_lead(
        &mut self,
        store: &mut Store,
        log: LogId,
        (from, lead): (Incarnation, Lead),
        out: &mut Outbox,
    ) {
        let Some(entry) = self.entry(log) else {
            return;
        };
        let (here, is_truncating) = (view(store, log), !entry.replica.can_lead());
        let running_to = entry.reset.as_ref().and_then(|it| it.running_to);
        let may_reset = match is_truncating {
            // A reset to the committed end would drop the records below it, which may only be compacted.
            true => lead.first >= running_to.unwrap_or(here.committed).max(Offset(1)),
            false => lead.first > sync_point(&here, &lead.epochs, lead.end).end,
        };
        if may_reset && !mutant("B38") {
            if !is_truncating {
                let (to, sent) = (from.node, Sent::ProducersRequest(lead.first));
                out.to_send.push(ToSend { to, log, sent });
            }
            entry.reset.get_or_insert_default().held = Some((from, lead));
            return;
        }
        if let Some(reset) = &mut entry.reset {
            reset.held.take_if(|held| held.1.epoch <= lead.epoch);
        }
        self.receive(store, log, from, Message::Lead(lead), out);
    }

    /// The leader whose Lead waits for a reset, and the offset of that reset.
    pub(crate) fn awaited_reset(&self, log: LogId) -> Option<(NodeId, Offset)> {
        let entry = self.entries.get(log.0 as usize)?.as_ref()?;
        let (leader, lead) = entry.reset.as_ref()?.held.as_ref()?;
        (entry.replica.epoch() <= Some(lead.epoch)).then_some((leader.node, lead.first))
    }

    /// The producer state of the batches before `offset`, for another replica.
    pub fn export_producers(
        &mut self,
        now: Now,
        store: &Store,
        (log, offset): (LogId, Offset),
    ) -> Option<Vec<u8>> {
        if now.reached(self.export_budget.ends_at_ns) {
            let ends_at_ns = now.plus_ms(EXPORT_PERIOD_MS);
            self.export_budget = ExportBudget {
                bytes: 0,
                ends_at_ns,
            };
        }
        let has_budget = self.export_budget.bytes < EXPORT_BYTES_MAX;
        let state = has_budget.then(|| store.export_producers(log, offset))??;
        self.export_budget.bytes += state.len();
        Some(state)
    }

    /// A leader has sent the producer state of the batches before `offset`.
    pub fn take_producers(
        &mut self,
        now: Now,
        store: &mut Store,
        (log, offset): (LogId, Offset),
        (from, state): (Incarnation, &[u8]),
        out: &mut Outbox,
    ) {
        let entry = self.entry(log).filter(|entry| entry.replica.can_lead());
        let Some(reset) = entry.and_then(|entry| entry.reset.as_mut()) else {
            return;
        };
        let is_answered = |held: &mut (Incarnation, Lead)| held.0 == from && held.1.first == offset;
        let Some((_, lead)) = reset.held.take_if(is_answered) else {
            return;
        };
        let begun = lead.epochs.iter().rfind(|it| it.1 <= offset);
        let (epoch, state) = (begun.map_or(Epoch(0), |it| it.0), state.to_vec());
        reset.received = Some(Received { now, epoch, state });
        self.receive(store, log, from, Message::Lead(lead), out);
        if let Some(entry) = self.entry(log) {
            // The replica may have ignored the Lead.
            entry.reset.take_if(|reset| reset.running_to.is_none());
        }
    }

    /// The store has finished a truncation or a reset.
    pub(super) fn truncated(&mut self, store: &mut Store, log: LogId, out: &mut Outbox) {
        let Some(entry) = self.entry(log) else {
            return;
        };
        let reset = entry.reset.take().unwrap_or_default();
        if reset
            .running_to
            .is_some_and(|to| !store.is_reset_to(log, to))
        {
            // The producer state could not be written.
            entry.replica.stop_following();
        }
        self.step(store, log, out, Replica::truncated);
        if let Some(held) = reset.held {
            self.receive_lead(store, log, held, out);
        }
    }
}
