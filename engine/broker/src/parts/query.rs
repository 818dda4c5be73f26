//! Queries of single partitions: ListOffsets, OffsetForLeaderEpoch, DeleteRecords, DescribeLogDirs.
//!
//! A request gathers one reply per partition ([`Gather`]); each query runs on the core that owns the
//! partition and may have to wait for the disk there.

mod ages;
mod deletions;
mod gaps;
mod in_bucket;
mod list_offset;
mod look_up;
mod preview;
#[cfg(test)]
mod tests;
mod timestamps;

use std::collections::BTreeMap;

use self::ages::{AGE_SEARCH, AgeSearch};
use self::list_offset::list_offset;
use self::timestamps::OWN_SEARCH;
use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Marker;
use highwater_base::{CoreId, Epoch, ErrorCode, Now, Offset, TopicId};
use highwater_compaction::Request;
use highwater_meta::change::Deletion;
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::base::log_map::LogMap;
use crate::base::message::{Message, Query, QueryPart, QueryResult, ReplyTo};
use crate::base::partition_table::Owner;
use crate::base::reads::{PendingLookup, PendingTrim};
use crate::base::request::HeldRequest;
use crate::base::slab::Slab;
use crate::base::timeouts::deadline_ns;
use crate::base::unpacking::{Waiting, WaitingSearch};
use crate::core::access::Permit;
use crate::core::gather::{Finish, Gather, Gathers, Replies};
use crate::core::{Core, Encoder};
use crate::parts::query::look_up::{Visited, look_up, lookup_failed, visit};
use crate::parts::query::timestamps::{OPERATIONS_THREAD, PendingTimestamps};
use crate::policies::Policies;

/// ListOffsets: the high-water mark.
pub const LATEST: i64 = -1;
/// ListOffsets: the log start.
pub const EARLIEST: i64 = -2;
/// ListOffsets: the record with the largest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;
/// ListOffsets: the first offset on local disks (KIP-405).
pub const EARLIEST_LOCAL: i64 = -4;
/// ListOffsets: the last offset in tiered storage (KIP-1005).
pub const LATEST_TIERED: i64 = -5;
/// ListOffsets: the first offset not yet uploaded (KIP-1023).
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Partitions one request may query; more is an error for each of them.
pub const QUERIES_MAX: usize = 100_000;

/// A query as a handler puts it: the topic, or why there is none, the partition, and what of it.
pub type TopicQuery = (Result<Permit<TopicId>, ErrorCode>, i32, Query);

/// An operator's query that another part of the shard performs at the end of the turn.
#[derive(Clone, Copy, Debug)]
pub enum Command {
    AcceptLoss,
    Abort(Marker),
}

/// The queries of a core's clients, and those that its partitions have not answered.
#[derive(Default)]
pub struct Queries {
    gathers: Gathers<QueryResult>,
    timestamps: Slab<PendingTimestamps>,
    /// DeleteRecords that wait for the ledger, by log.
    trims: LogMap<Vec<PendingTrim>>,
    /// The deletions of this turn, for the metadata: the highest offset for each partition.
    deletions: BTreeMap<(TopicId, i32), Deletion>,
    /// Each waits for one lookup by time, so the limits on lookups apply.
    age_searches: Slab<AgeSearch>,
    commands: Vec<(ReplyTo, LogId, Command)>,
}

impl Queries {
    /// There is a new log.
    pub fn open_log(&mut self, log: LogId) {
        self.trims.open(log);
    }

    /// Sends all queries of a request; `encode` writes the response from their replies. `timeout_ms` is
    /// that of the request.
    pub fn gather(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        held: HeldRequest,
        encode: Encoder<Replies<QueryResult>>,
        (queries, timeout_ms): (Vec<TopicQuery>, Option<i32>),
        out: &mut Outbox<Message>,
    ) {
        let finish: Finish<_> =
            Box::new(move |core, out, held, all| held.respond(core, out, encode, &all));
        self.gather_for(core, policies, held, finish, (queries, timeout_ms), out);
    }

