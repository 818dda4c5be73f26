//! The rounds of a pending fetch, on the core that serves its connection.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now, TopicId};
use highwater_port::{ConnectionId, Outbox, SendPiece};

use super::answer::answer;
use super::bounds::{ReadBounds, Shares};
use super::foreign_files::ForeignFiles;
use super::nearest::stays;
use super::partition::sent;
use super::table::Fetches;
use crate::base::client_state::SUBSCRIBED_BYTES;
use crate::base::fetch::mail::{FetchMail, FetchPart, Interest, Parcel, Subscriber};
use crate::base::fetch::pending::{FetchState, PartitionRead, PendingFetch};
use crate::base::fetch::session::{FetchTarget, PartitionName};
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::base::request::Request;
use crate::base::slab::Key;
use crate::core::Core;
use crate::policies::quotas::Quotas;

/// A list of deadlines this short is not searched for those whose fetch is gone.
const DEADLINES_KEPT_MIN: usize = 64;

/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;

/// What a round borrows.
pub struct FetchContext<'a> {
    pub now: Now,
    pub out: &'a mut Outbox<Message>,
    pub core: &'a mut Core,
    pub quotas: &'a mut Quotas,
}

/// Where a partition is, or the error for the client.
fn locate(
    core: &Core,
    name: &PartitionName,
    request: &Request,
) -> Result<(TopicId, Owner), ErrorCode> {
    // Every round checks again, because a session or a parked fetch can outlive a permission.
    let id = (request.version >= TOPIC_ID_FROM).then_some(name.topic_id);
    let entry = core.access(request).topic_or_id(&name.topic, id)?;
    let owner = entry.owner(name.partition, core.cores);
    Ok((entry.id, owner.ok_or(ErrorCode::UnknownTopicOrPartition)?))
}

fn interest_in(
    core: &mut Core,
    now: Now,
    request: &Request,
    subscriber: &Subscriber,
    target: &FetchTarget,
) -> Interest {
    Interest {
        place: target.place,
        position: target.position,
        stays: subscriber.rack.is_some() && stays(core, now, request, target),
    }
}

impl Fetches {
    /// Starts a request: its first round. What that does not answer is on its connection's list.
    pub fn begin(&mut self, cx: &mut FetchContext<'_>, mut fetch: PendingFetch) {
        let request = fetch.request;
        if cx.core.image.security.mode == highwater_security::authorizer::Mode::Audit {
            self.follow_access(cx.core);
        }
        // A produce on this connection may have been acknowledged earlier in this turn.
        self.publish(cx.core, cx.out);
        let subscription = self.subscriptions.get(fetch.subscription);
        let sent = subscription.subscriber.news_sent.load(Ordering::SeqCst);
        let missing = (sent - subscription.news_received) as usize;
        fetch.state = FetchState::AwaitingNews { sent };
        fetch.outstanding = missing;
        let key = self.pending.insert(fetch);
        subscription.fetch = Some(key);
        let unadmitted = subscription.partitions.len() - subscription.admitted.amount();
        if missing == 0 || mutant("F05") {
            self.read_round(cx, key);
        }
        if let Some(fetch) = self.pending.get_mut(key) {
            let connection = cx.core.connections.get_mut(request.connection);
            let connection = connection.expect("its request has just come");
            connection.fetches.push(key);
            connection.expect_bytes(request.sequence, fetch.bytes_max);
            connection.hold_bytes(
                request.sequence,
                fetch.heap_bytes() + unadmitted * SUBSCRIBED_BYTES,
            );
        }
    }

    /// Reads every partition that is not quiet.
    pub(super) fn read_round(&mut self, cx: &mut FetchContext<'_>, key: Key) {
        let wanted = self.plan_round(cx.core, cx.now, key);
        let fetch = self.pending.get_mut(key).expect("it was planned");
        let subscription = self.subscriptions.get(fetch.subscription);
        let subscriber = &subscription.subscriber;
        fetch.outstanding = self.asking.len();
        let shares = Shares::of(
            wanted,
            fetch.bytes_max,
            fetch.outstanding,
            !fetch.local.is_empty(),
        );
        let mut bounds = ReadBounds::new(shares.local);
        let mut bytes_left = fetch.bytes_max;
        for (index, log) in &fetch.local {
            let target = &fetch.targets[*index as usize];
            let interest = interest_in(cx.core, cx.now, &fetch.request, subscriber, target);
            let read = &mut fetch.reads[*index as usize];
            *read = self.reader.read(
                cx.core,
                *log,
                subscriber,
                interest,
                &mut bounds,
                &mut fetch.aborted,
            );
            read.pieces_start = fetch.pieces.len();
            fetch.pieces.extend(self.reader.found.drain(..).map(sent));
            if let Some(it) = self.reader.shared.take() {
                fetch.pieces.push(SendPiece::Shared(it));
            }
            bytes_left = bytes_left.saturating_sub(read.bytes);
            subscription.partitions[target.place as usize].learn(cx.core.id, target.position, read);
        }
        if fetch.outstanding == 0 {
            return self.conclude_round(cx, key);
        }
        for (owner, parcel) in self.asking.drain() {
            let read = FetchMail::Read {
                subscriber: Arc::clone(subscriber),
                bytes_max: shares.foreign(bytes_left, fetch.outstanding),
                parcel,
            };
            cx.out.mail(owner, Message::Fetch(read));
        }
    }

