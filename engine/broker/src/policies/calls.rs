//! Calls to the leaders of partitions, for transactions and queues: those of this core that have no result
//! yet, and the way of a call or reply to another core.
//!
//! A call goes to the node and leader epoch that the metadata names, over any link that this core has to
//! that node; the core that receives it passes it on. It is repeated after silence, after an error, and at
//! once when the metadata names another leader. Waiting requests and prepared transactions bound the calls;
//! inquiries have their own limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::transaction::{Outcome, ProducerEpoch};
use highwater_base::{CoreId, NodeId, Now, PartitionIndex};
use highwater_port::Outbox;
use highwater_store::LogId;
use highwater_transactions::call::Call;

use crate::base::envelope::{Address, Body, Envelope, LeaderCall};
use crate::base::jobs::{Job, Jobs};
use crate::base::message::Message;
use crate::core::Core;
use crate::core::calls::NodeCall;
use crate::policies::guards::inquiries::Asked;

/// How long a call waits for its reply, and the longest pause after an error.
const SILENCE_MS: u64 = 500;
const BACKOFF_MS_MAX: u64 = 64;
/// The calls of one slice. They fit a mailbox, and so many markers take about half a millisecond.
const SLICE_CALLS: usize = 64;

/// Where a reply goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub node: NodeId,
    pub core: CoreId,
    pub ticket: u64,
}

/// What waits for the result.
#[derive(Clone, Debug)]
pub enum Purpose {
    /// A share group, which knows the call by its ticket.
    Queue {
        until_ns: u64,
    },
    Verify {
        log: LogId,
        producer: ProducerEpoch,
        until_ns: u64,
    },
    Inquire {
        asked: Asked,
        until_ns: u64,
    },
    /// See [`highwater_transactions::MarkerOrder`].
    Mark {
        id: Arc<str>,
        from: u32,
        metadata_end: u64,
    },
}

#[derive(Debug)]
struct Outstanding {
    to: Address,
    call: LeaderCall,
    purpose: Purpose,
    /// With the leader epoch.
    sent_to: Option<(NodeId, i32)>,
    due_ns: u64,
    backoff_ms: u64,
}

/// The calls of this core that wait for a reply.
#[derive(Debug)]
pub struct Calls {
    outstanding: BTreeMap<u64, Outstanding>,
    /// Time and ticket.
    due: BTreeSet<(u64, u64)>,
    next_ticket: u64,
    /// [`SLICE_CALLS`], or fewer in simulations.
    pub slice_calls: usize,
    /// [`Job::Calls`] has got its slice in this turn.
    is_resumed: bool,
    /// The calls that have begun since the last slice.
    begun: usize,
    /// In simulations: envelopes with their destinations, which the simulator delivers as it likes.
    pub intercepted: Option<Vec<(NodeId, Vec<u8>)>>,
}

impl Calls {
    /// Tickets start at random, because a reply may reach the next process.
    pub fn new(seed: u64) -> Calls {
        Calls {
            outstanding: BTreeMap::new(),
            due: BTreeSet::new(),
            next_ticket: seed / 2,
            slice_calls: SLICE_CALLS,
            is_resumed: false,
            begun: 0,
            intercepted: None,
        }
    }

    /// The call leaves at the end of the turn, or in a later slice if many are due.
    pub fn begin(&mut self, to: Address, call: LeaderCall, purpose: Purpose) -> u64 {
        self.next_ticket += 1;
        self.begun += 1;
        self.outstanding.insert(
            self.next_ticket,
            Outstanding {
                to,
                call,
                purpose,
                sent_to: None,
                due_ns: 0,
                backoff_ms: 1,
            },
        );
        self.due.insert((0, self.next_ticket));
        self.next_ticket
    }