    /// The same for a response that needs more than the request and the replies.
    pub fn gather_for(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        held: HeldRequest,
        finish: Finish<QueryResult>,
        (mut queries, timeout_ms): (Vec<TopicQuery>, Option<i32>),
        out: &mut Outbox<Message>,
    ) {
        if queries.len() > QUERIES_MAX {
            let refused = Err(ErrorCode::InvalidRequest);
            queries.iter_mut().for_each(|(topic, ..)| *topic = refused);
        }
        let gather = Gather::new(held, finish, queries.len());
        if queries.is_empty() {
            return gather.respond(core, out);
        }
        let key = self.gathers.open(gather);
        if queries.iter().any(|(.., query)| may_wait(query)) && !mutant("B95") {
            self.gathers
                .set_deadline(key, deadline_ns(core.meters.now_ns(), timeout_ms));
        }

        let ticket = key.to_ticket();
        let mut elsewhere: BTreeMap<CoreId, Vec<QueryPart>> = BTreeMap::new();
        for (index, (topic, partition, query)) in queries.into_iter().enumerate() {
            let index = index as u32;
            let part = |topic_id| QueryPart {
                index,
                topic_id,
                partition,
                query,
            };
            let owner = topic.map(Permit::place).and_then(|id| {
                let owner = core.owner_of(id, partition);
                Ok((part(id), owner.ok_or(ErrorCode::UnknownTopicOrPartition)?))
            });
            match owner {
                Err(code) => self.replied(core, ticket, [(index, QueryResult::Error(code))], out),
                Ok((part, Owner::Elsewhere(owner))) => {
                    elsewhere.entry(owner).or_default().push(part)
                }
                Ok((part, _)) => self.run_for(core, policies, core.id, ticket, &[part], out),
            }
        }
        for (owner, parts) in elsewhere {
            out.mail(owner, Message::Query { ticket, parts });
        }
    }

    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        self.gathers.deadline_ns()
    }

    /// Responds to the requests whose timeouts have passed. What they wait for goes on.
    pub fn expire(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        let timed_out = || QueryResult::Error(ErrorCode::RequestTimedOut);
        while let Some(gather) = self.gathers.pop_overdue(now, timed_out) {
            gather.respond(core, out);
        }
    }

    /// A core queries partitions of this one.
    pub fn run_for(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        from: CoreId,
        ticket: u64,
        parts: &[QueryPart],
        out: &mut Outbox<Message>,
    ) {
        for part in parts {
            let reply_to = ReplyTo {
                core: from,
                ticket,
                index: part.index,
            };
            match core.owner_of(part.topic_id, part.partition) {
                Some(Owner::Here(log)) => self.run(core, policies, reply_to, log, &part.query, out),
                Some(Owner::Offline) => {
                    let reply = offline(core, part.topic_id, part.partition, &part.query);
                    self.reply(core, reply_to, reply, out);
                }
                Some(Owner::Elsewhere(_) | Owner::OtherNode) | None => {
                    let reply = QueryResult::Error(ErrorCode::NotLeaderOrFollower);
                    self.reply(core, reply_to, reply, out);
                }
            }
        }
    }

    fn run(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        reply_to: ReplyTo,
        log: LogId,
        query: &Query,
        out: &mut Outbox<Message>,
    ) {
        let may_answer = match query {
            // A consumer begins to read before the end is known.
            Query::ListOffset {
                timestamp: EARLIEST | EARLIEST_LOCAL,
                ..
            } => core.check_leads(log),
            Query::ListOffset { .. }
            | Query::DeleteRecords { .. }
            | Query::Compact { .. }
            | Query::Preview { .. } => core.check_knows_end(log),
            Query::EpochEnd { .. } | Query::AcceptLoss | Query::Abort(_) => core.check_leads(log),
            // Every replica has these.
            Query::LogSize | Query::Producers | Query::MakeGap(_) => Ok(()),
        };
        if let Err(code) = may_answer {
            return self.reply(core, reply_to, QueryResult::Error(code), out);
        }
        let reply = match *query {
            Query::ListOffset {
                timestamp,
                leader_epoch,
                isolation,
            } => match core.check_leader_epoch(log, leader_epoch) {
                Err(code) => Some(QueryResult::Error(code)),
                Ok(()) => list_offset(core, reply_to, log, (timestamp, isolation), out),
            },
            Query::EpochEnd {
                epoch,
                current_epoch,
            } => Some(match core.check_leader_epoch(log, current_epoch) {
                Err(code) => QueryResult::Error(code),
                Ok(()) => epoch_end(core, log, epoch),
            }),
            Query::DeleteRecords { offset, now } => {
                self.delete_records(core, reply_to, log, offset, now, out)
            }
            Query::Preview { ref proposal, now } => {
                self.preview(core, reply_to, log, **proposal, now, out)
            }
            Query::Compact { accepts_loss } => Some(compact(core, policies, log, accepts_loss)),
            Query::MakeGap(request) => Some(gaps::make(core, log, request)),
            Query::AcceptLoss => {
                self.commands.push((reply_to, log, Command::AcceptLoss));
                None
            }
            Query::Abort(marker) => {
                self.commands.push((reply_to, log, Command::Abort(marker)));
                None
            }
            Query::Producers => Some(QueryResult::Producers(core.store.describe_producers(log))),
            Query::LogSize => Some(log_size(core, policies, log)),
        };
        if let Some(reply) = reply {
            self.reply(core, reply_to, reply, out);
        }
    }

    /// Goes on with the search in a batch that was the first in line, and behind its end with the
    /// look-up. What comes back waits on.
    pub fn search_on(
        &mut self,
        core: &mut Core,
        mut waiting: Box<WaitingSearch>,
        bytes_max: usize,
        out: &mut Outbox<Message>,
    ) -> Option<Waiting> {
        let PendingLookup {
            reply_to, log, key, ..
        } = waiting.lookup;
        if core.store.key(log) != key {
            let reply = QueryResult::Error(ErrorCode::UnknownTopicOrPartition);
            self.reply(core, reply_to, reply, out);
            return None;
        }
        let log_start = core.log_start(log);
        let unpacker = &mut core.unpacking.line_unpacker;
        let mut search = waiting.lookup.search;
        let begun = match waiting.search.take() {
            Some(within) => Ok(within),
            None => search.within(&waiting.batch, log_start, unpacker),
        };
        let walked = begun.and_then(|mut within| {
            let is_through = within.walk_on(&waiting.batch, unpacker, bytes_max)?;
            Ok((within, is_through))
        });
        let reply = match walked {
            Ok((within, false)) => {
                waiting.search = Some(within);
                return Some(Waiting::Search(waiting));
            }
            Ok((within, true)) => {
                search.take(&within);
                look_up(core, reply_to, log, search, out)
            }
            Err(error) => Some(QueryResult::Error(lookup_failed(core, log, &error))),
        };
        if let Some(reply) = reply {
            self.reply(core, reply_to, reply, out);
        }
        None
    }

    /// The bytes of a look-up by time have been read.
    pub fn lookup_read(
        &mut self,
        core: &mut Core,
        pending: PendingLookup,
        bytes: Result<&[u8], DiskError>,
        out: &mut Outbox<Message>,
    ) {
        let PendingLookup {
            reply_to,
            log,
            key,
            mut search,
        } = pending;
        let reply = match bytes {
            // The topic was deleted while its bytes were being read.
            _ if core.store.key(log) != key => {
                Some(QueryResult::Error(ErrorCode::UnknownTopicOrPartition))
            }
            Ok(bytes) => match visit(core, reply_to, log, &mut search, bytes) {
                Ok(Visited::All) => look_up(core, reply_to, log, search, out),
                Ok(Visited::GoesOnLater) => None,
                Err(code) => Some(QueryResult::Error(code)),
            },
            Err(error) => {
                tracing::error!(%error, "a timestamp lookup could not read its segment");
                Some(QueryResult::Error(ErrorCode::KafkaStorageError))
            }
        };
        if let Some(reply) = reply {
            self.reply(core, reply_to, reply, out);
        }
    }

    /// The metadata has recorded a deletion, or has failed to.
    pub fn deletion_recorded(
        &mut self,
        core: &mut Core,
        (log, offset): (LogId, Offset),
        error: Option<ErrorCode>,
        out: &mut Outbox<Message>,
    ) {
        let is_covered = |trim: &mut PendingTrim| trim.offset <= offset && !trim.is_recorded;
        let Some(code) = error else {
            for trim in &mut self.trims[log] {
                trim.is_recorded |= is_covered(trim);
            }
            return self.log_start_moved(core, log, out);
        };
        for trim in self.trims[log]
            .extract_if(.., is_covered)
            .collect::<Vec<_>>()
        {
            self.reply(core, trim.reply_to, QueryResult::Error(code), out);
        }
    }

    /// Responds to a DeleteRecords: with an error, or when the log durably starts at an offset.
    pub fn await_log_start(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        start: Result<(LogId, Offset), ErrorCode>,
        out: &mut Outbox<Message>,
    ) {
        match start {
            Err(code) => self.reply(core, reply_to, QueryResult::Error(code), out),
            Ok((log, offset)) => {
                let is_recorded = true;
                self.trims[log].push(PendingTrim {
                    reply_to,
                    offset,
                    is_recorded,
                });
                self.log_start_moved(core, log, out);
            }
        }
    }

    /// The start of a log may have moved.
    pub fn log_start_moved(&mut self, core: &mut Core, log: LogId, out: &mut Outbox<Message>) {
        let start = core.store.log_start(log);
        let is_done = |trim: &mut PendingTrim| trim.is_recorded && trim.offset <= start;
        for trim in self.trims[log].extract_if(.., is_done).collect::<Vec<_>>() {
            self.reply(
                core,
                trim.reply_to,
                QueryResult::LogStart(start.min(core.log_start(log)).max(trim.offset)),
                out,
            );
        }
    }

    /// The log's topic is deleted.
    pub fn close_log(&mut self, core: &mut Core, log: LogId, out: &mut Outbox<Message>) {
        self.refuse_all(core, log, ErrorCode::UnknownTopicOrPartition, out);
    }

    /// Whoever waits for the log to start later is refused.
    pub fn refuse_all(
        &mut self,
        core: &mut Core,
        log: LogId,
        code: ErrorCode,
        out: &mut Outbox<Message>,
    ) {
        for trim in std::mem::take(&mut self.trims[log]) {
            self.reply(core, trim.reply_to, QueryResult::Error(code), out);
        }
    }

    pub fn pop_command(&mut self) -> Option<(ReplyTo, LogId, Command)> {
        self.commands.pop()
    }

    /// One reply, to a client of this core, to another core or to the operations thread.
    pub fn reply(
        &mut self,
        core: &mut Core,
        to: ReplyTo,
        reply: QueryResult,
        out: &mut Outbox<Message>,
    ) {
        if to.core == core.id {
            self.replied(core, to.ticket, [(to.index, reply)], out);
        } else if to.core == OWN_SEARCH {
            out.mail(core.id, Message::Found(to.ticket, Box::new(reply)));
        } else if to.core == AGE_SEARCH {
            self.age_found(core, to.ticket, reply, out);
        } else if to.core == OPERATIONS_THREAD {
            self.timestamp_found(to, &reply);
        } else {
            self.gathers.leave(to, reply);
        }
    }

    /// Replies have come; the last one releases the response.
    pub fn replied(
        &mut self,
        core: &mut Core,
        ticket: u64,
        replies: impl IntoIterator<Item = (u32, QueryResult)>,
        out: &mut Outbox<Message>,
    ) {
        if let Some(gather) = self.gathers.fill(ticket, replies) {
            gather.respond(core, out);
        }
    }

    /// The turn ends: replies to other cores leave.
    #[inline]
    pub fn end_turn(&mut self, out: &mut Outbox<Message>) {
        while let Some(((to, ticket), results)) = self.gathers.pop_leaving() {
            out.mail(to, Message::QueryDone { ticket, results });
        }
    }
}

