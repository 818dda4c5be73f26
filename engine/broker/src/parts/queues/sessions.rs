//! Share sessions. One lives on the core that its member id hashes to, because a client may use it on
//! several connections. It ends with the connection that has opened it.
//!
//! A request first waits for its acknowledgements. It then visits the partitions that may have records, one
//! at a time, so it locks no more than it can return. Without records it waits until a partition wakes it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::account::{Charge, Need, Resource};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now, TopicId};
use highwater_groups::{Holder, Rejection};
use highwater_meta::config::group::DEAD_LETTER_TOPIC;
use highwater_port::ConnectionId;
use highwater_security::acl::{Operation, ResourceType};
use highwater_security::authorizer::Mode;

use crate::base::envelope::Address;
use crate::base::partition_table::Owner;
use crate::core::Core;
use crate::parts::queues::mail::{
    Alarms, Delivery, PartitionOutcome, QueueContext, QueueMail, ShareRequest, ShareResponse,
    ToQueue, ToSession,
};

pub const SESSION_PARTITIONS_MAX: usize = 20_000;
const REQUESTS_MAX: usize = 4;
/// A response with only errors waits so long, because clients fetch again without a pause.
const ERROR_DELAY_MS: u64 = 10;
const SESSION_BYTES: usize = 2048;
const PARTITION_BYTES: usize = 160;

/// The request that a session is serving.
struct Serving {
    of: Box<ShareRequest>,
    outcomes: BTreeMap<Address, PartitionOutcome>,
    unanswered: usize,
    visiting: Option<Address>,
}

struct Session {
    holder: Holder,
    group: Arc<str>,
    member: Arc<str>,
    connection: (CoreId, ConnectionId),
    /// That of the next request; -1 once it is closing.
    epoch: i32,
    /// With whether it has yet to be visited.
    partitions: BTreeMap<Address, bool>,
    /// Those at which it is not queued. Visits are round-robin, from the one after `cursor`.
    ready: BTreeSet<Address>,
    cursor: Address,
    /// The cores on which it may hold records.
    owners: BTreeSet<CoreId>,
    serving: Option<Serving>,
    waiting: VecDeque<Box<ShareRequest>>,
    armed_ns: u64,
    bytes_charge: Charge,
    _charge: Charge,
}

fn respond(
    cx: &mut QueueContext<'_>,
    to: &ShareRequest,
    result: Result<BTreeMap<Address, PartitionOutcome>, Rejection>,
) {
    cx.send(
        to.core,
        QueueMail::Response(ShareResponse {
            request: to.request,
            group: Arc::clone(&to.group),
            result,
        }),
    );
}

/// Requests do not repeat the partitions of their session, so each visit checks the rights again.
fn check_rights(core: &Core, request: &ShareRequest, (topic, _): Address) -> Result<(), ErrorCode> {
    let security = &core.image.security;
    if security.mode != Mode::Enforce || mutant("Q08") {
        return Ok(());
    }
    let may = |operation, resource| {
        request
            .subject
            .as_ref()
            .is_some_and(|it| security.acls.decide(it, operation, resource).allows())
    };
    let name = &core
        .table
        .by_id(topic)
        .ok_or(ErrorCode::UnknownTopicId)?
        .name;
    let letters = core.image.group_text(&request.group, &DEAD_LETTER_TOPIC);
    let is_allowed = may(Operation::Read, (ResourceType::Topic, &**name))
        && may(Operation::Read, (ResourceType::Group, &request.group))
        && (letters.is_empty() || may(Operation::Write, (ResourceType::Topic, letters)));
    is_allowed
        .then_some(())
        .ok_or(ErrorCode::TopicAuthorizationFailed)
}

impl Serving {
    fn visited(&mut self, now: Now, partition: Address, result: Result<Delivery, ErrorCode>) {
        self.visiting = None;
        let demand = &mut self.of.demand;
        match result {
            Ok(it) if it.records == 0 => {}
            Ok(it) => {
                demand.records -= it.records;
                demand.bytes = demand.bytes.saturating_sub(it.bytes);
                demand.has_some = true;
                self.outcomes.entry(partition).or_default().delivery = it;
            }
            Err(code) => {
                self.of.until_ns = self.of.until_ns.min(now.plus_ms(ERROR_DELAY_MS));
                self.outcomes.entry(partition).or_default().error = Some(code);
            }
        }
    }

    fn has_visited(&self, partition: &Address) -> bool {
        self.outcomes
            .get(partition)
            .is_some_and(|it| it.error.is_some() || it.delivery.records > 0)
    }
}