    /// Fills in the reads that are known, and sorts the other targets into the fetch's `local` and into
    /// `asking`. Returns the sum of their limits.
    fn plan_round(&mut self, core: &mut Core, now: Now, key: Key) -> usize {
        let fetch = self
            .pending
            .get_mut(key)
            .expect("a fetch that is stepped is pending");
        let subscription = self.subscriptions.get(fetch.subscription);
        fetch.unpark(now);
        fetch.local.clear();
        subscription.ask_for(0);
        subscription.list_queued(fetch);
        let mut wanted = 0;
        for (index, (target, read)) in (0..).zip(fetch.targets.iter().zip(&mut fetch.reads)) {
            let partition = &mut subscription.partitions[target.place as usize];
            let is_news = std::mem::take(&mut read.is_news);
            if !is_news && let Some(quiet) = partition.quiet_read(target.position) {
                *read = quiet;
                continue;
            }
            let error = match locate(core, &target.name, &fetch.request) {
                Ok((_, Owner::Elsewhere(_))) if is_news => continue,
                Ok((topic_id, Owner::Elsewhere(owner))) => {
                    self.asking
                        .entry(owner, || self.parcels.take())
                        .parts
                        .push(FetchPart {
                            index,
                            topic_id,
                            partition: target.name.partition,
                            interest: interest_in(
                                core,
                                now,
                                &fetch.request,
                                &subscription.subscriber,
                                target,
                            ),
                            unsent: partition.unsent,
                        });
                    ErrorCode::None
                }
                Ok((_, Owner::Here(log))) => {
                    fetch.local.push((index, log));
                    ErrorCode::None
                }
                Ok((_, Owner::Offline)) => ErrorCode::KafkaStorageError,
                Ok((_, Owner::OtherNode)) => ErrorCode::NotLeaderOrFollower,
                Err(code) => code,
            };
            partition.known = None;
            wanted += target.position.bytes_max();
            *read = PartitionRead::failed(error);
        }
        wanted
    }