/// Whether the reply may have to wait for a disk or for the controller.
fn may_wait(query: &Query) -> bool {
    match query {
        Query::ListOffset { timestamp, .. } => !matches!(*timestamp, LATEST | EARLIEST),
        Query::DeleteRecords { .. }
        | Query::Preview { .. }
        | Query::AcceptLoss
        | Query::Abort(_) => true,
        Query::EpochEnd { .. }
        | Query::Compact { .. }
        | Query::MakeGap(_)
        | Query::Producers
        | Query::LogSize => false,
    }
}

/// The reply of a partition of this core that could not be recovered.
fn offline(core: &Core, topic_id: TopicId, partition: i32, query: &Query) -> QueryResult {
    let entry = core.table.by_id(topic_id);
    let reason = entry.and_then(|entry| entry.offline_reason(partition));
    let reason = reason.filter(|_| matches!(query, Query::LogSize)).cloned();
    reason.map_or(
        QueryResult::Error(ErrorCode::KafkaStorageError),
        QueryResult::Offline,
    )
}

/// Responds at once, with the offset up to which the pass will go.
fn compact(
    core: &mut Core,
    policies: &mut Policies,
    log: LogId,
    accepts_loss: bool,
) -> QueryResult {
    match policies.compaction.request(
        core,
        log,
        Request {
            accepts_loss,
            ..Request::default()
        },
    ) {
        true => QueryResult::LogStart(core.store.stable_end(log)),
        false => QueryResult::Error(ErrorCode::PolicyViolation),
    }
}

