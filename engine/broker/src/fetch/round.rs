//! Rounds of a pending fetch, on the core that serves the connection and on those that own
//! partitions.

use std::cmp::Reverse;

use highwater_base::mutants::mutant;
use highwater_base::transaction::Isolation;
use highwater_base::{CoreId, ErrorCode, Now};
use highwater_port::{ConnectionId, Outbox, SendPiece};
use highwater_store::LogId;

use super::answer::answer;
use super::bounds::{ReadBounds, Shares};
use super::foreign_files::ForeignFiles;
use super::partition::list_aborted;
use super::pending::{FetchState, PartitionRead, PendingFetch};
use super::session::FetchTarget;
use super::table::Fetches;
use crate::message::{FetchPart, FetchResult, ForeignPiece, ForeignRead, Message};
use crate::partition_table::Owner;
use crate::request::Request;
use crate::shard::core::Core;
use crate::slab::Key;

/// A list of deadlines this short is not searched for those whose fetch is gone.
const DEADLINES_KEPT_MIN: usize = 64;

/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;

/// Where a target's partition is, or the error for the client.
pub(super) fn locate(
    core: &Core,
    target: &FetchTarget,
    request: &Request,
) -> Result<Owner, ErrorCode> {
    // Every round checks again, because a session or a parked fetch can outlive a permission.
    let id = (request.version >= TOPIC_ID_FROM).then_some(target.topic_id);
    let owner = core
        .access(request)
        .topic_or_id(&target.topic, id)?
        .owner(target.partition, core.cores);
    owner.ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// A target as the core that owns it gets it.
fn part_of(core: &Core, index: u32, target: &FetchTarget) -> FetchPart {
    let topic_id = if target.topic_id.is_zero() {
        core.topic_id_of(&target.topic).unwrap_or_default()
    } else {
        target.topic_id
    };
    FetchPart {
        index,
        topic_id,
        partition: target.partition,
        offset: target.offset,
        leader_epoch: target.leader_epoch,
        last_fetched_epoch: target.last_fetched_epoch,
        bytes_max: target.bytes_max(),
        source: target.source,
        stays: target.stays,
    }
}

/// Lists the targets this core owns in `local`, makes parts for the other cores of theirs, and gives
/// each target a place in `reads`: the error, if nobody owns it.
fn sort_targets(
    core: &Core,
    targets: &[FetchTarget],
    request: &Request,
    reads: &mut Vec<PartitionRead>,
    local: &mut Vec<(u32, LogId)>,
) -> Vec<(CoreId, Vec<FetchPart>)> {
    let mut foreign: Vec<(CoreId, Vec<FetchPart>)> = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        let mut error = ErrorCode::None;
        match locate(core, target, request) {
            Err(code) => error = code,
            Ok(Owner::Here(log)) => local.push((index as u32, log)),
            Ok(Owner::Offline) => error = ErrorCode::KafkaStorageError,
            Ok(Owner::OtherNode) => error = ErrorCode::NotLeaderOrFollower,
            Ok(Owner::Elsewhere(owner)) => {
                let part = part_of(core, index as u32, target);
                match foreign.iter_mut().find(|(known, _)| *known == owner) {
                    Some((_, parts)) => parts.push(part),
                    None => foreign.push((owner, vec![part])),
                }
            }
        }
        reads.push(PartitionRead::failed(error));
    }
    foreign
}

impl Fetches {
    /// Starts a request: its first round. What that does not answer is on its connection's list.
    pub fn begin(
        &mut self,
        core: &mut Core,
        now: Now,
        fetch: PendingFetch,
        out: &mut Outbox<Message>,
    ) {
        let request = fetch.request;
        let key = self.pending.insert(fetch);
        self.read_round(core, now, key, out);
        if let Some(fetch) = self.pending.get_mut(key) {
            let connection = core.connections.get_mut(request.connection);
            let connection = connection.expect("its request has just come");
            connection.fetches.push(key);
            connection.expect_bytes(request.sequence, fetch.bytes_max);
        }
    }

