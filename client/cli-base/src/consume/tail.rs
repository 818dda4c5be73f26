//! `--tail N`: finds the offset of the Nth record from the end of each partition.
//!
//! Transaction markers, aborted records and compacted records take offsets too, so the records have to be
//! counted. A consumer of its own reads ever wider windows backwards from the end, until they hold N
//! records or reach the log start.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::on_tokio::{Client, ConsumerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};

use super::{EXPLAIN_AFTER_NS, WAIT_AT_END_MS};
use crate::interrupt::LOOK_EVERY;
use crate::offsets::offset_ranges;
use crate::open_transactions::{Withheld, known_stable_offset};
use crate::output::Waiting;

/// Each window is this many times as wide as the one before.
const GROWTH: i64 = 4;
/// How often positions are checked, because a window may end without a record.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The search in one partition.
#[derive(Debug)]
struct Search {
    log_start: i64,
    /// The offsets that are being read. Those after it are counted.
    window: Range<i64>,
    /// Records that were still missing when the window began.
    missing: i64,
    /// The offsets of the window's last records, at most `missing`, as runs without gaps.
    runs: VecDeque<Range<i64>>,
    counted: i64,
}

impl Search {
    fn new(log: &Range<i64>, count: i64) -> Search {
        Search {
            log_start: log.start,
            window: log.end.saturating_sub(count).max(log.start)..log.end,
            missing: count,
            runs: VecDeque::new(),
            counted: 0,
        }
    }

    /// Whether the rest of the log has too few offsets to hold more than the missing records.
    fn needs_whole_log(&self) -> bool {
        self.window.end - self.log_start <= self.missing
    }

    /// Takes the records of the window in offset order.
    fn count(&mut self, offset: i64) {
        if !self.window.contains(&offset) {
            return;
        }
        match self.runs.back_mut() {
            Some(run) if run.end == offset => run.end += 1,
            _ => self.runs.push_back(offset..offset + 1),
        }
        if self.counted < self.missing {
            self.counted += 1;
        } else {
            self.runs[0].start += 1;
            if self.runs[0].is_empty() {
                self.runs.pop_front();
            }
        }
    }

    /// Ends the window. Returns the first offset of the tail, or moves on to the window before.
    fn end_window(&mut self) -> Option<i64> {
        if self.counted == self.missing {
            return Some(self.runs.front().map_or(self.window.end, |run| run.start));
        }
        let width = (self.window.end - self.window.start).saturating_mul(GROWTH);
        let end = self.window.start;
        self.window = end.saturating_sub(width).max(self.log_start)..end;
        self.missing -= std::mem::take(&mut self.counted);
        self.runs.clear();
        self.needs_whole_log().then_some(self.log_start)
    }
}

/// Finds tails as a consumer with these settings sees them.
#[derive(Debug)]
pub(super) struct Tails {
    pub settings: ConsumerSettings,
    /// How long to wait for a broker that is down; `None` waits until it returns.
    pub timeout: Option<Duration>,
    /// Until then a tail waits for the transactions that are open at its end.
    pub waits_until_ns: u64,
    /// The offsets after the tails that open transactions have withheld.
    pub withheld: Vec<Withheld>,
}

impl Tails {
    /// The offsets that hold the last `count` records of each partition, in the order of `partitions`.
    pub async fn find(
        &mut self,
        client: &Client,
        topic: &str,
        partitions: &[i32],
        count: i64,
    ) -> Result<Vec<Range<i64>>, ClientError> {
        let logs = offset_ranges(client, topic, partitions, OffsetSpec::End).await?;
        let (mut tails, mut searches) = (Vec::new(), BTreeMap::new());
        for (partition, mut log) in partitions.iter().copied().zip(logs) {
            if self.settings.isolation == Isolation::ReadCommitted {
                let at = TopicPartition::new(topic, partition);
                log.end = self.stable_end(client, at, &log).await?;
            }
            let search = Search::new(&log, count);
            if !search.needs_whole_log() {
                searches.insert(partition, search);
            }
            tails.push(log);
        }
        let starts = self.search(client, topic, searches).await?;
        for (partition, tail) in partitions.iter().zip(&mut tails) {
            tail.start = starts.get(partition).copied().unwrap_or(tail.start);
        }
        Ok(tails)
    }

