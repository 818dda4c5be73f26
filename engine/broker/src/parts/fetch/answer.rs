//! The answer to a fetch: encoded bytes and record pieces in turn.

use highwater_base::ErrorCode;
use highwater_base::transaction::Isolation;
use highwater_port::{Outbox, SendPiece};
use highwater_wire::current_leader::CurrentLeader;
use highwater_wire::fetch_response::{
    FetchResponseEncoder, FetchedPartition, FetchedTopic, NO_REPLICA,
};

use super::nearest::note_trip;
use crate::base::connection::Answer;
use crate::base::fetch::pending::{PartitionRead, PendingFetch, SessionAnswer};
use crate::base::fetch::session::FetchTarget;
use crate::base::message::Message;
use crate::base::request::Request;
use crate::core::Core;
use crate::core::hints::Hints;
use crate::policies::quotas::Quotas;

/// Answers a client with what the last round of its fetch read. `included` is memory that is used again.
pub(super) fn answer(
    core: &mut Core,
    quotas: &mut Quotas,
    fetch: &mut PendingFetch,
    included: &mut Vec<bool>,
    out: &mut Outbox<Message>,
) {
    include(core, fetch, included);
    let encoder = charged_encoder(core, quotas, fetch);
    let topics = topic_runs(fetch, included);
    let mut pieces = core.connections.take_pieces();
    let mut bytes = out.take_bytes();
    let (mut encoded, mut record_bytes) = (0usize, 0usize);
    let (correlation_id, session_id) = (fetch.request.correlation_id, fetch.session.id());
    encoder.begin(correlation_id, 0, session_id, topics, &mut bytes);
    let mut hints = Hints::default();
    let mut previous: Option<usize> = None;
    for at in (0..fetch.targets.len()).filter(|at| included[*at]) {
        let (target, read) = (&fetch.targets[at], &fetch.reads[at]);
        let same = previous.is_some_and(|before| is_same_topic(&fetch.targets[before], target));
        if !same {
            if previous.is_some() {
                encoder.end_topic(&mut bytes);
            }
            let topic = FetchedTopic {
                name: &target.name.topic,
                topic_id: target.name.topic_id,
                partitions: run_length(fetch, included, at),
            };
            encoder.topic(&topic, &mut bytes);
        }
        previous = Some(at);
        if read.preferred_read_replica != NO_REPLICA {
            note_trip(core, &fetch.request, target);
        }
        let name = &target.name;
        let place = (name.topic_id, &*name.topic, name.partition);
        let current_leader = hints.leader(core, place, read.error);
        let partition = row_of(target, read, current_leader);
        let aborted = (fetch.isolation == Isolation::ReadCommitted)
            .then(|| &fetch.aborted[read.aborted.0 as usize..read.aborted.1 as usize]);
        encoder.partition_with(&partition, read.ends.last_stable, aborted, &mut bytes);
        if read.bytes > 0 {
            encoded += bytes.len();
            record_bytes += read.bytes;
            let before = std::mem::replace(&mut bytes, out.take_bytes());
            pieces.push(SendPiece::Bytes(before));
            let range = read.pieces_start..read.pieces_start + read.pieces_count;
            let empty = || SendPiece::Bytes(Vec::new());
            let records = fetch.pieces[range].iter_mut();
            pieces.extend(records.map(|piece| std::mem::replace(piece, empty())));
        }
        encoder.end_partition(&partition, &mut bytes);
    }
    if previous.is_some() {
        encoder.end_topic(&mut bytes);
    }
    hints.with_endpoints(core, &fetch.request, |leaders| {
        encoder.finish(leaders, &mut bytes)
    });
    encoded += bytes.len();
    pieces.push(SendPiece::Bytes(bytes));
    if let Some(SendPiece::Bytes(first)) = pieces.first_mut() {
        FetchResponseEncoder::set_length(first, encoded, record_bytes);
    }
    let (id, sequence) = (fetch.request.connection, fetch.request.sequence);
    core.connections
        .complete(id, sequence, Answer::Many(pieces), out);
}

/// Answers a fetch whose session is not what the client believes.
pub(crate) fn refuse(
    core: &mut Core,
    request: &Request,
    code: ErrorCode,
    out: &mut Outbox<Message>,
) {
    let encoder = FetchResponseEncoder::new(request.version);
    let mut bytes = out.take_bytes();
    encoder.begin(request.correlation_id, code.code(), 0, 0, &mut bytes);
    encoder.finish(&[], &mut bytes);
    let written = bytes.len();
    FetchResponseEncoder::set_length(&mut bytes, written, 0);
    core.complete_bytes(request, bytes, out);
}

/// Which partitions the answer has to mention.
fn include(core: &mut Core, fetch: &PendingFetch, included: &mut Vec<bool>) {
    included.clear();
    let incremental = matches!(fetch.session, SessionAnswer::Incremental(_));
    let connection = core.connections.get_mut(fetch.request.connection);
    let session = connection.and_then(|connection| connection.session.as_mut());
    // A client that pipelines may have opened another session since.
    let mut session = session.filter(|session| session.id() == fetch.session.id());
    for (target, read) in fetch.targets.iter().zip(&fetch.reads) {
        let news = session
            .as_mut()
            .is_none_or(|session| session.report(target, read.ends));
        included.push(!incremental || read.carries() || news);
    }
}

fn row_of(
    target: &FetchTarget,
    read: &PartitionRead,
    current_leader: Option<CurrentLeader>,
) -> FetchedPartition {
    FetchedPartition {
        index: target.name.partition,
        error_code: read.error.code(),
        high_watermark: read.ends.high_watermark,
        log_start: read.ends.log_start,
        diverging: read.diverging,
        current_leader,
        preferred_read_replica: read.preferred_read_replica,
        record_bytes: read.bytes,
    }
}

fn is_same_topic(one: &FetchTarget, other: &FetchTarget) -> bool {
    one.name.has_topic_of(&other.name)
}

/// The included targets from `from` on.
fn included_from<'a>(
    fetch: &'a PendingFetch,
    included: &'a [bool],
    from: usize,
) -> impl Iterator<Item = &'a FetchTarget> {
    let all = fetch.targets.iter().zip(included).skip(from);
    all.filter(|(_, included)| **included)
        .map(|(target, _)| target)
}

/// The number of runs of one topic among the included targets.
fn topic_runs(fetch: &PendingFetch, included: &[bool]) -> usize {
    let mut runs = 0;
    let mut previous: Option<&FetchTarget> = None;
    for target in included_from(fetch, included, 0) {
        if !previous.is_some_and(|previous| is_same_topic(previous, target)) {
            runs += 1;
        }
        previous = Some(target);
    }
    runs
}

/// The length of the run that begins at `from`. Looks no further than to its end: this is done for
/// each run.
fn run_length(fetch: &PendingFetch, included: &[bool], from: usize) -> usize {
    let first = &fetch.targets[from];
    included_from(fetch, included, from)
        .take_while(|target| is_same_topic(first, target))
        .count()
}

/// Charges the records to the client's quota, so that the response has the resulting throttle time.
#[inline]
fn charged_encoder(
    core: &mut Core,
    quotas: &mut Quotas,
    fetch: &PendingFetch,
) -> FetchResponseEncoder {
    let mut encoder = FetchResponseEncoder::new(fetch.request.version);
    if core.has_quotas() {
        quotas.charge_fetch(
            core,
            &fetch.request,
            fetch.reads.iter().map(|it| it.bytes).sum(),
        );
        encoder.throttle_ms = core.throttle_ms(&fetch.request);
    }
    encoder
}
