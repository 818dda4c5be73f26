//! Reading without a group: every partition from its start to its end, if it has one.
//!
//! A partition ends in front of an offset, or where its [`TimeRange`] is over. A time that has passed also
//! ends it at the high-water mark: no record has to come for that. Without an end, or until a time that is
//! still to come, topics that come to match and partitions that are added are read from their beginning.
//!
//! A partition also ends at an open transaction that outlasts the wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::{Fetched, ResetCause, Start};
use highwater_client::driver::on_tokio::{Client, ConsumerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};

use super::arguments::ConsumeArguments;
use super::tail::Tails;
use super::{Polled, Reader};
use crate::CommandError;
use crate::interrupt::LOOK_EVERY;
use crate::names::Names;
use crate::offsets::{all_offsets, chosen_partitions, last_stable_offset, offsets_of};
use crate::open_transactions::{self, Withheld};
use crate::output::warn;
use crate::position::Position;
use crate::settings::Settings;
use crate::time_range::TimeRange;

/// How often new topics and partitions are looked for.
const DISCOVER_EVERY_MS: u64 = 2_000;
const DISCOVER_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Assigned<'a> {
    client: &'a Client,
    consumer: ConsumerHandle,
    arguments: &'a ConsumeArguments,
    names: Names,
    tails: Tails,
    /// The partitions that are read, each with its end offset where that is known.
    reading: BTreeMap<TopicPartition, Option<i64>>,
    /// The partitions that were read up to their end offset.
    ended: BTreeMap<TopicPartition, i64>,
    /// Set if the end is a time. Each partition that has had records has its own copy.
    times: Option<TimeRange>,
    progress: BTreeMap<TopicPartition, TimeRange>,
    is_end_time_over: bool,
    is_bounded: bool,
    /// Whether topics and partitions that are created from now on belong to the range.
    discovers: bool,
    /// With --exit-at-end, until the consumer has first reached the end of every partition.
    seeks_end: bool,
    /// The rest of each partition that has ended at an open transaction.
    withheld: Vec<Withheld>,
    has_explained_wait: bool,
    discover_at_ns: u64,
}

