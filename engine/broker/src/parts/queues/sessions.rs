//! The share sessions of one core. One lives on the core that its member id hashes to, because a client may
//! use it on several connections. It ends with the connection that has opened it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::account::{Charge, Need, Resource};
use highwater_base::{CoreId, ErrorCode};
use highwater_port::ConnectionId;

use crate::base::envelope::Address;
use crate::parts::queues::mail::{Alarms, QueueContext, ShareRequest, ToSession};
use crate::parts::queues::session::{Session, respond};

pub const SESSION_PARTITIONS_MAX: usize = 20_000;
const REQUESTS_MAX: usize = 4;
const SESSION_BYTES: usize = 2048;
const PARTITION_BYTES: usize = 160;

/// A session in the table.
struct Entry {
    session: Session,
    connection: (CoreId, ConnectionId),
    /// That of the next request; -1 once it is closing.
    epoch: i32,
    armed_ns: u64,
    bytes_charge: Charge,
    _charge: Charge,
}

/// The sessions of one core.
#[derive(Default)]
pub struct Sessions {
    all: BTreeMap<u64, Entry>,
    by_name: BTreeMap<(Arc<str>, Arc<str>), u64>,
    by_connection: BTreeSet<((CoreId, ConnectionId), u64)>,
    last_id: u64,
    pub alarms: Alarms,
}

impl Sessions {
    fn open(&mut self, cx: &mut QueueContext<'_>, it: &ShareRequest) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.by_name
            .insert((Arc::clone(&it.group), Arc::clone(&it.member)), id);
        self.all.insert(
            id,
            Entry {
                session: Session::new(cx, id, it),
                connection: (it.core, it.request.connection),
                epoch: 0,
                armed_ns: u64::MAX,
                bytes_charge: it.account.charge(Resource::GroupBytes, 0),
                _charge: it.account.charge(Resource::ShareSessions, 1),
            },
        );
        id
    }

    fn admit(&mut self, cx: &mut QueueContext<'_>, it: &ShareRequest) -> Result<u64, ErrorCode> {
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
            None => self.open(cx, it),
        };

        let entry = self.all.get_mut(&id).expect("a name has its session");
        if ![0, -1, entry.epoch].contains(&it.epoch) || entry.session.waiting.len() >= REQUESTS_MAX
        {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let schedule = &entry.session.schedule;
        let added = it.added.iter().filter(|it| !schedule.has(it)).count();
        let is_too_large =
            it.epoch != 0 && schedule.partition_count() + added > SESSION_PARTITIONS_MAX;
        if entry.epoch != 0
            && added > 0
            && (is_too_large || !cx.has_memory(&it.account, Need::Growth))
        {
            return Err(ErrorCode::ShareSessionLimitReached);
        }

        if it.epoch == 0 {
            self.by_connection.remove(&(entry.connection, id));
            entry.connection = (it.core, it.request.connection);
            self.by_connection.insert((entry.connection, id));
        }
        entry.epoch = if it.epoch < 0 {
            -1
        } else {
            it.epoch.checked_add(1).unwrap_or(1)
        };
        Ok(id)
    }

    /// Changes a session, unless it has ended, and lets it go on.
    fn with(
        &mut self,
        cx: &mut QueueContext<'_>,
        id: u64,
        change: impl FnOnce(&mut Session, &mut QueueContext<'_>),
    ) {
        if let Some(entry) = self.all.get_mut(&id) {
            change(&mut entry.session, cx);
            self.advance(cx, id);
        }
    }

    pub fn request(&mut self, cx: &mut QueueContext<'_>, request: Box<ShareRequest>) {
        match self.admit(cx, &request) {
            Ok(id) => self.with(cx, id, |session, _| session.waiting.push_back(request)),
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
        self.with(cx, id, |session, cx| {
            session.receive(cx, partition, message)
        });
    }

    /// The coordinator has replied to a request for the permit.
    pub fn permit_decided(&mut self, cx: &mut QueueContext<'_>, id: u64, error: Option<ErrorCode>) {
        let is_granted = error.is_none();
        self.with(cx, id, |session, cx| {
            session.schedule.permit_decided(cx.now, is_granted)
        });
    }

    pub fn advance(&mut self, cx: &mut QueueContext<'_>, id: u64) {
        let entry = self
            .all
            .get_mut(&id)
            .expect("an ended session has no alarm");
        let session = &mut entry.session;
        let wake_ns = session.advance(cx);
        self.alarms.set(id, &mut entry.armed_ns, wake_ns);

        let names_bytes = 2 * (session.group.len() + session.member.len());
        let bytes = SESSION_BYTES + names_bytes + PARTITION_BYTES * session.schedule.entries();
        cx.count(&mut entry.bytes_charge, bytes);
        if entry.epoch < 0 && !session.is_serving() {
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
        let mut entry = self.all.remove(&id).expect("a session ends once");
        self.alarms.set(id, &mut entry.armed_ns, u64::MAX);
        cx.count(&mut entry.bytes_charge, 0);
        entry.session.end(cx);
        self.by_connection.remove(&(entry.connection, id));
        self.by_name
            .remove(&(entry.session.group, entry.session.member));
    }
}
