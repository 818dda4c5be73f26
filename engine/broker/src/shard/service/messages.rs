//! Routes one message from a core.

use std::any::Any;

use highwater_base::{CoreId, NodeId, Now};
use highwater_meta::change::{Change, Origin};
use highwater_port::Outbox;
use highwater_tiering::checkpointer::messages::Envelope;
use highwater_tiering::host::{Done, Input};

use crate::base::erasure::ErasureMail;
use crate::base::message::Message;
use crate::base::request::Request;
use crate::owners::leader_calls;
use crate::parts::queues::mail::QueueMail;
use crate::shard::Shard;

impl Shard {
    pub(super) fn dispatch_message(
        &mut self,
        now: Now,
        from: CoreId,
        message: Message,
        out: &mut Outbox<Message>,
    ) {
        let (core, queries, policies) = (&mut self.core, &mut self.queries, &mut self.policies);
        match message {
            Message::Metadata(batch) => self.owners.metadata.receive(batch),
            Message::MetadataApplied { upto } => {
                let (owners, mut cx) = self.split(now, out);
                owners.metadata.node().applied_by(&mut cx, from, upto);
            }
            Message::Change { ticket, change } => self.submit(now, from, ticket, *change, out),
            Message::ChangeDone { ticket, outcome } => {
                let (owners, mut cx) = self.split(now, out);
                owners.metadata.changes.complete(&mut cx, ticket, &outcome);
            }
            Message::Produce(forward) => self
                .produces
                .append_for(core, policies, now, from, forward, out),
            Message::ProduceDone(forward) => self.produces.settled_elsewhere(core, forward, out),
            Message::Slice => self.run_slice(now, out),
            Message::LongResponse(mail) => self.long_responses.receive(core, mail),
            Message::Fetch(mail) => self
                .split(now, out)
                .1
                .fetch(|all, cx| all.receive(cx, from, mail)),
            Message::BadRange { path, position } => drop(core.store.suspect(&path, position)),
            Message::Query { ticket, parts } => {
                queries.run_for(core, policies, from, ticket, &parts, out)
            }
            Message::QueryDone { ticket, results } => queries.replied(core, ticket, results, out),
            Message::Coordinator(mail) => self.coordinate(now, from, mail, out),
            Message::ChangeFor(topic, it) => {
                self.owners.metadata.changes.request_for(topic, *it, out)
            }
            Message::ChangeAfter(it) => self.change_after(now, *it, out),
            Message::Queue(it) => self.queues.receive(*it.downcast().expect("queues send it")),
            Message::Found(id, result) => self.queues.receive(QueueMail::Found(id, result)),
            Message::Call(node, envelope) => {
                leader_calls::receive(&mut self.split(now, out).1, node, *envelope)
            }
            Message::Offline(partitions) => core.offline.learn(&partitions),
            Message::Counters(counters) => self.counter_report.add(core, *counters, out),
            Message::Replicator(mail) => {
                core.replicate(now, out, |replicator, step| replicator.mail(step, mail));
            }
            Message::Verified(verified) => self.login(out).verified(now, *verified),
            Message::Charges(report) => policies.quotas.learn_charges(now, &report),
            Message::Checkpoint(node, envelope) => self.step_checkpoint(now, node, *envelope, out),
            Message::Bucket(done) => self.step_tiers(now, Input::Done(done), out),
            Message::Erasure(mail) => self.step_erasure(now, from, *mail, out),
            Message::Ops(_) | Message::Adopt(_) | Message::Console(_) => {
                unreachable!("it comes from the operations thread, or with a connection")
            }
        }
    }

    fn coordinate(
        &mut self,
        now: Now,
        from: CoreId,
        mail: Box<dyn Any + Send>,
        out: &mut Outbox<Message>,
    ) {
        let mut cx = self.split(now, out).1;
        let (all, mut cx) = cx.hosts();
        all.receive(&mut cx, from, mail);
    }

    fn submit(
        &mut self,
        now: Now,
        core: CoreId,
        ticket: u64,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        let origin = Origin {
            node: None,
            core,
            ticket,
        };
        let (owners, mut cx) = self.split(now, out);
        owners.metadata.node().submit(&mut cx, origin, change);
    }

    fn change_after(&mut self, now: Now, change: (Request, Change), out: &mut Outbox<Message>) {
        let (owners, mut cx) = self.split(now, out);
        owners.metadata.changes.request_after(&mut cx, change);
    }

    fn step_erasure(
        &mut self,
        now: Now,
        from: CoreId,
        mail: ErasureMail,
        out: &mut Outbox<Message>,
    ) {
        let (owners, mut cx) = self.split(now, out);
        owners.erasures.receive(&mut cx, from, mail);
    }

    fn step_checkpoint(
        &mut self,
        now: Now,
        from: NodeId,
        envelope: Envelope,
        out: &mut Outbox<Message>,
    ) {
        let (owners, mut cx) = self.split(now, out);
        owners.checkpoints.receive(&mut cx, from, envelope);
    }

    pub(super) fn step_tiers(&mut self, now: Now, mut input: Input, out: &mut Outbox<Message>) {
        let (owners, mut cx) = self.split(now, out);
        if let Input::Done(done) = &mut input
            && let Done::Checkpoint(ticket, result) = &mut **done
        {
            let result = std::mem::replace(result, Ok(None));
            return owners.checkpoints.stored(&mut cx, *ticket, result);
        }
        if let Input::Done(done) = &input
            && let Done::Other(ticket, result) = &**done
        {
            return owners
                .metadata
                .node()
                .published(&mut cx, *ticket, result.clone());
        }
        owners.bucket.step(&mut cx, input);
        let proposals = &mut owners.bucket.proposals;
        owners.metadata.changes.resume(|| proposals.take(), cx.out);
    }
}