impl<'a> Assigned<'a> {
    pub async fn start(
        client: &'a Client,
        arguments: &'a ConsumeArguments,
        settings: Settings,
        (from, to): (Position, Option<Position>),
    ) -> Result<Assigned<'a>, CommandError> {
        let wait = arguments.range.timeout.unwrap_or(open_transactions::WAIT);
        // A tail that is followed gets the records of an open transaction later.
        let tail_wait_ms = to.map_or(0, |_| wait.as_millis() as u64);
        let times = TimeRange::between(Some(from), to, client.now().wall_ms);
        let ends_later = times
            .as_ref()
            .is_some_and(|it| it.times_ms.end > client.now().wall_ms);
        let mut assigned = Assigned {
            client,
            tails: Tails {
                settings: settings.consumer.clone(),
                timeout: arguments.range.timeout,
                waits_until_ns: client.now().plus_ms(tail_wait_ms),
                withheld: Vec::new(),
            },
            consumer: ConsumerHandle::idle(client, settings.consumer),
            arguments,
            names: Names::parse(&arguments.topics, arguments.syntax)?,
            reading: BTreeMap::new(),
            ended: BTreeMap::new(),
            times,
            progress: BTreeMap::new(),
            is_end_time_over: false,
            is_bounded: to.is_some() || arguments.range.exit_at_end,
            discovers: (to.is_none() || ends_later) && !arguments.range.exit_at_end,
            seeks_end: arguments.range.exit_at_end,
            withheld: Vec::new(),
            has_explained_wait: false,
            discover_at_ns: client.now().plus_ms(DISCOVER_EVERY_MS),
        };
        for topic in assigned.names.topics(client).await? {
            assigned.assign(&topic, from, to).await?;
        }
        Ok(assigned)
    }

    /// Begins to read those partitions of a topic that are wanted and not read yet.
    async fn assign(
        &mut self,
        topic: &str,
        from: Position,
        to: Option<Position>,
    ) -> Result<(), ClientError> {
        let client = self.client;
        let mut partitions = chosen_partitions(client, topic, &self.arguments.partitions).await?;
        partitions.retain(|partition| {
            let at = TopicPartition::new(topic, *partition);
            !self.reading.contains_key(&at) && !self.ended.contains_key(&at)
        });
        let mut tail_ends = None;
        let starts: Vec<Start> = match from {
            Position::Tail(count) => {
                let tails = self.tails.find(client, topic, &partitions, count).await?;
                tail_ends = Some(tails.iter().map(|tail| tail.end).collect());
                tails.iter().map(|tail| Start::Offset(tail.start)).collect()
            }
            Position::AfterFirst(0) => vec![Start::At(OffsetSpec::Beginning); partitions.len()],
            Position::Last(0) => vec![Start::At(OffsetSpec::End); partitions.len()],
            Position::Time(moment) => {
                let spec = OffsetSpec::Timestamp(moment.wall_ms(client.now().wall_ms));
                vec![Start::At(spec); partitions.len()]
            }
            Position::Offset(_) | Position::AfterFirst(_) | Position::Last(_) => {
                let offsets = offsets_of(client, topic, &partitions, from).await?;
                offsets.into_iter().flatten().map(Start::Offset).collect()
            }
        };
        let ends = match to {
            // Records that have come since the tail was counted are not part of it.
            Some(Position::Last(0)) if tail_ends.is_some() => {
                self.withheld.append(&mut self.tails.withheld);
                tail_ends
            }
            Some(to) => offsets_of(client, topic, &partitions, to).await?,
            None => None,
        };
        for (at, (partition, start)) in partitions.into_iter().zip(starts).enumerate() {
            self.consumer.assign(topic, partition, start);
            let end = ends.as_ref().map(|ends| ends[at]);
            self.reading
                .insert(TopicPartition::new(topic, partition), end);
        }
        Ok(())
    }

    async fn discover(&mut self) -> Result<(), CommandError> {
        let topics = self.names.matching_topics(self.client).await?;
        self.client.refresh(Some(topics.clone())).await?;
        for topic in topics {
            // A topic that is gone, or lacks a wanted partition, must not hide the others.
            if self
                .client
                .with_metadata(|it| it.partition_count(&topic).is_ok())
            {
                let _ = self.assign(&topic, Position::AfterFirst(0), None).await;
            }
        }
        Ok(())
    }

    /// Lets no partition end after the records that it has now.
    async fn end_at_high_water_marks(&mut self) -> Result<(), ClientError> {
        let mut open: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for at in self.reading.keys() {
            open.entry(at.topic.clone()).or_default().push(at.partition);
        }
        for (topic, partitions) in open {
            let ends = all_offsets(self.client, &topic, &partitions, OffsetSpec::End).await?;
            for (partition, end) in partitions.into_iter().zip(ends) {
                let at = TopicPartition::new(&topic, partition);
                let earlier = self.reading[&at].unwrap_or(i64::MAX);
                self.reading.insert(at, Some(end.min(earlier)));
            }
        }
        Ok(())
    }

    /// Drops the records behind the end, and their partition when it has come to that.
    fn cut(&mut self, fetched: &mut Fetched) {
        let at = TopicPartition::new(&fetched.topic, fetched.partition);
        let end = self.reading.get(&at).copied().flatten().unwrap_or(i64::MAX);
        let records = &mut fetched.records;
        let has_reached_end = records.last().is_some_and(|last| last.offset + 1 >= end);
        records.truncate(records.partition_point(|record| record.offset < end));

        let mut is_over = false;
        if let Some(times) = &self.times {
            let times = self
                .progress
                .entry(at.clone())
                .or_insert_with(|| times.clone());
            records.retain(|record| times.takes(record));
            is_over = times.is_over();
        }

        if has_reached_end || is_over {
            self.consumer.unassign(&at.topic, at.partition);
            self.reading.remove(&at);
            self.ended.insert(at, end);
        }
    }

    /// A partition that has passed the end of its time range does not wait for an open transaction.
    async fn end_at_stable_offsets(&mut self) -> Result<(), ClientError> {
        for (at, end) in &mut self.reading {
            if self.progress.get(at).is_some_and(TimeRange::is_past_end)
                && let Some(stable) = last_stable_offset(self.client, at).await?
            {
                *end = end.map(|end| end.min(stable));
            }
        }
        Ok(())
    }

    async fn report_resets(&mut self) -> Result<(), ClientError> {
        while let Some(reset) = self.consumer.take_reset() {
            warn(&reset.to_string());

            // A log that has become shorter may never reach its former end again.
            let at = TopicPartition::new(&reset.topic, reset.partition);
            if reset.cause != ResetCause::Deleted
                && let Some(Some(end)) = self.reading.get_mut(&at)
            {
                let partitions = [at.partition];
                let ends =
                    all_offsets(self.client, &at.topic, &partitions, OffsetSpec::End).await?;
                *end = ends[0].min(*end);
            }
        }
        Ok(())
    }

    fn reads_committed(&self) -> bool {
        self.tails.settings.isolation == Isolation::ReadCommitted
    }

    fn without_records(&self) -> Polled {
        if self.reading.is_empty() {
            Polled::End
        } else {
            Polled::Nothing
        }
    }

    /// Drops the partitions that stand at their end without a record having shown it.
    fn drop_ended(&mut self) {
        let consumer = &self.consumer;
        self.reading.retain(|at, end| {
            let position = || consumer.position(&at.topic, at.partition);
            let has_ended = end.is_some_and(|end| position().is_some_and(|it| it >= end));
            if has_ended {
                consumer.unassign(&at.topic, at.partition);
                self.ended.extend(end.map(|end| (at.clone(), end)));
            }
            !has_ended
        });
    }
}

