//! The next records of one partition, from a cluster or a file.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use highwater_client::calls::{BatchReader, FetchBatches, FetchIsolated};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{FetchedRecord, Isolation};

use super::spool::Spool;
use super::timing::Schedule;
use crate::CommandError;
use crate::time_range::{TimeRange, memory_bytes};

/// A longer step forward is compared with the records after it, because it may come from a wrong clock.
const DOUBTFUL_STEP_NS: i64 = 100_000_000;
/// So many of them at most.
const WITNESSES_MAX: usize = 1000;
/// A throttled or tiered partition may return nothing for a while.
const EMPTY_FETCHES_MS_MAX: u64 = 120_000;
const EMPTY_FETCH_PAUSE: Duration = Duration::from_millis(10);

pub(super) enum Origin {
    Cluster(Client, Isolation),
    File(Spool),
}

#[derive(Default)]
pub(super) struct Lane {
    pub topic: Rc<str>,
    pub partition: i32,
    /// Offsets of the partition, or positions in the spool.
    pub unread: Range<i64>,
    pub chunk: BatchReader,
    pub records: VecDeque<FetchedRecord>,
    pub times: Option<TimeRange>,
    /// The latest time so far, without those of wrong clocks.
    pub latest_ns: Option<i64>,
}

impl Lane {
    /// The time at which the first record counts. Afterwards the lane has one, unless it has ended.
    pub async fn next_time(
        &mut self,
        origin: &Origin,
        chunk_bytes: usize,
        schedule: &Schedule,
    ) -> Result<Option<i64>, CommandError> {
        if self.records.is_empty() {
            self.extend(origin, chunk_bytes).await?;
        }
        let Some(mut time) = self.records.front().and_then(|it| schedule.time_of(it)) else {
            return Ok(None);
        };

        let threshold = time.saturating_sub(DOUBTFUL_STEP_NS);
        if self.latest_ns < Some(threshold) {
            self.look_ahead(origin, chunk_bytes).await?;
            let witnesses = self.records.iter().skip(1).take(WITNESSES_MAX);
            let (older, others): (Vec<i64>, Vec<i64>) = witnesses
                .filter_map(|it| schedule.time_of(it))
                // A record from well before the predecessor has a wrong clock itself.
                .filter(|it| Some(it.saturating_add(DOUBTFUL_STEP_NS)) >= self.latest_ns)
                .partition(|it| *it < threshold);
            // It then goes out right after its predecessor, and the others keep their gaps.
            if older.len() > others.len() {
                time = self.latest_ns.unwrap_or(older[0]);
            }
        }
        self.latest_ns = self.latest_ns.max(Some(time));
        Ok(Some(time))
    }

    /// Reads until about a chunk follows the first record.
    async fn look_ahead(
        &mut self,
        origin: &Origin,
        chunk_bytes: usize,
    ) -> Result<(), CommandError> {
        let (mut bytes, mut count) = (0, 1);
        while bytes < chunk_bytes {
            if count == self.records.len() {
                self.extend(origin, chunk_bytes).await?;
            }
            let Some(record) = self.records.get(count) else {
                break;
            };
            bytes += memory_bytes(record);
            count += 1;
        }
        Ok(())
    }

    /// Adds at least one record, unless the lane has ended.
    async fn extend(&mut self, origin: &Origin, chunk_bytes: usize) -> Result<(), CommandError> {
        let (count, mut deadline_ns) = (self.records.len(), None);
        while self.records.len() == count && !self.times.as_ref().is_some_and(TimeRange::is_over) {
            let corrupt = |why| {
                CommandError::Failed(format!(
                    "{}-{} has a corrupt batch: {why}",
                    self.topic, self.partition
                ))
            };
            match (self.chunk.read().map_err(corrupt)?, origin) {
                (Some(batch), Origin::File(_)) => {
                    self.records.extend(batch.records().map(Into::into))
                }
                _ if self.unread.is_empty() => break,
                (None, Origin::File(spool)) => {
                    self.chunk = spool.read(&mut self.unread.start)?.into()
                }
                (Some(batch), Origin::Cluster(..)) => {
                    let wanted = batch
                        .records()
                        .filter(|it| !batch.is_aborted && self.unread.contains(&it.offset));
                    let is_in_time = |it: &FetchedRecord| {
                        self.times.as_mut().is_none_or(|times| times.takes(it))
                    };
                    self.records
                        .extend(wanted.map(Into::into).filter(is_in_time));
                    if batch.next_offset > self.unread.start {
                        self.unread.start = batch.next_offset;
                        deadline_ns = None;
                    }
                }
                (None, Origin::Cluster(client, isolation)) => {
                    let fetch = FetchBatches {
                        topic: &self.topic,
                        partition: self.partition,
                        offset: self.unread.start,
                        bytes_max: chunk_bytes as i32,
                    };
                    match deadline_ns {
                        None => deadline_ns = Some(client.now().plus_ms(EMPTY_FETCHES_MS_MAX)),
                        Some(it) if client.now().reached(it) => {
                            return Err(CommandError::Failed(format!(
                                "{}-{} has sent nothing at offset {} for two minutes",
                                fetch.topic, fetch.partition, fetch.offset
                            )));
                        }
                        Some(_) => tokio::time::sleep(EMPTY_FETCH_PAUSE).await,
                    }
                    self.chunk = client
                        .call_leader(
                            &self.topic,
                            self.partition,
                            &FetchIsolated(fetch, *isolation),
                        )
                        .await?;
                }
            }
        }
        Ok(())
    }
}
