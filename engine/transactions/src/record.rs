//! The state of one transactional id, and its encoding as Kafka's `TransactionLogValue` version 1.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::transaction::{Outcome, ProducerEpoch};
use highwater_base::{Timestamp, TopicId};
use highwater_wire::stored::{self, OWN_TAG, put_list, put_text};
use highwater_wire::writer::{Fixed, TagWriter};
use highwater_wire::{DecodeError, Reader};

const VALUE_VERSION: i16 = 1;
const NEXT_PRODUCER_ID_TAG: u32 = 1;
const HISTORY_TAG: u32 = OWN_TAG + 1;

/// Partitions by the name and id of their topic.
pub type TopicPartitions = BTreeMap<(Arc<str>, TopicId), BTreeSet<i32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Empty,
    Ongoing,
    /// Decided; the markers are being written.
    Prepare(Outcome),
    Complete(Outcome),
}

impl State {
    /// With Kafka's names, in the order of Kafka's numbers.
    pub const ALL: [(State, &'static str); 6] = [
        (State::Empty, "Empty"),
        (State::Ongoing, "Ongoing"),
        (State::Prepare(Outcome::Commit), "PrepareCommit"),
        (State::Prepare(Outcome::Abort), "PrepareAbort"),
        (State::Complete(Outcome::Commit), "CompleteCommit"),
        (State::Complete(Outcome::Abort), "CompleteAbort"),
    ];

    fn number(self) -> usize {
        State::ALL
            .iter()
            .position(|it| it.0 == self)
            .expect("the list has every state")
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        State::ALL[self.number()].1
    }

    /// Whether a partition may lack the transaction's marker.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, State::Ongoing | State::Prepare(_))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// While a transaction is prepared, that of its markers.
    pub producer: ProducerEpoch,
    /// Takes over after the markers, because the epochs are exhausted.
    pub next_producer_id: Option<i64>,
    /// What the same producer was before, if it may not have heard of the change.
    pub former: Option<ProducerEpoch>,
    pub timeout_ms: i32,
    pub state: State,
    pub partitions: TopicPartitions,
    /// Metadata that reaches this offset and lacks one of the topics proves its deletion.
    pub metadata_end: u64,
    pub updated_ms: Timestamp,
    /// -1 before the first transaction.
    pub started_ms: Timestamp,
    /// No transaction with a later epoch or a later producer id has been aborted.
    pub last_aborted: ProducerEpoch,
    /// Later records may be lost. The producer id gets no further transaction.
    pub is_retired: bool,
}

pub(crate) fn encode_key(id: &str) -> Vec<u8> {
    stored::key(0, &[id])
}

/// The transactional id in a key.
///
/// # Errors
/// The bytes are no such key.
pub fn decode_key(bytes: &[u8]) -> Result<&str, DecodeError> {
    stored::of_version(bytes, 0)?.string(false, "transactional id")
}

pub(crate) fn put_producer(out: &mut Vec<u8>, producer: ProducerEpoch) {
    producer.id.put(out);
    producer.epoch.put(out);
}

pub(crate) fn read_producer(reader: &mut Reader<'_>) -> Result<ProducerEpoch, DecodeError> {
    Ok(ProducerEpoch::new(
        reader.fixed("producer id")?,
        reader.fixed("producer epoch")?,
    ))
}

impl Record {
    /// Who the producer is for its next request.
    #[must_use]
    pub fn current(&self) -> ProducerEpoch {
        self.next_producer_id
            .map_or(self.producer, |id| ProducerEpoch::new(id, 0))
    }

    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.values().map(BTreeSet::len).sum()
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        let out = &mut bytes;
        VALUE_VERSION.put(out);
        put_producer(out, self.producer);
        self.timeout_ms.put(out);
        (self.state.number() as i8).put(out);
        put_list(out, &self.partitions, |out, ((name, id), partitions)| {
            put_text(out, &**name);
            put_list(out, partitions, |out, it| it.put(out));
            let mut tags = TagWriter::default();
            id.put(tags.begin(OWN_TAG));
            tags.end();
            tags.finish(out);
        });
        self.updated_ms.put(out);
        self.started_ms.put(out);
        let mut tags = TagWriter::default();
        if let Some(id) = self.next_producer_id {
            id.put(tags.begin(NEXT_PRODUCER_ID_TAG));
            tags.end();
        }
        let own = tags.begin(OWN_TAG);
        (self.metadata_end as i64).put(own);
        put_producer(own, self.former.unwrap_or(ProducerEpoch::NONE));
        tags.end();
        let history = tags.begin(HISTORY_TAG);
        put_producer(history, self.last_aborted);
        i8::from(self.is_retired).put(history);
        tags.end();
        tags.finish(out);
        bytes
    }

    /// # Errors
    /// The bytes are no such value.
    pub fn decode(bytes: &[u8]) -> Result<Record, DecodeError> {
        let reader = &mut stored::of_version(bytes, VALUE_VERSION)?;
        let producer = read_producer(reader)?;
        let mut record = Record {
            producer,
            // Earlier releases keep no history.
            last_aborted: producer,
            is_retired: false,
            next_producer_id: None,
            former: None,
            timeout_ms: reader.fixed("timeout")?,
            state: {
                let number: i8 = reader.fixed("state")?;
                State::ALL
                    .get(number as usize)
                    .ok_or(stored::unknown("state", number))?
                    .0
            },
            partitions: stored::list(reader, |reader| {
                let (name, mut id) = (Arc::from(reader.string(true, "topic")?), TopicId::ZERO);
                let partitions = stored::list(reader, |reader| reader.fixed::<i32>("partition"))?;
                stored::tagged(reader, |tag, field| {
                    if tag == OWN_TAG {
                        id = field.fixed("topic id")?;
                    }
                    Ok(())
                })?;
                Ok(((name, id), partitions))
            })?,
            metadata_end: 0,
            updated_ms: reader.fixed("time of update")?,
            started_ms: reader.fixed("time of start")?,
        };
        stored::tagged(reader, |tag, field| {
            if tag == NEXT_PRODUCER_ID_TAG {
                record.next_producer_id = Some(field.fixed("next producer id")?);
            } else if tag == OWN_TAG {
                record.metadata_end = field.fixed::<i64>("metadata offset")? as u64;
                record.former = Some(read_producer(field)?).filter(|it| it.id >= 0);
            } else if tag == HISTORY_TAG {
                record.last_aborted = read_producer(field)?;
                record.is_retired = field.fixed::<i8>("retired")? != 0;
            }
            Ok(())
        })?;
        reader.finish().map(|()| record)
    }
}
