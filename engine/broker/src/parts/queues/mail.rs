//! The messages of share groups between the cores of a connection, a session and a partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_base::account::{Account, Charge, Need};
use highwater_base::allowance::Allowance;
use highwater_base::{CoreId, ErrorCode, Now, SharedSlice, TopicId};
use highwater_groups::{
    Acknowledgement, Acquired, Demand, Finding, Holder, QueueCall, Rejection, Reminder,
    has_group_bytes,
};
use highwater_meta::internal_topics::OFFSETS;
use highwater_port::{ConnectionId, Outbox};
use highwater_security::authorizer::Subject;

use crate::base::envelope::{Address, LeaderCall};
use crate::base::message::{Message, QueryResult};
use crate::base::request::Request;
use crate::core::Core;
use crate::parts::query::Queries;
use crate::policies::Policies;
use crate::policies::calls::Purpose;

/// A ShareFetch, or a ShareAcknowledge, which wants no records.
pub struct ShareRequest {
    pub request: Request,
    /// That of the connection.
    pub core: CoreId,
    pub account: Account,
    pub subject: Option<Arc<Subject>>,
    pub group: Arc<str>,
    pub member: Arc<str>,
    /// 0 opens the session, and -1 closes it.
    pub epoch: i32,
    pub added: Vec<Address>,
    pub forgotten: Vec<Address>,
    pub acknowledgements: BTreeMap<Address, Result<Vec<Acknowledgement>, Rejection>>,
    pub demand: Demand,
    pub until_ns: u64,
}

/// Whole batches, and the records in them that are now locked.
#[derive(Default)]
pub struct Delivery {
    pub batches: Vec<SharedSlice>,
    pub acquired: Vec<Acquired>,
    pub bytes: usize,
}

/// One partition of a response.
#[derive(Default)]
pub struct PartitionOutcome {
    pub delivery: Delivery,
    pub error: Option<ErrorCode>,
    pub unacknowledged: Option<Rejection>,
}

pub struct ShareResponse {
    pub request: Request,
    pub group: Arc<str>,
    pub result: Result<BTreeMap<Address, PartitionOutcome>, Rejection>,
}

pub enum ToQueue {
    Acknowledge(Vec<Acknowledgement>),
    /// A session that finds nothing is queued. `is_new` marks its first visit.
    Acquire {
        demand: Demand,
        is_new: bool,
        account: Account,
    },
    /// The session was woken, and wants no records now.
    Pass,
}

pub enum ToSession {
    Acknowledged {
        result: Result<(), ErrorCode>,
        /// When the last of the session's other locks expires.
        locked_until_ns: Option<u64>,
    },
    Acquired(Result<(Finding, Delivery), ErrorCode>),
    /// There may be records. The session answers at once, with `Acquire` or `Pass`.
    Wake,
}

/// High-water marks; a partition whose leader has not replied is left out.
pub type LogEnds = BTreeMap<Address, i64>;

pub type Measured = Box<dyn FnOnce(&mut Core, &mut Outbox<Message>, LogEnds) + Send>;

pub enum QueueMail {
    Request(Box<ShareRequest>),
    Response(ShareResponse),
    Disconnected(CoreId, ConnectionId),
    Queue(Holder, Arc<str>, Address, ToQueue),
    /// A session of this group has ended. It has yet to leave the queues from this partition on.
    Leave(Holder, Arc<str>, Address),
    Session(u64, Address, ToSession),
    /// Asks the leaders of partitions where they end.
    Measure(Vec<Address>, Measured),
    /// From a coordinator on this core, for the leader of the partition.
    Remind(Reminder),
    /// A reminder has reached the leader.
    Reminded(Reminder),
    /// The result of a queue's search for its start.
    Found(u64, Box<QueryResult>),
    /// The result of a call with this ticket.
    Called(u64, Result<Vec<u8>, ErrorCode>),
}

/// What waits for a call. The first number is a queue, a session or a measurement.
pub enum Awaited {
    Load(u64),
    Save(u64, i64),
    Letters(u64, Vec<i64>),
    End(u64, Address),
    Permit(u64),
    Nothing,
}

/// The mail for this core, and its calls in flight.
#[derive(Default)]
pub struct Post {
    pub inbox: VecDeque<QueueMail>,
    pub awaited: BTreeMap<u64, Awaited>,
}

/// Longer than a failover.
const CALL_MS: u64 = 5000;
/// For a call whose result nobody awaits. A later call or a timer makes up for a lost one.
const NOTICE_MS: u64 = 300;
/// With so many calls in flight a core sends no reminder, and reports a lag as unknown.
pub const CALLS_MAX: usize = 20_000;

/// What sessions and queues borrow for one step.
pub struct QueueContext<'a> {
    pub now: Now,
    pub out: &'a mut Outbox<Message>,
    pub core: &'a mut Core,
    pub policies: &'a mut Policies,
    pub queries: &'a mut Queries,
    pub post: &'a mut Post,
    /// Their part of `group_memory_bytes`.
    pub memory: &'a mut Allowance,
}

impl QueueContext<'_> {
    pub fn send(&mut self, to: CoreId, mail: QueueMail) {
        if to == self.core.id {
            self.post.inbox.push_back(mail);
        } else {
            self.out.mail(to, Message::Queue(Box::new(mail)));
        }
    }

    pub fn ask_leader(&mut self, to: Address, call: QueueCall, awaited: Awaited) {
        let is_notice = matches!(awaited, Awaited::Nothing);
        let until_ns = self
            .now
            .plus_ms(if is_notice { NOTICE_MS } else { CALL_MS });
        let calls = &mut self.policies.calls;
        let ticket = calls.begin(to, LeaderCall::Queue(call), Purpose::Queue { until_ns });
        self.post.awaited.insert(ticket, awaited);
    }

    pub fn ask_coordinator(&mut self, group: &str, call: QueueCall, awaited: Awaited) {
        let located = self.core.locate(OFFSETS, group);
        let to = located.map_or((TopicId::ZERO, 0), |(topic, number)| {
            (topic.id, number as i32)
        });
        self.ask_leader(to, call, awaited);
    }

    /// Whether a party may take more of `group_memory_bytes`.
    pub fn has_memory(&self, account: &Account, need: Need) -> bool {
        has_group_bytes(self.memory, account, need, 0)
    }

    /// The holder of a charge now takes `bytes`.
    pub fn count(&mut self, charge: &mut Charge, bytes: usize) {
        self.memory.set(self.memory.own() + bytes - charge.amount());
        charge.set(bytes);
    }
}

/// One deadline for each session, or for each queue.
#[derive(Default)]
pub struct Alarms(BTreeSet<(u64, u64)>);

impl Alarms {
    /// Moves the deadline of `id` from `armed_ns` to `at_ns`; `u64::MAX` is none.
    pub fn set(&mut self, id: u64, armed_ns: &mut u64, at_ns: u64) {
        self.0.remove(&(std::mem::replace(armed_ns, at_ns), id));
        if at_ns < u64::MAX {
            self.0.insert((at_ns, id));
        }
    }

    pub fn next_ns(&self) -> Option<u64> {
        self.0.first().map(|(at_ns, _)| *at_ns)
    }

    pub fn pop_due(&mut self, now: Now) -> Option<u64> {
        self.next_ns().filter(|it| now.reached(*it))?;
        self.0.pop_first().map(|(_, id)| id)
    }
}