    /// All answers of the round are in: answer the client, read again, or park.
    fn conclude_round(&mut self, cx: &mut FetchContext<'_>, key: Key) {
        let fetch = self.fetch(key);
        if !std::mem::replace(&mut fetch.has_read, true) {
            let took_ns = cx.core.meters.since(fetch.arrived_ns);
            cx.core.meters.fetch_queue.record(took_ns);
        }
        // Without partitions there is nothing to wait for: a consumer that closes ends its session so.
        let ends = fetch.last_round || fetch.wanted_partitions == 0 || fetch.has_enough();
        if ends && !fetch.waits_for_position(cx.now) {
            fetch.keep_to_bytes_max();
            self.end(cx, key);
            return;
        }
        fetch.drop_records();
        if fetch.dirty {
            self.read_round(cx, key);
            return;
        }
        fetch.state = FetchState::Parked;
        fetch.parked_ns = Some(cx.now.monotonic_ns);
        let subscription = fetch.subscription;
        let bytes = fetch.bytes_with_news();
        if !std::mem::replace(&mut fetch.has_deadline, true) {
            let deadline_ns = fetch.deadline_ns;
            self.note_deadline(deadline_ns, key);
        }
        self.subscriptions.get(subscription).ask_for(bytes);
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
    fn end(&mut self, cx: &mut FetchContext<'_>, key: Key) {
        let fetch = self.pending.remove(key);
        let mut fetch = fetch.expect("a fetch that is stepped is pending");
        let keeps_session = self.subscriptions.give_back(cx.core, &fetch);
        // In its first round it is not on the connection's list yet.
        if let Some(connection) = cx.core.connections.get_mut(fetch.request.connection)
            && let Some(at) = connection.fetches.iter().position(|known| *known == key)
        {
            connection.fetches.remove(at);
        }
        count(cx.core, &fetch);
        answer(cx.core, cx.quotas, &mut fetch, &mut self.included, cx.out);
        if !keeps_session {
            super::subscriptions::end_session(cx.core, &fetch.request);
        }
        self.recycle(fetch);
    }

    /// Forgets a fetch whose connection is gone.
    pub fn drop(&mut self, key: Key) {
        let fetch = self.pending.remove(key);
        let fetch = fetch.expect("a connection lists fetches that are pending");
        self.subscriptions.close(Some(fetch.subscription));
        self.recycle(fetch);
    }

    /// The answer leaves now, with what there is: the deadline has come, another request is behind
    /// it, or the connection is about to move.
    fn complete_early(&mut self, cx: &mut FetchContext<'_>, key: Key) {
        let fetch = self.fetch(key);
        fetch.last_round = true;
        if fetch.state == FetchState::Parked {
            self.read_round(cx, key);
        }
    }

    /// Every fetch of a connection is answered as soon as it can be.
    pub fn complete_all_early(&mut self, cx: &mut FetchContext<'_>, id: ConnectionId) {
        let fetch_at = |core: &Core, at: usize| core.connections.get(id)?.fetches.get(at).copied();
        let mut at = 0;
        while let Some(key) = fetch_at(cx.core, at) {
            self.complete_early(cx, key);
            // One that still waits for other cores stays on the list, others have left it.
            if fetch_at(cx.core, at) == Some(key) {
                at += 1;
            }
        }
    }

    /// The node stops: whoever waits for records is answered.
    pub fn stop(&mut self, cx: &mut FetchContext<'_>) {
        while let Some(Reverse((_, key))) = self.deadlines.pop() {
            if let Some(fetch) = self.pending.get_mut(key) {
                // No position is waited for any more.
                (fetch.waited_for_position, fetch.deadline_ns) = (true, 0);
                self.complete_early(cx, key);
            }
        }
    }

    /// Ends long polls whose time is over.
    pub fn expire(&mut self, cx: &mut FetchContext<'_>) {
        self.foreign_files.close_unused(cx.now, cx.out.disk());
        while let Some(Reverse((deadline_ns, key))) = self.deadlines.peek().copied() {
            let is_pending = self.pending.get_mut(key).is_some();
            if is_pending && !cx.now.reached(deadline_ns) {
                break;
            }
            self.deadlines.pop();
            if is_pending {
                self.complete_early(cx, key);
            }
        }
    }

    /// Another core has read its part of the current round of a fetch.
    pub(super) fn read_elsewhere(
        &mut self,
        cx: &mut FetchContext<'_>,
        (from, subscription): (CoreId, Key),
        parcel: &Parcel,
    ) {
        // The client may be gone.
        let Some(subscription) = self.subscriptions.open.get_mut(subscription) else {
            return;
        };
        let key = subscription
            .fetch
            .expect("a fetch waits for what it has asked");
        let fetch = self.pending.get_mut(key).expect("it has the subscription");
        for (part, result) in parcel.parts.iter().zip(&parcel.results) {
            let partition = &mut subscription.partitions[part.interest.place as usize];
            partition.learn(from, part.interest.position, &result.read);
            partition.unsent.add(result.counted);
            fetch.reads[part.index as usize] =
                fetch.import(cx.now, parcel, result.read, &mut self.foreign_files, cx.out);
        }
        fetch.outstanding -= 1;
        if fetch.outstanding > 0 {
            return;
        }
        // Retention may have taken a segment of this core while the others read theirs.
        let is_gone =
            |file| !ForeignFiles::has_named(file) && cx.core.store.file_name(file).is_none();
        if fetch.pieces.iter().filter_map(SendPiece::file).any(is_gone) {
            fetch.drop_records();
            self.read_round(cx, key);
        } else {
            self.conclude_round(cx, key);
        }
    }
}

/// Counts what leaves, and the time it took.
fn count(core: &mut Core, fetch: &PendingFetch) {
    for (index, log) in &fetch.local {
        let at = *index as usize;
        let read = &fetch.reads[at];
        if read.bytes > 0 {
            let records = read.next_offset - fetch.targets[at].position.offset;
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

    fn fetch(shard: &mut TestShard, offset: i64) -> String {
        let mut part = FetchPart {
            topic_id: TOPIC,
            ..FetchPart::default()
        };
        part.interest.position = FetchTarget::example("", 0, offset).position;
        let message = Message::Fetch(FetchMail::Read {
            subscriber: Arc::new(Subscriber::example(OTHER_CORE)),
            bytes_max: 1 << 20,
            parcel: Box::new(Parcel {
                parts: vec![part],
                ..Parcel::default()
            }),
        });
        shard.step(|shard, now, out| shard.on_message(now, OTHER_CORE, message, out))
    }

    #[test]
    fn a_cold_fetch_waits_until_its_batches_are_verified() {
        let mut shard = cold_shard();
        let sent = fetch(&mut shard, 22);
        assert!(
            sent.contains("locating: true") && sent.contains("pieces: []"),
            "{sent}"
        );
        let sent = shard.settle();
        assert!(sent.contains("News"), "{sent}");
        let sent = fetch(&mut shard, 22);
        assert!(sent.contains("pieces: [Memory"), "{sent}");
    }

    #[test]
    fn records_that_cannot_be_read_are_a_storage_error_and_those_around_are_served() {
        let mut shard = cold_shard();
        fetch(&mut shard, 22);
        let mut sent = String::new();
        while !sent.contains("News") {
            sent = shard.execute(Some(DiskError::Io(5)));
        }
        let sent = fetch(&mut shard, 22);
        assert!(sent.contains("KafkaStorageError"), "{sent}");
        let hole = shard.shard.core.store.holes(shard.log(0))[0];
        fetch(&mut shard, hole.to);
        shard.settle();
        let sent = fetch(&mut shard, hole.to);
        assert!(sent.contains("pieces: [Memory"), "{sent}");
    }
}