    /// Reads every partition once.
    pub(super) fn read_round(
        &mut self,
        core: &mut Core,
        now: Now,
        key: Key,
        out: &mut Outbox<Message>,
    ) {
        let fetch = self.fetch(key);
        let targets = std::mem::take(&mut fetch.targets);
        let mut pieces = std::mem::take(&mut fetch.pieces);
        let mut reads = std::mem::take(&mut fetch.reads);
        let mut local = std::mem::take(&mut fetch.local);
        let (request, bytes_max, isolation) = (fetch.request, fetch.bytes_max, fetch.isolation);
        fetch.aborted.clear();
        if let Some(parked_ns) = fetch.parked_ns.take() {
            let took_ns = now.monotonic_ns.saturating_sub(parked_ns);
            if reads.iter().any(|read| read.locating) {
                fetch.located_ns += took_ns;
            } else {
                fetch.waited_ns += took_ns;
            }
        }
        fetch.last_round |= now.reached(fetch.deadline_ns);
        fetch.dirty = false;
        pieces.clear();
        reads.clear();
        local.clear();
        let foreign = sort_targets(core, &targets, &request, &mut reads, &mut local);
        let shares = Shares::of(&targets, bytes_max, foreign.len(), !local.is_empty());
        let mut total = 0usize;
        for (index, log) in &local {
            let at = *index as usize;
            let bounds = ReadBounds {
                bytes_max: shares.local.saturating_sub(total),
                at_least_one: total == 0,
                memory: true,
                isolation,
            };
            let read = self.read(core, *log, &targets[at], bounds, &mut pieces);
            total += read.bytes;
            reads[at] = read;
            if isolation == Isolation::ReadCommitted && core.store.aborted_count(*log) > 0 {
                list_aborted(
                    core,
                    *log,
                    targets[at].offset,
                    &mut reads[at],
                    &mut self.fetch(key).aborted,
                );
            }
        }
        let fetch = self.fetch(key);
        (fetch.targets, fetch.pieces) = (targets, pieces);
        (fetch.reads, fetch.local) = (reads, local);
        fetch.outstanding = foreign.len();
        fetch.state = FetchState::Reading;
        if foreign.is_empty() {
            self.conclude_round(core, now, key, out);
            return;
        }
        let bytes_left = shares.foreign(bytes_max.saturating_sub(total), foreign.len());
        self.query_owners(key, foreign, bytes_left, out);
    }

    /// Sends the other cores their parts of a round.
    fn query_owners(
        &mut self,
        key: Key,
        foreign: Vec<(CoreId, Vec<FetchPart>)>,
        bytes_max: usize,
        out: &mut Outbox<Message>,
    ) {
        let fetch = self.fetch(key);
        let watch_below = if fetch.last_round { 0 } else { fetch.bytes_min };
        for (owner, parts) in foreign {
            if watch_below > 0 && !fetch.watching.contains(&owner) {
                fetch.watching.push(owner);
            }
            let read = ForeignRead {
                parts,
                rack: fetch.rack.clone(),
                isolation: fetch.isolation,
                bytes_max,
                watch_below,
            };
            let ticket = key.to_ticket();
            out.mail(owner, Message::FetchRead { ticket, read });
        }
        if watch_below > 0 {
            self.subscribe(key);
        }
    }

    /// All answers of the round are in: answer the client, read again, or park.
    fn conclude_round(&mut self, core: &mut Core, now: Now, key: Key, out: &mut Outbox<Message>) {
        let fetch = self.fetch(key);
        if !std::mem::replace(&mut fetch.has_read, true) {
            let took_ns = core.meters.since(fetch.arrived_ns);
            core.meters.fetch_queue.record(took_ns);
        }
        // Without partitions there is nothing to wait for: a consumer that closes ends its session so.
        let ends = fetch.last_round || fetch.targets.is_empty() || fetch.has_enough();
        if ends && !fetch.waits_for_position(now) {
            fetch.keep_to_bytes_max();
            self.end(core, key, out);
            return;
        }
        if fetch.dirty {
            self.read_round(core, now, key, out);
            return;
        }
        fetch.state = FetchState::Parked;
        fetch.parked_ns = Some(now.monotonic_ns);
        // The next round reads them again; until then nobody's memory is held.
        fetch.pieces.clear();
        if !std::mem::replace(&mut fetch.has_deadline, true) {
            let deadline_ns = fetch.deadline_ns;
            self.note_deadline(deadline_ns, key);
        }
        self.subscribe(key);
    }

    /// Puts a deadline on the list. Those of fetches that were answered before are taken off when
    /// the list has grown to twice what is pending.
    fn note_deadline(&mut self, deadline_ns: u64, key: Key) {
        if self.deadlines.len() > DEADLINES_KEPT_MIN + 2 * self.pending.len() {
            let pending = &mut self.pending;
            self.deadlines
                .retain(|Reverse((_, key))| pending.get_mut(*key).is_some());
        }
        self.deadlines.push(Reverse((deadline_ns, key)));
    }

