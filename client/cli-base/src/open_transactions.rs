//! The offsets that open transactions withhold from a command that reads committed records.
//!
//! A reader stops at the first record of an open transaction. Its output is still complete if only open
//! and aborted transactions follow. Otherwise committed records are missing, and the command fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::transaction::{Marker, Outcome};
use highwater_client::ClientError;
use highwater_client::calls::{FetchBatches, OffsetSpec};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;

use crate::CommandError;
use crate::offsets::{all_offsets, last_stable_offset};
use crate::output::warn;

/// How long a command that has an end waits for an open transaction, unless the user sets a timeout.
pub const WAIT: Duration = Duration::from_secs(2);
/// The search for committed records gives up after so many bytes of one partition.
const SEARCHED_BYTES_MAX: usize = 64 << 20;
const FETCHED_BYTES: i32 = 1 << 20;

/// Wanted offsets of one partition that follow its last stable offset.
#[derive(Clone, Debug)]
pub struct Withheld {
    pub at: TopicPartition,
    /// The first offset of the oldest open transaction.
    pub stable: i64,
    pub offsets: Range<i64>,
    pub high_watermark: i64,
}

impl fmt::Display for Withheld {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Withheld { at, stable, .. } = self;
        write!(out, "{at} has an open transaction at offset {stable}")
    }
}

/// Finds the partitions whose unread offsets begin at or after an open transaction.
pub async fn withheld(
    client: &Client,
    unread: BTreeMap<TopicPartition, Range<i64>>,
) -> Result<Vec<Withheld>, ClientError> {
    let unread = Vec::from_iter(unread);
    let mut found = Vec::new();
    for of_topic in unread.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
        let partitions: Vec<i32> = of_topic.iter().map(|(at, _)| at.partition).collect();
        let ends = all_offsets(client, &of_topic[0].0.topic, &partitions, OffsetSpec::End).await?;

        for ((at, unread), high_watermark) in of_topic.iter().zip(ends) {
            let offsets = unread.start..unread.end.min(high_watermark);
            if !offsets.is_empty()
                && let stable = known_stable_offset(client, at).await?
                && stable <= offsets.start
            {
                found.push(Withheld {
                    at: at.clone(),
                    stable,
                    offsets,
                    high_watermark,
                });
            }
        }
    }
    Ok(found)
}

/// The last stable offset of a partition, or an error if its leader does not know it at the moment.
pub async fn known_stable_offset(client: &Client, at: &TopicPartition) -> Result<i64, ClientError> {
    let stable = last_stable_offset(client, at).await?;
    stable.ok_or_else(|| ClientError::NoLeader {
        topic: at.topic.clone(),
        partition: at.partition,
    })
}

impl Withheld {
    /// Tells the user which offsets the command has not read.
    pub fn warn(&self) {
        let Range { start, end } = self.offsets;
        warn(&format!(
            "{self}, so offsets {start} to {} are left out; see `highwater transaction list --topic {}`",
            end - 1,
            self.at.topic
        ));
    }

    /// Whether the offsets have no committed record with a timestamp in `times_ms`. It is false if unknown.
    async fn lacks_committed(
        &self,
        client: &Client,
        times_ms: &Range<i64>,
    ) -> Result<bool, ClientError> {
        let (topic, partition) = (&self.at.topic, self.at.partition);
        let (mut offset, mut searched_bytes) = (self.offsets.start, 0);
        let mut undecided = BTreeSet::new();
        while offset < self.high_watermark && (offset < self.offsets.end || !undecided.is_empty()) {
            let fetch = FetchBatches {
                topic,
                partition,
                offset,
                bytes_max: FETCHED_BYTES,
            };
            let bytes = client.call_leader(topic, partition, &fetch).await?;
            let fetched_from = offset;

            for (header, place) in batches_in(&bytes) {
                offset = header.next_offset().0;
                let is_wanted = header.base_offset < self.offsets.end
                    && header.base_timestamp.min(header.max_timestamp) < times_ms.end
                    && header.max_timestamp >= times_ms.start;
                if header.is_control() {
                    let is_abort = Marker::parse(&header, &bytes[place])
                        .is_some_and(|marker| marker.outcome == Outcome::Abort);
                    if undecided.remove(&header.producer_id) && !is_abort {
                        return Ok(false);
                    }
                } else if is_wanted && header.is_transactional() {
                    undecided.insert(header.producer_id);
                } else if is_wanted {
                    return Ok(false);
                }
            }

            searched_bytes += bytes.len();
            if offset <= fetched_from || searched_bytes > SEARCHED_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Names the offsets that are left out, and fails if they may have committed records of `times_ms`.
pub async fn require_complete(
    client: &Client,
    withheld: &[Withheld],
    times_ms: &Range<i64>,
) -> Result<(), CommandError> {
    withheld.iter().for_each(Withheld::warn);
    for partition in withheld {
        if !partition.lacks_committed(client, times_ms).await? && !mutant("U62") {
            return Err(CommandError::Failed(format!(
                "the output is incomplete, because records of {} wait behind an open transaction; wait \
                 longer with --timeout, or pass --isolation-level read_uncommitted",
                partition.at
            )));
        }
    }
    Ok(())
}