impl Session {
    fn send(
        &mut self,
        cx: &mut QueueContext<'_>,
        partition: Address,
        message: ToQueue,
    ) -> Result<(), ErrorCode> {
        let topic = cx
            .core
            .table
            .by_id(partition.0)
            .ok_or(ErrorCode::UnknownTopicId)?;
        let core = match topic.owner(partition.1, cx.core.cores) {
            Some(Owner::Here(_)) => cx.core.id,
            Some(Owner::Elsewhere(core)) => core,
            Some(Owner::Offline) => return Err(ErrorCode::KafkaStorageError),
            Some(Owner::OtherNode) => return Err(ErrorCode::NotLeaderOrFollower),
            None => return Err(ErrorCode::UnknownTopicOrPartition),
        };
        self.owners.insert(core);
        cx.send(
            core,
            QueueMail::Queue(self.holder, Arc::clone(&self.group), partition, message),
        );
        Ok(())
    }

    fn begin(&mut self, cx: &mut QueueContext<'_>, mut of: Box<ShareRequest>) -> Serving {
        if of.epoch == 0 {
            self.partitions.clear();
            self.ready.clear();
        }
        for partition in std::mem::take(&mut of.added) {
            self.partitions
                .entry(partition)
                .or_insert_with(|| self.ready.insert(partition));
        }
        for partition in std::mem::take(&mut of.forgotten) {
            self.partitions.remove(&partition);
            self.ready.remove(&partition);
        }
        let mut outcomes = BTreeMap::new();
        let mut unanswered = 0;
        for (partition, checked) in std::mem::take(&mut of.acknowledgements) {
            let sent = checked.and_then(|all| {
                check_rights(cx.core, &of, partition)?;
                Ok(self.send(cx, partition, ToQueue::Acknowledge(all))?)
            });
            unanswered += usize::from(sent.is_ok());
            outcomes.insert(
                partition,
                PartitionOutcome {
                    unacknowledged: sent.err(),
                    ..PartitionOutcome::default()
                },
            );
        }
        Serving {
            of,
            outcomes,
            unanswered,
            visiting: None,
        }
    }

    /// Takes the next step of a request, and returns whether its response is complete.
    fn serve(&mut self, cx: &mut QueueContext<'_>, it: &mut Serving) -> bool {
        while it.unanswered == 0 && it.visiting.is_none() {
            let demand = it.of.demand;
            if demand.records <= 0 || demand.bytes == 0 {
                return true;
            }
            let later = self
                .ready
                .range((Bound::Excluded(self.cursor), Bound::Unbounded));
            let Some(&partition) = later.chain(&self.ready).find(|next| !it.has_visited(next))
            else {
                return demand.has_some
                    || cx.now.reached(it.of.until_ns)
                    || !self.waiting.is_empty();
            };
            self.ready.remove(&partition);
            self.cursor = partition;
            let is_new = self.partitions.insert(partition, false) == Some(true);
            let account = it.of.account.clone();
            let acquire = ToQueue::Acquire {
                account,
                demand,
                is_new,
            };
            match check_rights(cx.core, &it.of, partition)
                .and_then(|()| self.send(cx, partition, acquire))
            {
                Ok(()) => it.visiting = Some(partition),
                Err(code) => it.visited(cx.now, partition, Err(code)),
            }
        }
        false
    }

    fn advance(&mut self, cx: &mut QueueContext<'_>) {
        while let Some(mut it) = self
            .serving
            .take()
            .or_else(|| self.waiting.pop_front().map(|of| self.begin(cx, of)))
        {
            if !self.serve(cx, &mut it) {
                self.serving = Some(it);
                return;
            }
            self.ready.extend(
                it.outcomes
                    .keys()
                    .filter(|partition| it.has_visited(partition)),
            );
            respond(cx, &it.of, Ok(it.outcomes));
        }
    }

    fn receive(&mut self, cx: &mut QueueContext<'_>, partition: Address, message: ToSession) {
        const SERVING: &str = "a request waits for its replies";
        match message {
            ToSession::Acknowledged(result) => {
                let it = self.serving.as_mut().expect(SERVING);
                it.unanswered -= 1;
                it.outcomes.entry(partition).or_default().unacknowledged =
                    result.err().map(Rejection::from);
            }
            ToSession::Acquired(result) => self
                .serving
                .as_mut()
                .expect(SERVING)
                .visited(cx.now, partition, result),
            ToSession::Wake => {
                if self.partitions.contains_key(&partition) {
                    self.ready.insert(partition);
                }
                // A response with records is about to leave, and must not be held up by wakes.
                if let Some(it) = self.serving.as_mut().filter(|it| it.of.demand.has_some) {
                    it.of.demand.records = 0;
                }
                self.advance(cx);
                if self
                    .serving
                    .as_ref()
                    .is_none_or(|it| it.visiting != Some(partition))
                {
                    // Without an owner there is no queue that waits for this.
                    let _ = self.send(cx, partition, ToQueue::Pass);
                }
            }
        }
    }
}

/// The sessions of one core.
#[derive(Default)]
pub struct Sessions {
    all: BTreeMap<u64, Session>,
    by_name: BTreeMap<(Arc<str>, Arc<str>), u64>,
    by_connection: BTreeSet<((CoreId, ConnectionId), u64)>,
    last_id: u64,
    pub alarms: Alarms,
}