    /// Answers the client with what the last round read.
    fn end(&mut self, core: &mut Core, key: Key, out: &mut Outbox<Message>) {
        let fetch = self.pending.remove(key);
        let mut fetch = fetch.expect("a fetch that is stepped is pending");
        Fetches::unsubscribe(key, &mut fetch, out);
        // In its first round it is not on the connection's list yet.
        if let Some(connection) = core.connections.get_mut(fetch.request.connection)
            && let Some(at) = connection.fetches.iter().position(|known| *known == key)
        {
            connection.fetches.remove(at);
        }
        count(core, &fetch);
        answer(core, &mut fetch, &mut self.included, out);
        self.recycle(fetch);
    }

    /// Forgets a fetch whose connection is gone.
    pub fn drop(&mut self, key: Key, out: &mut Outbox<Message>) {
        let fetch = self.pending.remove(key);
        let mut fetch = fetch.expect("a connection lists fetches that are pending");
        Fetches::unsubscribe(key, &mut fetch, out);
        self.recycle(fetch);
    }

    /// The answer leaves now, with what there is: the deadline has come, another request is behind
    /// it, or the connection is about to move.
    fn complete_early(&mut self, core: &mut Core, now: Now, key: Key, out: &mut Outbox<Message>) {
        let fetch = self.fetch(key);
        fetch.last_round = true;
        if fetch.state == FetchState::Parked {
            self.read_round(core, now, key, out);
        }
    }

    /// Every fetch of a connection is answered as soon as it can be.
    pub fn complete_all_early(
        &mut self,
        core: &mut Core,
        now: Now,
        id: ConnectionId,
        out: &mut Outbox<Message>,
    ) {
        let fetch_at = |core: &Core, at: usize| core.connections.get(id)?.fetches.get(at).copied();
        let mut at = 0;
        while let Some(key) = fetch_at(core, at) {
            self.complete_early(core, now, key, out);
            // One that still waits for other cores stays on the list, others have left it.
            if fetch_at(core, at) == Some(key) {
                at += 1;
            }
        }
    }

    /// The node stops: whoever waits for records is answered.
    pub fn stop(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        while let Some(Reverse((_, key))) = self.deadlines.pop() {
            if let Some(fetch) = self.pending.get_mut(key) {
                // No position is waited for any more.
                (fetch.waited_for_position, fetch.deadline_ns) = (true, 0);
                self.complete_early(core, now, key, out);
            }
        }
    }

    /// Ends long polls whose time is over.
    pub fn expire(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        self.foreign_files.close_unused(now, out.disk());
        while let Some(Reverse((deadline_ns, key))) = self.deadlines.peek().copied() {
            let is_pending = self.pending.get_mut(key).is_some();
            if is_pending && !now.reached(deadline_ns) {
                break;
            }
            self.deadlines.pop();
            if is_pending {
                self.complete_early(core, now, key, out);
            }
        }
    }

    /// Another core has read its part of the current round of a fetch.
    pub fn read_elsewhere(
        &mut self,
        core: &mut Core,
        now: Now,
        (from, ticket): (CoreId, u64),
        results: Vec<FetchResult>,
        out: &mut Outbox<Message>,
    ) {
        let key = Key::from_ticket(ticket);
        // The client may be gone.
        let Some(fetch) = self.pending.get_mut(key) else {
            return;
        };
        for result in results {
            let read = &mut fetch.reads[result.index as usize];
            let first_aborted = fetch.aborted.len() as u32;
            fetch.aborted.extend(result.aborted);
            *read = PartitionRead {
                error: result.error,
                high_watermark: result.high_watermark,
                last_stable: result.last_stable,
                aborted: (first_aborted, fetch.aborted.len() as u32),
                log_start: result.log_start,
                diverging: result.diverging,
                preferred_read_replica: result.preferred_read_replica,
                locating: result.locating,
                pieces_start: fetch.pieces.len(),
                pieces_count: result.pieces.len(),
                bytes: 0,
                // Its owner has counted the read.
                next_offset: -1,
                more: result.more,
            };
            if result.locating && !fetch.watching.contains(&from) {
                // That core reports when it knows the position, whether it was to watch or not.
                fetch.watching.push(from);
            }
            for piece in result.pieces {
                let piece = match piece {
                    ForeignPiece::Memory(slice) => SendPiece::Shared(slice),
                    ForeignPiece::File {
                        name,
                        offset,
                        len,
                        readable_end,
                        expected,
                    } => SendPiece::File {
                        file: self.foreign_files.id_of(now, &name, out.disk()),
                        offset,
                        len,
                        readable_end,
                        head: Some(expected).filter(|_| !mutant("B36")),
                    },
                };
                read.bytes += piece.len();
                fetch.pieces.push(piece);
            }
        }
        fetch.outstanding -= 1;
        if fetch.outstanding > 0 {
            return;
        }
        // Retention may have taken a segment of this core while the others read theirs.
        let is_gone = |file| !ForeignFiles::has_named(file) && core.store.file_name(file).is_none();
        match fetch.pieces.iter().filter_map(SendPiece::file).any(is_gone) {
            true => self.read_round(core, now, key, out),
            false => self.conclude_round(core, now, key, out),
        }
    }
}

