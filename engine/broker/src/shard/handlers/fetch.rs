//! Fetch (key 1): sorts out the session and begins the first round.

use std::sync::Arc;

use highwater_base::account::Resource;
use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, TopicId};
use highwater_wire::fetch::FetchRequest;

use super::{Context, Handled, Owners};
use crate::base::fetch::pending::{PendingFetch, SessionAnswer};
use crate::base::fetch::session::{
    FetchSession, FetchTarget, PartitionName, Position, Revision, SessionRequest,
};
use crate::base::partition_table::Owner;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::fetch::answer::refuse;
use crate::parts::fetch::nearest::note_rack;
use crate::parts::fetch::subscription::Subscription;
use crate::parts::fetch::subscriptions::end_session;
use crate::parts::fetch::table::Fetches;
use crate::policies::quotas::fetch_bytes_max;

/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;
/// First version with sessions.
const SESSION_FROM: i16 = 7;
/// Longest time a fetch may wait, whatever it wants.
const WAIT_MS_MAX: i32 = 60_000;
/// What a partition weighs for steering: what will be read is not known yet, so that all weigh the same.
const PARTITION_WEIGHT: u64 = 1024;
/// The partitions that an average request counts for steering, at most.
const PARTITIONS_COUNTED: u64 = 4;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(FetchRequest::parse)?;
    let (core, fetches) = (&mut *cx.core, &mut *cx.fetches);
    let request = arrived.request;
    let mut fetch = fetches.entry(core, request);
    match session_of(core, fetches, &request, &decoded, &mut fetch.targets) {
        Ok(session) => fetch.session = session,
        Err(code) => {
            fetches.recycle(fetch);
            refuse(core, &request, code, cx.out);
            return Ok(());
        }
    }
    fetch.isolation = Isolation::from_code(decoded.isolation_level);
    let rack = note_rack(core, &request, decoded.rack_id);
    fetch.subscription =
        fetches
            .subscriptions
            .borrow(core, cx.now, request.connection, fetch.isolation, rack);
    subscribe(
        core,
        fetches.subscriptions.get(fetch.subscription),
        &decoded,
        &mut fetch,
    );
    if core.cores > 1 {
        count_traffic(core, &fetch);
    }
    let wanted_max = usize::try_from(decoded.max_bytes).unwrap_or(0);
    fetch.bytes_max = wanted_max.min(fetch_bytes_max(core, &request));
    // More than one answer can hold would never come together.
    let wanted_min = usize::try_from(decoded.min_bytes).unwrap_or(0);
    fetch.bytes_min = wanted_min.min(fetch.bytes_max);
    let wait_ms = decoded.max_wait_ms.clamp(0, WAIT_MS_MAX);
    fetch.deadline_ns = cx.now.plus_ms(wait_ms as u64);
    fetch.last_round = wait_ms == 0;
    cx.fetch(|all, cx| all.begin(cx, fetch));
    Ok(())
}