fn log_size(core: &Core, policies: &mut Policies, log: LogId) -> QueryResult {
    QueryResult::LogSize {
        size_bytes: core.store.size_bytes(log),
        segments: core.store.segments(log).count(),
        log_start: core.log_start(log),
        high_watermark: core.store.committed_end(log),
        holes: core.store.all_holes(log),
        compaction: policies.compaction.figures_of(core, log).map(Box::new),
        vouched: !core.is_unverified(log),
        tier: core.tiers.status(&core.store, log).map(Box::new),
    }
}

fn epoch_end(core: &Core, log: LogId, epoch: i32) -> QueryResult {
    let wanted = u32::try_from(epoch).ok().map(Epoch);
    let known = wanted.filter(|wanted| *wanted <= core.store.epoch(log));
    // An epoch whose records are all deleted ends where the oldest known one begins, as in Kafka.
    let oldest = core.store.epochs(log).first().map(|(_, start)| {
        core.log_start(log)
            .max(core.store.log_start(log))
            .max(*start)
    });
    match known.and_then(|wanted| {
        crate::core::reader::epoch_end(core, log, wanted)
            .or((!mutant("K18")).then_some((wanted, oldest?)))
    }) {
        Some((found, end)) => QueryResult::EpochEnd {
            epoch: found.as_leader_epoch(),
            end: end.0,
        },
        None => QueryResult::EpochEnd { epoch: -1, end: -1 },
    }
}
