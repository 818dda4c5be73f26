//! Fetch (key 1): sorts out the session and begins the first round.

use std::sync::Arc;

use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, Now, TopicId};
use highwater_port::Outbox;
use highwater_wire::DecodeError;
use highwater_wire::fetch::FetchRequest;

use crate::fetch::answer::refuse;
use crate::fetch::nearest::{Source, find_sources};
use crate::fetch::pending::SessionAnswer;
use crate::fetch::session::{FetchSession, FetchTarget, SessionRequest};
use crate::fetch::table::Fetches;
use crate::message::Message;
use crate::partition_table::Owner;
use crate::request::{Arrived, Request};
use crate::shard::Shard;
use crate::shard::core::Core;

/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;
/// First version with sessions.
const SESSION_FROM: i16 = 7;
/// Longest time a fetch may wait, whatever it wants.
const WAIT_MS_MAX: i32 = 60_000;
/// What a partition weighs for steering: what will be read is not known yet, so that all weigh the same.
const PARTITION_WEIGHT: u64 = 1024;

pub(super) fn handle(
    shard: &mut Shard,
    now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let decoded = arrived.decode(FetchRequest::parse)?;
    let Shard { core, fetches, .. } = shard;
    let request = arrived.request;
    let mut fetch = fetches.entry(core, request);
    match session_of(core, fetches, &request, &decoded, &mut fetch.targets) {
        Ok(session) => fetch.session = session,
        Err(code) => {
            fetches.recycle(fetch);
            refuse(core, &request, code, out);
            return Ok(());
        }
    }
    find_sources(core, (now, decoded.rack_id), &mut fetch);
    count_traffic(core, &request, &fetch.targets);
    let wanted_max = usize::try_from(decoded.max_bytes).unwrap_or(0);
    fetch.bytes_max = wanted_max.min(core.fetch_bytes_max(&request));
    // More than one answer can hold would never come together.
    let wanted_min = usize::try_from(decoded.min_bytes).unwrap_or(0);
    fetch.bytes_min = wanted_min.min(fetch.bytes_max);
    let wait_ms = decoded.max_wait_ms.clamp(0, WAIT_MS_MAX);
    fetch.deadline_ns = now.plus_ms(wait_ms as u64);
    fetch.last_round = wait_ms == 0;
    fetch.isolation = Isolation::from_code(decoded.isolation_level);
    fetches.begin(core, now, fetch, out);
    Ok(())
}

/// Brings the connection's session up to date and lists what is to be fetched.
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
        // The list of what changed first, then of everything: the same memory serves both.
        list_targets(core, fetches, decoded, by_id, targets);
        let connection = core.connections.get_mut(request.connection);
        let session = connection.and_then(|connection| connection.session.as_mut());
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        session.advance(id, epoch)?;
        for target in targets.drain(..) {
            session.update(target)?;
        }
        for topic in decoded.forgotten_topics_data.iter() {
            let name: Arc<str> = Arc::from(topic.topic);
            for partition in topic.partitions.iter() {
                session.forget(topic.topic_id, &name, partition);
            }
        }
        session.drop_forgotten();
        targets.extend(session.targets().cloned());
        return Ok(SessionAnswer::Incremental(id));
    }
    list_targets(core, fetches, decoded, by_id, targets);
    end_session(core, request);
    let opens = wanted == SessionRequest::Open && request.version >= SESSION_FROM;
    let session = if opens && !targets.is_empty() {
        open_session(core, fetches, targets)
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

fn end_session(core: &mut Core, request: &Request) {
    let connection = core.connections.get_mut(request.connection);
    if connection.is_some_and(|connection| connection.session.take().is_some()) {
        core.counters.fetch_sessions -= 1;
    }
}

/// A session, unless this core has its share of them or the list is too long: then the client
/// gets session id 0 and goes on without one, as with any broker whose sessions are taken.
fn open_session(
    core: &mut Core,
    fetches: &mut Fetches,
    targets: &mut [FetchTarget],
) -> Option<FetchSession> {
    let share = core.node.config.fetch_sessions_max.div_ceil(core.cores);
    if core.counters.fetch_sessions >= share as u64 {
        core.counters.fetch_sessions_refused += 1;
        return None;
    }
    FetchSession::open(fetches.new_session_id(core), targets)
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
                topic_id: if by_id { topic.topic_id } else { TopicId::ZERO },
                topic: Arc::clone(&name),
                partition: partition.partition,
                offset: partition.fetch_offset,
                leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                bytes_max: partition.partition_max_bytes,
                session_place: 0,
                source: Source::default(),
                stays: false,
            });
        }
    }
}

fn count_traffic(core: &mut Core, request: &Request, targets: &[FetchTarget]) {
    for target in targets {
        let entry = if request.version >= TOPIC_ID_FROM {
            core.table.by_id(target.topic_id)
        } else {
            core.table.by_name(&target.topic)
        };
        let owner = entry.and_then(|entry| entry.owner(target.partition, core.cores));
        let owner = match owner {
            Some(Owner::Here(_) | Owner::Offline | Owner::OtherNode) => core.id,
            Some(Owner::Elsewhere(owner)) => owner,
            None => continue,
        };
        core.count_traffic(request, owner, PARTITION_WEIGHT);
    }
}