    /// A number that this process has not used, nor probably any other.
    pub fn unique(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    /// `None` also while the calls wait for a slice, because none leaves before it.
    #[inline]
    pub fn deadline_ns(&self, jobs: &Jobs) -> Option<u64> {
        if self.due.is_empty() || jobs.is_queued(Job::Calls) {
            None
        } else {
            self.due.first().map(|it| it.0)
        }
    }

    /// A slice is full. The core serves its inputs before it sends the calls that are still due.
    pub fn pause(&self, jobs: &mut Jobs, now: Now) {
        if self.next_due(now).is_some() {
            jobs.request(Job::Calls);
        }
    }

    /// [`Job::Calls`] has got its slice.
    pub fn resume(&mut self) {
        self.is_resumed = true;
    }

    /// How many calls may leave in this turn. One that has begun more than a slice of them is long enough.
    pub fn take_slice(&mut self) -> usize {
        let is_burst = std::mem::take(&mut self.begun) > self.slice_calls;
        let is_resumed = std::mem::take(&mut self.is_resumed);
        match is_burst && !is_resumed {
            true => 0,
            false => self.slice_calls,
        }
    }

    pub fn next_due(&self, now: Now) -> Option<(u64, Address, &Purpose)> {
        let (_, ticket) = self.due.first().filter(|it| now.reached(it.0))?;
        self.outstanding
            .get(ticket)
            .map(|it| (*ticket, it.to, &it.purpose))
    }

    pub fn purpose(&self, ticket: u64) -> Option<&Purpose> {
        self.outstanding.get(&ticket).map(|it| &it.purpose)
    }

    pub fn end(&mut self, ticket: u64) -> Option<Purpose> {
        let ended = self.outstanding.remove(&ticket)?;
        self.due.remove(&(ended.due_ns, ticket));
        Some(ended.purpose)
    }

    pub fn back_off(&mut self, now: Now, ticket: u64) {
        if let Some(call) = self.outstanding.get_mut(&ticket) {
            call.backoff_ms = BACKOFF_MS_MAX.min(2 * call.backoff_ms);
            let at_ns = now.plus_ms(call.backoff_ms);
            self.set_due(ticket, at_ns);
        }
    }

    /// The partitions of the commit markers that are not known to be committed.
    pub fn commit_markers(&self) -> impl Iterator<Item = Address> {
        self.outstanding.values().filter_map(|outstanding| {
            let is_commit = matches!(
                outstanding.call,
                LeaderCall::Transaction(Call::Mark {
                    outcome: Outcome::Commit,
                    ..
                })
            );
            is_commit.then_some(outstanding.to)
        })
    }

    pub fn cancel_markers_of(&mut self, partition: u32) {
        for ticket in
            self.tickets(|it| matches!(it.purpose, Purpose::Mark { from, .. } if from == partition))
        {
            self.end(ticket);
        }
    }

    /// There is a new link to a node.
    pub fn resend_to(&mut self, node: NodeId) {
        for ticket in self.tickets(|it| it.sent_to.is_some_and(|to| to.0 == node)) {
            self.set_due(ticket, 0);
        }
    }

    fn tickets(&self, is_chosen: impl Fn(&Outstanding) -> bool) -> Vec<u64> {
        self.outstanding
            .iter()
            .filter(|it| is_chosen(it.1))
            .map(|it| *it.0)
            .collect()
    }

    fn set_due(&mut self, ticket: u64, at_ns: u64) {
        let call = self
            .outstanding
            .get_mut(&ticket)
            .expect("the call is outstanding");
        self.due
            .remove(&(std::mem::replace(&mut call.due_ns, at_ns), ticket));
        self.due.insert((at_ns, ticket));
    }

    /// The metadata has changed.
    pub fn redirect(&mut self, core: &mut Core) {
        for ticket in self.tickets(|it| it.sent_to != leader_of(core, it.to)) {
            self.set_due(ticket, 0);
        }
    }

    pub fn send(&mut self, core: &mut Core, now: Now, ticket: u64, out: &mut Outbox<Message>) {
        let Outstanding { to, ref call, .. } = self.outstanding[&ticket];
        let (leader, call, from) = (leader_of(core, to), call.clone(), core.id);
        self.outstanding
            .entry(ticket)
            .and_modify(|it| it.sent_to = leader);
        let due_ns = match self.outstanding[&ticket].purpose {
            // The leader repeats an inquiry by itself, so this one only expires.
            Purpose::Inquire { until_ns, .. } => until_ns,
            Purpose::Verify { .. } | Purpose::Queue { .. } | Purpose::Mark { .. } => {
                now.plus_ms(SILENCE_MS)
            }
        };
        match leader.is_some_and(|(node, leader_epoch)| {
            self.transmit(
                core,
                node,
                Envelope {
                    core: from,
                    ticket,
                    body: Body::Call {
                        to,
                        leader_epoch,
                        call,
                    },
                },
                out,
            )
        }) {
            true => self.set_due(ticket, due_ns),
            false => self.back_off(now, ticket),
        }
    }

    pub fn reply(
        &mut self,
        core: &mut Core,
        caller: Caller,
        body: Body,
        out: &mut Outbox<Message>,
    ) {
        let envelope = Envelope {
            core: caller.core,
            ticket: caller.ticket,
            body,
        };
        self.transmit(core, caller.node, envelope, out);
    }

    fn transmit(
        &mut self,
        core: &mut Core,
        node: NodeId,
        envelope: Envelope,
        out: &mut Outbox<Message>,
    ) -> bool {
        if !core.stop.is_active() {
            return false;
        }
        if let Some(intercepted) = &mut self.intercepted {
            intercepted.push((node, NodeCall::Leader(envelope).encode().1));
            return true;
        }
        if node == core.node_id() {
            out.mail(
                destination(core, &envelope),
                Message::Call(node, Box::new(envelope)),
            );
            return true;
        }
        NodeCall::Leader(envelope).send(core, node)
    }
}

fn leader_of(core: &Core, (topic, partition): Address) -> Option<(NodeId, i32)> {
    if core.cluster.is_none() {
        return Some((
            core.node_id(),
            core.image.standalone_epoch(topic).as_leader_epoch(),
        ));
    }
    let placed = core
        .image
        .cluster
        .partition((topic, PartitionIndex(partition)))?;
    Some((placed.leader?.node, placed.epoch.as_leader_epoch()))
}

/// The core of this node that an envelope is for; this one if there is no such core.
pub fn destination(core: &Core, envelope: &Envelope) -> CoreId {
    let owner = match envelope.body {
        Body::Call {
            to: (topic, partition),
            ..
        } => core
            .image
            .topic(topic)
            .filter(|it| (partition as u32) < it.partitions)
            .and_then(|it| core.image.core_of(it, partition as u32, core.cores)),
        Body::Reply(_) | Body::Verdict(_) | Body::Data(_) => Some(envelope.core),
    };
    owner
        .filter(|it| usize::from(it.0) < core.cores)
        .unwrap_or(core.id)
}
