//! Compares the committed records of both clusters, as a consumer reads them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use highwater_client::calls::{BatchReader, FetchBatches, FetchIsolated};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::{ClientError, Isolation};
use highwater_meta::mirror::{MirroredTopic, Phase};
use highwater_security::audit::hash_of;

use crate::MirrorError;
use crate::sites::{Sites, stable_range};
use crate::topics::{delete_retention_ms, original, settings_of};

const FETCH_BYTES: i32 = 4 << 20;
/// Keys of a compacted partition whose last record so far only one side has.
const UNMATCHED_MAX: usize = 20_000_000;
/// Fetches in a row that may return nothing before the end.
const EMPTY_FETCHES_MAX: u32 = 60;

#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// The range that both sides have.
    pub offsets: Range<i64>,
    pub equal: u64,
    /// Records that only one side has, because the other has compacted them.
    pub compacted: u64,
    pub different: u64,
    pub first_difference: Option<String>,
    /// Offsets of the source after the range.
    pub uncopied: i64,
}

impl Verified {
    fn differs(&mut self, offset: i64, why: &str) {
        self.different += 1;
        self.first_difference
            .get_or_insert_with(|| format!("offset {offset}: {why}"));
    }
}

/// A record by its hashes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Digest {
    offset: i64,
    key: Option<u64>,
    content: u64,
    is_tombstone: bool,
}

struct Reader<'a, R: Runtime> {
    client: &'a Client<R>,
    topic: &'a str,
    partition: i32,
    unread: Range<i64>,
    batches: BatchReader,
    records: VecDeque<Digest>,
}

impl<R: Runtime> Reader<'_, R> {
    async fn peek(&mut self) -> Result<Option<i64>, ClientError> {
        let (topic, partition, mut fetches) = (self.topic, self.partition, 0);
        while self.records.is_empty() && !self.unread.is_empty() {
            let offset = self.unread.start;
            let unreadable = |reason| ClientError::CorruptBatch {
                subject: format!("{topic}-{partition}"),
                offset,
                reason,
            };
            if let Some(batch) = self.batches.read().map_err(unreadable)? {
                self.records.extend(
                    batch
                        .records()
                        .filter(|it| !batch.is_aborted && self.unread.contains(&it.offset))
                        .map(|it| Digest {
                            offset: it.offset,
                            key: it.key.map(hash_of),
                            is_tombstone: it.value.is_none(),
                            content: it
                                .headers()
                                .fold(hash_of((it.timestamp, it.value)), |sum, it| {
                                    hash_of((sum, it.key, it.value))
                                }),
                        }),
                );
                if batch.next_offset > offset {
                    (self.unread.start, fetches) = (batch.next_offset, 0);
                }
            } else if fetches == EMPTY_FETCHES_MAX {
                return Err(unreadable("the broker returns no records".into()));
            } else {
                fetches += 1;
                self.batches = self
                    .client
                    .call_leader(
                        topic,
                        partition,
                        &FetchIsolated(
                            FetchBatches {
                                topic,
                                partition,
                                offset,
                                bytes_max: FETCH_BYTES,
                            },
                            Isolation::ReadCommitted,
                        ),
                    )
                    .await?;
            }
        }
        Ok(self.records.front().map(|it| it.offset))
    }
}