/// Brings the connection's session up to date and lists the partitions that the request names.
fn session_of(
    core: &mut Core,
    fetches: &mut Fetches,
    request: &Request,
    decoded: &FetchRequest<'_>,
    targets: &mut Vec<FetchTarget>,
) -> Result<SessionAnswer, ErrorCode> {
    targets.clear();
    let by_id = request.version >= TOPIC_ID_FROM;
    let wanted = SessionRequest::of(decoded.session_id, decoded.session_epoch);
    if let SessionRequest::Continue { id, epoch } = wanted {
        list_targets(core, fetches, decoded, by_id, targets);
        let (connection, accounts) = core.connections.with_accounts(request.connection);
        let session = connection.and_then(|connection| connection.session.as_mut());
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        session.advance(id, epoch)?;
        let updated = targets
            .iter_mut()
            .try_for_each(|target| session.update(target));
        if !session.charge_growth(accounts, fetches.session_partitions_max()) {
            end_session(core, request);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        updated?;
        return Ok(SessionAnswer::Incremental(id));
    }
    list_targets(core, fetches, decoded, by_id, targets);
    end_session(core, request);
    let opens = wanted == SessionRequest::Open && request.version >= SESSION_FROM;
    let session = if opens && !targets.is_empty() {
        open_session(core, fetches, request, targets)
    } else {
        None
    };
    let id = session.as_ref().map_or(0, FetchSession::id);
    if let Some(connection) = core.connections.get_mut(request.connection) {
        core.counters.fetch_sessions += u64::from(session.is_some());
        connection.session = session;
    }
    Ok(SessionAnswer::Full(id))
}

/// Brings the subscription up to date with the request, and removes forgotten partitions from the session.
fn subscribe(
    core: &mut Core,
    subscription: &mut Subscription,
    decoded: &FetchRequest<'_>,
    fetch: &mut PendingFetch,
) {
    let connection = core.connections.get_mut(fetch.request.connection);
    let session = connection.and_then(|connection| connection.session.as_mut());
    let former = std::mem::replace(
        &mut subscription.revision,
        session.as_ref().map(|it| it.revision()),
    );
    let (SessionAnswer::Incremental(id), Some(session)) = (fetch.session, session) else {
        fetch.wanted_partitions = fetch.targets.len();
        return subscription.list_all(fetch);
    };
    if former
        == Some(Revision {
            id,
            next_epoch: decoded.session_epoch,
        })
    {
        fetch
            .targets
            .iter()
            .for_each(|target| subscription.update(target));
    } else {
        subscription.forget_all();
        session
            .targets()
            .for_each(|target| subscription.update(target));
    }
    fetch.targets.clear();
    for forgotten in decoded.forgotten_topics_data.iter() {
        let topic = match forgotten.topic {
            "" => Arc::default(),
            name => Arc::from(name),
        };
        let mut name = PartitionName {
            partition: 0,
            topic_id: forgotten.topic_id,
            topic,
        };
        for partition in forgotten.partitions.iter() {
            name.partition = partition;
            session.forget(&name);
            subscription.forget(&name);
        }
    }
    fetch.wanted_partitions = session.partition_count();
}

/// A session, unless the party has its share of them or the list is too long: then the client
/// gets session id 0 and goes on without one, as with any broker whose sessions are taken.
fn open_session(
    core: &mut Core,
    fetches: &mut Fetches,
    request: &Request,
    targets: &mut [FetchTarget],
) -> Option<FetchSession> {
    let account = core.connections.account(request.connection)?;
    if account.has_room(Resource::FetchSessions, core.node.config.fetch_sessions_max) {
        let mut session = FetchSession::open(account, fetches.new_session_id(core), targets)?;
        if session.charge_growth(&core.connections.accounts, fetches.session_partitions_max()) {
            return Some(session);
        }
    }
    core.counters.fetch_sessions_refused += 1;
    None
}

/// The partitions named in a request. Topics that are known keep their name without a copy.
fn list_targets(
    core: &Core,
    fetches: &Fetches,
    decoded: &FetchRequest<'_>,
    by_id: bool,
    targets: &mut Vec<FetchTarget>,
) {
    for topic in decoded.topics.iter() {
        let name = if by_id {
            fetches.unnamed_topic()
        } else {
            match core.table.by_name(topic.topic) {
                Some(entry) => Arc::clone(&entry.name),
                None => Arc::from(topic.topic),
            }
        };
        for partition in topic.partitions.iter() {
            targets.push(FetchTarget {
                name: PartitionName {
                    partition: partition.partition,
                    topic_id: if by_id { topic.topic_id } else { TopicId::ZERO },
                    topic: Arc::clone(&name),
                },
                position: Position {
                    offset: partition.fetch_offset,
                    leader_epoch: partition.current_leader_epoch,
                    last_fetched_epoch: partition.last_fetched_epoch,
                    bytes_max: partition.partition_max_bytes,
                },
                session_place: 0,
                place: 0,
            });
        }
    }
}

/// Counts the owners of a consumer's partitions for steering. A consumer with many is counted in few of its
/// requests, so that idle partitions add nothing to the average request.
fn count_traffic(core: &mut Core, fetch: &PendingFetch) {
    let period = (fetch.wanted_partitions as u64)
        .div_ceil(PARTITIONS_COUNTED)
        .max(1);
    let Some(connection) = core.connections.get_mut(fetch.request.connection) else {
        return;
    };
    if fetch.request.sequence < connection.weigh_fetch_at {
        return;
    }
    connection.weigh_fetch_at = fetch.request.sequence + period;
    let session = connection.session.take();
    let named = if session.is_some() {
        &[][..]
    } else {
        &fetch.targets
    };
    for FetchTarget { name, .. } in session.iter().flat_map(FetchSession::targets).chain(named) {
        let entry = if fetch.request.version >= TOPIC_ID_FROM {
            core.table.by_id(name.topic_id)
        } else {
            core.table.by_name(&name.topic)
        };
        let owner = match entry.and_then(|entry| entry.owner(name.partition, core.cores)) {
            Some(Owner::Here(_) | Owner::Offline | Owner::OtherNode) => core.id,
            Some(Owner::Elsewhere(owner)) => owner,
            None => continue,
        };
        connection.count_traffic(owner, core.cores, PARTITION_WEIGHT);
    }
    connection.session = session;
}
