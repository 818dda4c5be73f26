//! Reading without a group: every partition from its start to its end, if it has one.
//!
//! A partition ends in front of an offset, or where its [`TimeRange`] is over. A time that has passed also
//! ends it at the high-water mark: no record has to come for that. Where nothing ends, topics that come
//! to match and partitions that are added are read from their beginning.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::{Fetched, Start};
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
    discover_at_ns: u64,
}

impl<'a> Assigned<'a> {
    pub async fn start(
        client: &'a Client,
        arguments: &'a ConsumeArguments,
        settings: Settings,
        (from, to): (Position, Option<Position>),
    ) -> Result<Assigned<'a>, CommandError> {
        let mut assigned = Assigned {
            client,
            tails: Tails {
                settings: settings.consumer.clone(),
                timeout: arguments.range.timeout,
            },
            consumer: ConsumerHandle::idle(client, settings.consumer),
            arguments,
            names: Names::parse(&arguments.topics, arguments.syntax)?,
            reading: BTreeMap::new(),
            ended: BTreeMap::new(),
            times: TimeRange::between(Some(from), to, client.now().wall_ms),
            progress: BTreeMap::new(),
            is_end_time_over: false,
            is_bounded: to.is_some(),
            discover_at_ns: client.now().plus_ms(DISCOVER_EVERY_MS),
        };
        for topic in assigned.names.topics(client).await? {
            assigned.assign(&topic, from, to).await?;
            if arguments.output.raw {
                assigned.report_open_transactions(&topic).await?;
            }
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
        partitions.retain(|it| !self.reading.contains_key(&TopicPartition::new(topic, *it)));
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
            Some(Position::Last(0)) if tail_ends.is_some() => tail_ends,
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

    /// Warns of each open transaction that delays or shortens a copy.
    async fn report_open_transactions(&self, topic: &str) -> Result<(), ClientError> {
        let effect = if self.arguments.range.exit_at_end {
            "stops there unless it ends meanwhile"
        } else {
            "waits until it ends"
        };
        let high_watermarks = self.client.list_offsets(topic, OffsetSpec::End).await?;
        for (at, end) in self.reading.iter().filter(|(at, _)| at.topic == topic) {
            let Some(Ok(Some(high_watermark))) = high_watermarks.get(&at.partition) else {
                continue;
            };
            if let Some(stable) = last_stable_offset(self.client, at).await?
                && stable < end.unwrap_or(i64::MAX).min(*high_watermark)
            {
                warn(&format!(
                    "{at} has an open transaction at offset {stable}, and the copy {effect}; see \
                     `highwater transaction list --topic {topic}`"
                ));
            }
        }
        Ok(())
    }

    async fn discover(&mut self) -> Result<(), CommandError> {
        for topic in self.names.topics(self.client).await? {
            self.assign(&topic, Position::AfterFirst(0), None).await?;
        }
        Ok(())
    }

    /// Once the time of the end has passed, what the partitions have is all that can count.
    async fn end_at_high_water_marks(&mut self) -> Result<(), ClientError> {
        let mut open: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for at in self.reading.keys() {
            open.entry(at.topic.clone()).or_default().push(at.partition);
        }
        for (topic, partitions) in open {
            let ends = all_offsets(self.client, &topic, &partitions, OffsetSpec::End).await?;
            for (partition, end) in partitions.into_iter().zip(ends) {
                self.reading
                    .insert(TopicPartition::new(&topic, partition), Some(end));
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
        let (now, exit_at_end) = (self.client.now(), self.arguments.range.exit_at_end);
        if !self.is_end_time_over
            && self
                .times
                .as_ref()
                .is_some_and(|it| now.wall_ms >= it.times_ms.end)
        {
            self.is_end_time_over = true;
            self.end_at_high_water_marks().await?;
        }
        if !self.is_bounded && !exit_at_end && now.reached(self.discover_at_ns) {
            // A broker that is away is waited for by the consumer, which says so.
            let _ = tokio::time::timeout(DISCOVER_WITHIN, self.discover()).await;
            self.discover_at_ns = self.client.now().plus_ms(DISCOVER_EVERY_MS);
        }
        if self.reading.is_empty() {
            return Ok(Polled::End);
        }
        let next = async {
            match exit_at_end {
                true => self.consumer.next_before_end().await,
                false => self.consumer.next().await.map(Some),
            }
        };
        let Ok(next) = tokio::time::timeout(LOOK_EVERY, next).await else {
            if self.is_end_time_over && self.tails.settings.isolation == Isolation::ReadCommitted {
                self.end_at_stable_offsets().await?;
            }
            self.drop_ended();
            return Ok(match self.reading.is_empty() {
                true => Polled::End,
                false => Polled::Nothing,
            });
        };
        Ok(next?.map_or(Polled::End, |mut fetched| {
            self.cut(&mut fetched);
            Polled::Records(fetched)
        }))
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

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.consumer.lag()
    }
}