#[derive(Default)]
struct Comparison {
    result: Verified,
    is_compacted: bool,
    /// By key. A later record of the key explains why one side lacks it.
    unmatched: BTreeMap<u64, (i64, &'static str)>,
}

impl Comparison {
    fn add(&mut self, theirs: Option<Digest>, ours: Option<Digest>) {
        let Some(it) = theirs.or(ours) else { return };
        self.result.compacted +=
            u64::from(it.key.and_then(|key| self.unmatched.remove(&key)).is_some());
        let why = ours.map_or(
            "the copy lacks this record",
            |_| "only the copy has this record",
        );
        match it.key {
            _ if !self.result.offsets.contains(&it.offset) => {}
            _ if theirs == ours => self.result.equal += 1,
            _ if theirs.and(ours).is_some() => self.result.differs(it.offset, "the records differ"),
            _ if !self.is_compacted => self.result.differs(it.offset, why),
            Some(key) if !it.is_tombstone => _ = self.unmatched.insert(key, (it.offset, why)),
            _ => self.result.compacted += 1,
        }
    }
}

impl<R: Runtime> Sites<R> {
    /// Compares one partition; a released one up to where it was copied. `progress` gets the offsets that
    /// are left.
    pub async fn verify(
        &self,
        copy: &MirroredTopic,
        partition: i32,
        progress: &mut dyn FnMut(&Verified, i64),
    ) -> Result<Verified, MirrorError> {
        let topic = &copy.link.topic[..];
        original(
            (topic, copy.link.source_id),
            &self.source_topics(Some(vec![topic.into()])).await?,
        )?;
        let ours = stable_range(&self.local, topic, partition).await?;
        let theirs = stable_range(&self.source, topic, partition)
            .await
            .map_err(MirrorError::Source)?;
        let (checkpoint, _) = &copy.partitions[partition as usize];
        let end = if copy.link.phase == Phase::Released {
            checkpoint.agreed_end
        } else {
            ours.end
        };
        let start = ours.start.max(theirs.start);
        let it = Comparison {
            result: Verified {
                offsets: start.min(end)..end,
                uncopied: (theirs.end - end).max(0),
                ..Verified::default()
            },
            is_compacted: [
                settings_of(&self.source, topic)
                    .await
                    .map_err(MirrorError::Source)?,
                settings_of(&self.local, topic).await?,
            ]
            .iter()
            .any(|it| delete_retention_ms(it).is_some()),
            ..Comparison::default()
        };
        let sides =
            [(&self.source, theirs.end), (&self.local, ours.end)].map(|(client, end)| Reader {
                client,
                topic,
                partition,
                unread: start..end,
                batches: BatchReader::default(),
                records: VecDeque::new(),
            });
        let mut result = compare(it, sides, progress).await?;

        if copy.link.phase == Phase::Released && result.uncopied > 0 {
            let why = "the source has records from here on that were written after the switch, or never \
                       copied";
            result
                .first_difference
                .get_or_insert(format!("offset {end}: {why}"));
        }
        Ok(result)
    }
}

async fn compare<R: Runtime>(
    mut it: Comparison,
    [mut theirs, mut ours]: [Reader<'_, R>; 2],
    progress: &mut dyn FnMut(&Verified, i64),
) -> Result<Verified, MirrorError> {
    let Reader {
        topic, partition, ..
    } = ours;
    let end = it.result.offsets.end;
    for _ in 0..2 {
        while let Some(offset) = [
            theirs.peek().await.map_err(MirrorError::Source)?,
            ours.peek().await?,
        ]
        .into_iter()
        .flatten()
        .min()
            && (offset < end || !it.unmatched.is_empty())
        {
            let [one, other] = [&mut theirs, &mut ours]
                .map(|it| it.records.pop_front_if(|it| it.offset == offset));
            it.add(one, other);
            if it.unmatched.len() > UNMATCHED_MAX {
                return Err(MirrorError::Other(format!(
                    "{topic}-{partition} has more than {UNMATCHED_MAX} keys that only one \
                         side has compacted; compact the other and verify again"
                )));
            }
            if ours.records.is_empty() {
                progress(&it.result, end - offset);
            }
        }
        if it.unmatched.is_empty() {
            break;
        }
        // A record that arrived meanwhile may have replaced one before that was read.
        for side in [&mut theirs, &mut ours] {
            side.unread = side.unread.end..stable_range(side.client, topic, partition).await?.end;
            side.batches = BatchReader::default();
        }
    }
    it.unmatched
        .into_values()
        .for_each(|(offset, why)| it.result.differs(offset, why));
    Ok(it.result)
}
