//! Hosts the checkpoints of tiered storage. Every core serves the requests of a round (`participant`), and
//! core 0 of the active controller runs the checkpointer (`office`).

mod office;
mod participant;
mod survey;

use highwater_base::{NodeId, Now};
use highwater_ops::figures::tier::CheckpointFigures;
use highwater_tiering::TierError;
use highwater_tiering::checkpoint::Checkpoint;
use highwater_tiering::checkpointer::messages::Envelope;
use highwater_tiering::checkpointer::{Input, Status};

use self::office::{Mandate, Office};
use self::participant::Participant;
use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::core::calls::NodeCall;
use crate::owners::metadata::controller::NodeMetadata;
use crate::parts::context::Context;

/// One core's share of the checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    participant: Participant,
    office: Option<Box<Office>>,
}

impl Checkpoints {
    #[inline]
    pub fn deadline_ns(&self, core: &Core) -> Option<u64> {
        let of_office = self.office.as_ref().and_then(|office| office.deadline_ns());
        let deadlines = of_office.into_iter().chain(self.participant.deadline_ns());
        deadlines.min().filter(|_| core.stop == Stop::Serving)
    }

    /// Does what is due. Only core 0 has `metadata`.
    #[inline]
    pub fn end_turn(&mut self, cx: &mut Context<'_>, metadata: Option<&NodeMetadata>) {
        if self
            .participant
            .deadline_ns()
            .is_some_and(|ns| cx.now.reached(ns))
        {
            self.participant.drain(cx);
        }
        if let Some(metadata) = metadata
            && cx.core.image.tiers.is_used()
        {
            self.lead(cx, metadata);
        }
    }

    fn lead(&mut self, cx: &mut Context<'_>, metadata: &NodeMetadata) {
        // Nothing that was sampled or read under another mandate counts.
        let mandate = Mandate::of(cx.core);
        if mandate != self.office.as_ref().map(|office| office.mandate) {
            cx.core.jobs.cancel(Job::Checkpoint);
            self.office = mandate.map(|mandate| Box::new(Office::new(cx, mandate)));
        }
        if let Some(office) = &mut self.office {
            office.end_turn(cx, metadata);
        }
    }

    /// Handles a message of a node, or passes it on to its core.
    pub fn receive(&mut self, cx: &mut Context<'_>, from: NodeId, envelope: Envelope) {
        let to = envelope.core();
        if usize::from(to.0) >= cx.core.cores || !cx.core.stop.is_active() {
            return;
        }
        if to != cx.core.id {
            return cx
                .out
                .mail(to, Message::Checkpoint(from, Box::new(envelope)));
        }

        match envelope {
            Envelope::Request {
                ticket, request, ..
            } => self.participant.serve(cx, from, ticket, request),
            Envelope::Response { ticket, response } => {
                if let Some(office) = &mut self.office {
                    office.step(cx, Input::Response(ticket, response));
                }
            }
        }
    }

    /// A job of the office has ended.
    pub fn stored(
        &mut self,
        cx: &mut Context<'_>,
        ticket: u64,
        result: Result<Option<Checkpoint>, TierError>,
    ) {
        if let Some(office) = self.office_with(ticket) {
            office.step(cx, Input::Stored(result));
        }
    }

    /// Runs a slice of [`Job::Checkpoint`].
    pub fn run_slice(&mut self, cx: &mut Context<'_>) {
        if let Some(office) = &mut self.office {
            office.run_slice(cx);
        }
    }

    fn office_with(&mut self, ticket: u64) -> Option<&mut Office> {
        self.office
            .as_deref_mut()
            .filter(|office| office.ticket == ticket)
    }

    /// `None` unless this core takes the checkpoints.
    pub fn status(&self, now: Now) -> Option<Status> {
        Some(self.office.as_ref()?.checkpointer.status(now))
    }

    pub fn figures(&self, now: Now) -> Option<CheckpointFigures> {
        let status = self.status(now)?;
        Some(CheckpointFigures {
            age_ms: status.age_ms,
            is_overdue: status.is_overdue,
            left_out_partitions: status.left_out as u64,
            void_rounds: status.void_rounds,
        })
    }
}

/// A message that cannot be sent counts as lost, so its call times out.
fn send(cx: &mut Context<'_>, to: NodeId, envelope: Envelope) {
    if !cx.core.stop.is_active() {
        return;
    }
    if let Some(intercepted) = &mut cx.policies.calls.intercepted {
        intercepted.push((to, NodeCall::Checkpoint(envelope).encode().1));
    } else if to != cx.core.node_id() {
        NodeCall::Checkpoint(envelope).send(cx.core, to);
    } else if usize::from(envelope.core().0) < cx.core.cores {
        cx.out
            .mail(envelope.core(), Message::Checkpoint(to, Box::new(envelope)));
    }
}
