//! Splits batches that a topic finds too large, and learns which size it takes.
//!
//! The parts take the place of their batch, with its sequences and expected offsets. So later batches keep
//! theirs, and the broker can never store both the whole and a part.

use std::borrow::Cow;

use highwater_base::mutants::mutant;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Now};
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::records::{Record, RecordIterator};

use super::batch::{Batch, OpenBatch, sequence_after};
use super::{Key, Producer};
use crate::calls::ProducerIdentity;
use crate::record::RecordToSend;

/// A learned limit doubles this often, because the topic's may have risen. If not, one split restores it.
const RAISE_EVERY_MS: u64 = 30_000;

/// What a batch from elsewhere may take when it is decompressed for a split.
const COPIED_BYTES_MAX: usize = 256 << 20;

/// Timestamps within this distance of zero have a difference that a record can hold.
const TIMESTAMP_MAX: u64 = 1 << 61;

/// What a producer knows of the size of batches that one topic takes.
#[derive(Debug)]
pub(super) struct SizeLimit {
    /// The size to aim for, before compression.
    pub bytes_max: usize,
    /// The largest batch that was stored since the last rejection, as it was sent.
    pub accepted_bytes: usize,
    raise_at_ns: u64,
}

impl SizeLimit {
    pub const UNKNOWN: SizeLimit = SizeLimit {
        bytes_max: usize::MAX,
        accepted_bytes: 0,
        raise_at_ns: u64::MAX,
    };

    pub fn accepted(&mut self, now: Now, sent_bytes: usize) {
        self.accepted_bytes = self.accepted_bytes.max(sent_bytes);
        if now.reached(self.raise_at_ns) {
            self.bytes_max = self.bytes_max.saturating_mul(2);
            self.raise_at_ns = now.plus_ms(RAISE_EVERY_MS);
        }
    }

    fn rejected(&mut self, now: Now, uncompressed_bytes: usize) {
        *self = SizeLimit {
            bytes_max: self.bytes_max.min(uncompressed_bytes / 2),
            accepted_bytes: 0,
            raise_at_ns: now.plus_ms(RAISE_EVERY_MS),
        };
    }
}

/// A batch of several records, decompressed.
struct Unpacked<'a> {
    whole: &'a Batch,
    header: BatchHeader,
    codec: Codec,
    body: Cow<'a, [u8]>,
}

impl<'a> Unpacked<'a> {
    fn of(whole: &'a Batch) -> Option<Unpacked<'a>> {
        let header = BatchHeader::parse(&whole.bytes).ok()?;
        if header.record_count < 2 {
            return None;
        }

        let codec = Codec::from_attributes(header.attributes)?;
        let packed = &whole.bytes[HEADER_BYTES..];
        let body = if codec == Codec::None {
            Cow::Borrowed(packed)
        } else {
            Cow::Owned(decompress(codec, packed, whole.budget_bytes.max(COPIED_BYTES_MAX)).ok()?)
        };
        Some(Unpacked {
            whole,
            header,
            codec,
            body,
        })
    }

    /// Two or more batches with the same records, each of `bytes_max` or with one record. `None` for a
    /// batch from elsewhere whose records cannot be encoded again without a change.
    fn parts(&self, bytes_max: usize, id_next: &mut u64) -> Option<Vec<Batch>> {
        let (tokens, mut parts) = (&self.whole.tokens, Vec::new());
        let (mut open, mut first) = (OpenBatch::default(), 0);
        for (index, record) in RecordIterator::new(&self.header, &self.body).enumerate() {
            let record = record.ok().filter(|record| {
                record.offset == index as i64 && record.timestamp.unsigned_abs() < TIMESTAMP_MAX
            })?;
            let headers = exact_headers(&record)?;
            let copy = RecordToSend {
                key: record.key,
                value: record.value,
                headers: &headers,
                ..RecordToSend::default()
            };

            let would_be_whole = first == 0 && index + 1 == tokens.len();
            if index > first && (would_be_whole || !open.has_room(copy.bytes_max(), bytes_max)) {
                parts.push(self.part(std::mem::take(&mut open), first, id_next)?);
                first = index;
            }
            open.append(
                self.whole.created_ns,
                record.timestamp,
                &copy,
                tokens[index],
            );
        }
        parts.push(self.part(open, first, id_next)?);
        Some(parts)
    }

    /// The part that begins with the whole batch's record number `first`.
    fn part(&self, open: OpenBatch, first: usize, id_next: &mut u64) -> Option<Batch> {
        let whole = self.whole;
        let mut part = open.close(*id_next, self.codec).ok()?;
        *id_next += 1;

        part.was_sent = whole.was_sent;
        part.follows_failure = whole.follows_failure;
        part.may_be_stored = whole.may_be_stored;
        part.uncertain_whole = whole
            .uncertain_whole
            .or(whole.may_be_stored.then_some(whole.id));
        if whole.expected_offset >= 0 {
            part.expected_offset = whole.expected_offset.saturating_add(first as i64);
        }
        if self.header.is_transactional() && whole.sequence.is_some() {
            part.set_transactional();
        }
        if let Some(sequence) = whole.sequence {
            let identity = ProducerIdentity {
                id: self.header.producer_id,
                epoch: self.header.producer_epoch,
            };
            part.stamp(identity, sequence_after(sequence, first));
        }
        Some(part)
    }
}

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// `None` if the name of a header is not UTF-8.
fn exact_headers<'a>(record: &Record<'a>) -> Option<Vec<Header<'a>>> {
    let headers = record.headers().map(|header| match header.key {
        Cow::Borrowed(name) => Some((name, header.value)),
        Cow::Owned(_) => None,
    });
    headers.collect()
}

impl Producer {
    /// The size at which an open batch of a topic is full.
    pub(super) fn batch_bytes_max(&self, topic: usize) -> usize {
        let learned = self.topics[topic].size_limit.bytes_max;
        self.settings.batch_bytes_max.min(learned)
    }

    /// Replaces a batch that the broker has found too large by its parts. Returns false if it has none.
    #[cold]
    pub(super) fn split_rejected(&mut self, now: Now, key: Key, at: usize) -> bool {
        let topic = &mut self.topics[key.0];
        let unpacked = Unpacked::of(&topic.queues[key.1].batches[at]);
        let Some(unpacked) = unpacked.filter(|_| !mutant("U40")) else {
            return false;
        };

        let limit = &mut topic.size_limit;
        limit.rejected(now, HEADER_BYTES + unpacked.body.len());
        let parts = unpacked.parts(limit.bytes_max, &mut self.batch_next);
        if mutant("U43") {
            *limit = SizeLimit::UNKNOWN;
        }
        parts.map(|parts| self.replace(key, at, parts)).is_some()
    }

    /// Splits a waiting batch that was filled before the limit was learned. One that may be stored stays
    /// whole, because only so does the broker recognize it.
    pub(super) fn fit_to_limit(&mut self, key: Key, at: usize) {
        let topic = &self.topics[key.0];
        let (batch, bytes_max) = (&topic.queues[key.1].batches[at], topic.size_limit.bytes_max);
        if batch.budget_bytes > bytes_max
            && !batch.may_be_stored
            && let Some(unpacked) = Unpacked::of(batch)
            && let Some(parts) = unpacked.parts(bytes_max, &mut self.batch_next)
        {
            self.replace(key, at, parts);
        }
    }

    fn replace(&mut self, key: Key, at: usize, parts: Vec<Batch>) {
        self.queued_bytes += parts.iter().map(|part| part.budget_bytes).sum::<usize>();
        self.queued_bytes -= self.queue(key).replace(at, parts).budget_bytes;
    }
}