/// Counts what leaves, and the time it took.
fn count(core: &mut Core, fetch: &PendingFetch) {
    for (index, log) in &fetch.local {
        let at = *index as usize;
        let read = &fetch.reads[at];
        if read.bytes > 0 {
            let records = read.next_offset - fetch.targets[at].offset;
            core.count_out(*log, records, read.bytes);
        }
    }
    let took_ns = core.meters.since(fetch.arrived_ns);
    let reading_ns = took_ns.saturating_sub(fetch.waited_ns);
    core.meters.fetch.record(reading_ns);
    if let Some(connection) = core.connections.get_mut(fetch.request.connection) {
        let client = &mut connection.client;
        client.fetch_answered_ns.get_or_insert(core.meters.now_ns);
    }
    if fetch.located_ns > 0 {
        core.meters.fetch_disk.record(fetch.located_ns);
    }
    if fetch.waited_ns > 0 {
        core.meters.fetch_wait.record(fetch.waited_ns);
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::disk::DiskError;
    use highwater_port::Service;
    use highwater_store::StoreConfig;

    use super::*;
    use crate::fetch::nearest::Source;
    use crate::test_shard::{OTHER_CORE, TOPIC, TestShard};

    /// Three records a batch, more of them than the cache holds.
    fn cold_shard() -> TestShard {
        let mut shard = TestShard::new(StoreConfig {
            tail_cache_bytes: 64 << 10,
            ..StoreConfig::default()
        });
        shard.create_topic(1, &[]);
        for at in 0..200 {
            shard.append(0, &[at, at, at], 300);
        }
        shard
    }

    fn fetch(shard: &mut TestShard, offset: i64, watch_below: usize) -> String {
        let part = FetchPart {
            index: 0,
            topic_id: TOPIC,
            partition: 0,
            offset,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            bytes_max: 1 << 20,
            source: Source::default(),
            stays: false,
        };
        let read = ForeignRead {
            isolation: Default::default(),
            parts: vec![part],
            rack: None,
            bytes_max: 1 << 20,
            watch_below,
        };
        let message = Message::FetchRead { ticket: 1, read };
        shard.step(|shard, now, out| shard.on_message(now, OTHER_CORE, message, out))
    }

    #[test]
    fn a_cold_fetch_waits_until_its_batches_are_verified() {
        for watch_below in [1, 0] {
            let mut shard = cold_shard();
            let sent = fetch(&mut shard, 22, watch_below);
            assert!(sent.contains("locating: true, pieces: []"), "{sent}");
            let sent = shard.settle();
            assert!(sent.contains("FetchWake"), "{sent}");
            let sent = fetch(&mut shard, 22, watch_below);
            assert!(sent.contains("pieces: [Memory"), "{sent}");
        }
    }

    #[test]
    fn records_that_cannot_be_read_are_a_storage_error_and_those_around_are_served() {
        let mut shard = cold_shard();
        fetch(&mut shard, 22, 1);
        let mut sent = String::new();
        while !sent.contains("FetchWake") {
            sent = shard.execute(Some(DiskError::Io(5)));
        }
        let sent = fetch(&mut shard, 22, 1);
        assert!(sent.contains("KafkaStorageError"), "{sent}");
        let hole = shard.shard.core.store.holes(shard.log(0))[0];
        fetch(&mut shard, hole.to, 1);
        shard.settle();
        let sent = fetch(&mut shard, hole.to, 1);
        assert!(sent.contains("pieces: [Memory"), "{sent}");
    }
}