    /// The end of the committed part of `log`. The records are counted from there, so it must be final.
    async fn stable_end(
        &mut self,
        client: &Client,
        at: TopicPartition,
        log: &Range<i64>,
    ) -> Result<i64, ClientError> {
        let mut stable = known_stable_offset(client, &at).await?;
        while stable < log.end && !client.now().reached(self.waits_until_ns) {
            tokio::time::sleep(LOOK_EVERY).await;
            stable = known_stable_offset(client, &at).await?;
        }

        let end = stable.max(log.start).min(log.end);
        if end < log.end {
            self.withheld.push(Withheld {
                at,
                stable,
                offsets: end..log.end,
                high_watermark: log.end,
            });
        }
        Ok(end)
    }

    /// Runs the searches side by side, and returns the first offset of each tail.
    async fn search(
        &self,
        client: &Client,
        topic: &str,
        mut searches: BTreeMap<i32, Search>,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut settings = self.settings.clone();
        settings.max_wait_ms = WAIT_AT_END_MS;
        // Retention may delete a part of a window meanwhile.
        settings.out_of_range = Some(OffsetSpec::Beginning);
        settings.keeps_batches = false;
        let consumer = ConsumerHandle::idle(client, settings);
        for (partition, search) in &searches {
            consumer.assign(topic, *partition, Start::Offset(search.window.start));
        }
        let (mut starts, mut waiting) = (BTreeMap::new(), Waiting::default());
        let mut read_at_ns = client.now().monotonic_ns;
        while !searches.is_empty() {
            let mut advanced = Vec::new();
            if let Ok(fetched) = tokio::time::timeout(CHECK_EVERY, consumer.next()).await {
                let fetched = fetched?;
                if let Some(search) = searches.get_mut(&fetched.partition) {
                    fetched
                        .records
                        .iter()
                        .for_each(|it| search.count(it.offset));
                    advanced.push(fetched.partition);
                }
                read_at_ns = client.now().monotonic_ns;
            } else {
                advanced.extend(searches.keys());
            }
            for partition in advanced {
                let search = searches.get_mut(&partition).expect("it has not ended");
                if consumer.position(topic, partition) < Some(search.window.end) {
                    continue;
                } else if let Some(start) = search.end_window() {
                    consumer.unassign(topic, partition);
                    searches.remove(&partition);
                    starts.insert(partition, start);
                } else {
                    consumer.assign(topic, partition, Start::Offset(search.window.start));
                }
            }
            let idle_ns = client.now().monotonic_ns - read_at_ns;
            if self
                .timeout
                .is_some_and(|it| u128::from(idle_ns) >= it.as_nanos())
            {
                consumer.trouble().map_or(Ok(()), Err)?;
            }
            if let Some(ClientError::UnknownTopic { topic }) = consumer.trouble() {
                client.require_topics(&[topic]).await?;
            }
            waiting.report(consumer.trouble().filter(|_| idle_ns >= EXPLAIN_AFTER_NS));
        }
        Ok(starts)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn the_tail_has_the_last_records_whatever_the_gaps_are() {
        let mut prng = Prng::new(1);
        for _ in 0..2_000 {
            let start = prng.below(50) as i64;
            let log = start..start + prng.below(300) as i64;
            let one_in = 1 + prng.below(20);
            let records = Vec::from_iter(log.clone().filter(|_| prng.below(one_in) == 0));
            let count = 1 + prng.below(40) as usize;
            let mut search = Search::new(&log, count as i64);
            let mut first = search.needs_whole_log().then_some(log.start);
            while first.is_none() {
                // A fetch also returns records after the window.
                let from = search.window.start;
                records
                    .iter()
                    .filter(|it| **it >= from)
                    .for_each(|it| search.count(*it));
                first = search.end_window();
            }
            let tail = Vec::from_iter(records.iter().copied().filter(|it| Some(*it) >= first));
            assert_eq!(
                tail,
                records[records.len().saturating_sub(count)..],
                "{count} of {records:?}"
            );
        }
    }
}