impl Sessions {
    fn open(&mut self, core: CoreId, it: &ShareRequest) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.by_name
            .insert((Arc::clone(&it.group), Arc::clone(&it.member)), id);
        self.all.insert(
            id,
            Session {
                holder: Holder { core, session: id },
                group: Arc::clone(&it.group),
                member: Arc::clone(&it.member),
                connection: (it.core, it.request.connection),
                epoch: 0,
                partitions: BTreeMap::new(),
                ready: BTreeSet::new(),
                cursor: (TopicId::ZERO, 0),
                owners: BTreeSet::new(),
                serving: None,
                waiting: VecDeque::new(),
                armed_ns: u64::MAX,
                bytes_charge: it.account.charge(Resource::GroupBytes, 0),
                _charge: it.account.charge(Resource::ShareSessions, 1),
            },
        );
        id
    }

    fn admit(
        &mut self,
        cx: &QueueContext<'_>,
        it: &ShareRequest,
    ) -> Result<&mut Session, ErrorCode> {
        let sessions_max = cx.core.node.config.group_share_max_share_sessions as usize;
        let id = match self
            .by_name
            .get(&(Arc::clone(&it.group), Arc::clone(&it.member)))
        {
            Some(id) => *id,
            None if it.epoch != 0 => return Err(ErrorCode::ShareSessionNotFound),
            None if !it.account.has_room(Resource::ShareSessions, sessions_max)
                || !cx.has_memory(&it.account, Need::New) =>
            {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            None => self.open(cx.core.id, it),
        };
        let session = self.all.get_mut(&id).expect("a name has its session");
        if ![0, -1, session.epoch].contains(&it.epoch) || session.waiting.len() >= REQUESTS_MAX {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let added = it
            .added
            .iter()
            .filter(|it| !session.partitions.contains_key(it))
            .count();
        let is_too_large =
            it.epoch != 0 && session.partitions.len() + added > SESSION_PARTITIONS_MAX;
        if session.epoch != 0
            && added > 0
            && (is_too_large || !cx.has_memory(&it.account, Need::Growth))
        {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        if it.epoch == 0 {
            self.by_connection.remove(&(session.connection, id));
            session.connection = (it.core, it.request.connection);
            self.by_connection.insert((session.connection, id));
        }
        session.epoch = if it.epoch < 0 {
            -1
        } else {
            it.epoch.checked_add(1).unwrap_or(1)
        };
        Ok(session)
    }

    pub fn request(&mut self, cx: &mut QueueContext<'_>, request: Box<ShareRequest>) {
        match self.admit(cx, &request) {
            Ok(session) => {
                session.waiting.push_back(request);
                let id = session.holder.session;
                self.advance(cx, id);
            }
            Err(code) => respond(cx, &request, Err(code.into())),
        }
    }

    pub fn receive(
        &mut self,
        cx: &mut QueueContext<'_>,
        id: u64,
        partition: Address,
        message: ToSession,
    ) {
        if let Some(session) = self.all.get_mut(&id) {
            session.receive(cx, partition, message);
            self.advance(cx, id);
        }
    }

    pub fn advance(&mut self, cx: &mut QueueContext<'_>, id: u64) {
        let session = self
            .all
            .get_mut(&id)
            .expect("an ended session has no alarm");
        session.advance(cx);
        let parked = session
            .serving
            .as_ref()
            .filter(|it| it.unanswered == 0 && it.visiting.is_none());
        self.alarms.set(
            id,
            &mut session.armed_ns,
            parked.map_or(u64::MAX, |it| it.of.until_ns),
        );
        cx.count(
            &mut session.bytes_charge,
            SESSION_BYTES
                + 2 * (session.group.len() + session.member.len())
                + PARTITION_BYTES * session.partitions.len(),
        );
        if session.epoch < 0 && session.serving.is_none() {
            self.end(cx, id);
        }
    }

    pub fn disconnected(&mut self, cx: &mut QueueContext<'_>, connection: (CoreId, ConnectionId)) {
        while let Some(&(_, id)) = self
            .by_connection
            .range((connection, 0)..=(connection, u64::MAX))
            .next()
        {
            self.end(cx, id);
        }
    }

    fn end(&mut self, cx: &mut QueueContext<'_>, id: u64) {
        let mut session = self.all.remove(&id).expect("a session ends once");
        self.alarms.set(id, &mut session.armed_ns, u64::MAX);
        cx.count(&mut session.bytes_charge, 0);
        for request in session
            .serving
            .map(|it| it.of)
            .into_iter()
            .chain(session.waiting)
        {
            respond(cx, &request, Err(ErrorCode::ShareSessionNotFound.into()));
        }
        for core in session.owners {
            cx.send(
                core,
                QueueMail::Leave(
                    session.holder,
                    Arc::clone(&session.group),
                    (TopicId::ZERO, 0),
                ),
            );
        }
        self.by_connection.remove(&(session.connection, id));
        self.by_name.remove(&(session.group, session.member));
    }
}