impl Reader for Assigned<'_> {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        let now = self.client.now();
        if !self.is_end_time_over
            && self
                .times
                .as_ref()
                .is_some_and(|it| now.wall_ms >= it.times_ms.end)
        {
            self.is_end_time_over = true;
            if std::mem::take(&mut self.discovers) {
                self.discover().await?;
            }
            self.end_at_high_water_marks().await?;
        }
        if self.discovers && now.reached(self.discover_at_ns) {
            // A broker that is away is waited for by the consumer, which says so.
            let _ = tokio::time::timeout(DISCOVER_WITHIN, self.discover()).await;
            self.discover_at_ns = self.client.now().plus_ms(DISCOVER_EVERY_MS);
        }
        if self.reading.is_empty() {
            return Ok(Polled::End);
        }
        let next = async {
            match self.seeks_end {
                true => self.consumer.next_before_end().await,
                false => self.consumer.next().await.map(Some),
            }
        };
        let next = tokio::time::timeout(LOOK_EVERY, next).await;
        self.report_resets().await?;
        let Ok(next) = next else {
            if self.is_end_time_over && self.reads_committed() {
                self.end_at_stable_offsets().await?;
            }
            self.drop_ended();
            return Ok(self.without_records());
        };
        match next? {
            Some(mut fetched) => {
                self.cut(&mut fetched);
                Ok(Polled::Records(fetched))
            }
            // The consumer has only reached the last stable offsets.
            None if self.reads_committed() => {
                self.seeks_end = false;
                self.end_at_high_water_marks().await?;
                self.drop_ended();
                Ok(self.without_records())
            }
            None => Ok(Polled::End),
        }
    }

    async fn pass_open_transactions(&mut self) -> Result<bool, ClientError> {
        let has_timeout = self.arguments.range.timeout.is_some();
        let has_nothing_to_do = self.has_explained_wait && !self.is_bounded;
        if !self.reads_committed() || !self.consumer.reached_end() || has_nothing_to_do {
            return Ok(false);
        }

        let unread = self.reading.iter().filter_map(|(at, end)| {
            let position = self.consumer.position(&at.topic, at.partition)?;
            Some((at.clone(), position..end.unwrap_or(i64::MAX)))
        });
        let found = open_transactions::withheld(self.client, unread.collect()).await?;

        for withheld in found {
            let at = &withheld.at;
            // An end that the log has not reached yet is waited for anyway.
            if has_timeout || self.reading[at].is_some_and(|end| end <= withheld.high_watermark) {
                self.consumer.unassign(&at.topic, at.partition);
                self.reading.remove(at);
                self.ended.insert(at.clone(), withheld.offsets.start);
                self.withheld.push(withheld);
            } else if !std::mem::replace(&mut self.has_explained_wait, true) {
                warn(&format!(
                    "{withheld}; its later records come when that ends"
                ));
            }
        }
        Ok(self.reading.is_empty())
    }

    async fn report_left_out(&self) -> Result<(), CommandError> {
        let times_ms = self.times.as_ref().map(|it| it.times_ms.clone());
        let times_ms = times_ms.unwrap_or(i64::MIN..i64::MAX);
        open_transactions::require_complete(self.client, &self.withheld, &times_ms).await
    }

    fn ends(&self) -> BTreeMap<TopicPartition, i64> {
        let mut ends = self.ended.clone();
        for (at, end) in &self.reading {
            if let Some(position) = self.consumer.position(&at.topic, at.partition) {
                ends.insert(at.clone(), position.min(end.unwrap_or(i64::MAX)));
            }
        }
        // Those were read beyond their last record.
        ends.retain(|at, _| !self.progress.get(at).is_some_and(TimeRange::is_past_end));
        ends
    }

    fn topics(&self) -> Vec<String> {
        let mut topics = Vec::from_iter(self.reading.keys().map(|at| at.topic.clone()));
        topics.dedup();
        topics
    }

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.consumer.lag()
    }
}
