//! How far a group is behind, in records and in time.
//!
//! The lag in time is the age of the first record that the group has not read: the time of day here minus
//! that record's timestamp, and 0 where all is read. The record is fetched, so nothing is estimated, and
//! any Kafka broker can be asked. Where the committed offset was deleted, the oldest record that is left
//! counts. Transaction markers are not records: they add to the lag in offsets, but not to that in time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_client::calls::{FetchRecordTime, FetchStanding, OffsetSpec, RecordTime, Standing};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, ErrorKind};

use super::describe::ends_of;
use crate::CommandError;
use crate::confirmation::some_of;
use crate::output::warn;

/// The lag in one partition, or in all of a group. What is not known is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lag {
    pub records: Option<i64>,
    pub ms: Option<i64>,
    /// Of the first record that is not read, in milliseconds since 1970.
    pub next_timestamp: Option<i64>,
    /// Whether a record is left to read. `records` also counts markers and deleted records.
    pub has_unread: bool,
}

/// The first record that a group has not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unread {
    At {
        timestamp: i64,
    },
    Nothing,
    /// It cannot be fetched, or has no timestamp.
    Unknown,
}

/// Fetches the first record within these offsets.
async fn first_record(client: &Client, at: &TopicPartition, offsets: Range<i64>) -> Unread {
    let mut call = FetchRecordTime {
        topic: at.topic.clone(),
        partition: at.partition,
        offset: offsets.start,
    };
    while call.offset < offsets.end {
        match client.call_leader(&at.topic, at.partition, &call).await {
            Ok(RecordTime::At(timestamp)) => return Unread::At { timestamp },
            Ok(RecordTime::Behind(next)) => call.offset = next,
            Ok(RecordTime::Unknown) | Err(_) => return Unread::Unknown,
        }
    }
    Unread::Nothing
}

/// What was asked of brokers, for as many groups as read the same partitions.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    topics: BTreeSet<String>,
    starts: BTreeMap<TopicPartition, i64>,
    ends: BTreeMap<TopicPartition, i64>,
    unread: BTreeMap<(TopicPartition, i64), Unread>,
    /// Those of the look before; a group that stands still costs no more fetches.
    earlier: BTreeMap<(TopicPartition, i64), Unread>,
    /// Partitions whose leader has not reported their end.
    unavailable: BTreeSet<TopicPartition>,
}

impl Lags {
    /// For the next look: ends are asked for again.
    pub fn renew(&mut self) {
        let mut earlier = std::mem::take(&mut self.unread);
        earlier.retain(|_, unread| matches!(unread, Unread::At { .. }));
        *self = Lags {
            earlier,
            unavailable: std::mem::take(&mut self.unavailable),
            ..Lags::default()
        };
    }

    /// The end of a partition; one that is deleted or has no leader has none.
    pub async fn end(
        &mut self,
        client: &Client,
        at: &TopicPartition,
    ) -> Result<Option<i64>, CommandError> {
        if self.topics.insert(at.topic.clone()) {
            match self.fetch_ends(client, &at.topic).await {
                Err(CommandError::Client(error)) if error.kind() == ErrorKind::Retriable => {}
                fetched => fetched?,
            }
        }
        let end = self.ends.get(at).copied();
        let count =
            client.with_metadata(|it| it.topic(&at.topic).map_or(0, |it| it.partitions.len()));
        if end.is_none() && (at.partition as usize) < count {
            self.unavailable.insert(at.clone());
        }
        Ok(end)
    }

    async fn fetch_ends(&mut self, client: &Client, topic: &str) -> Result<(), CommandError> {
        let topic = BTreeSet::from([topic.to_owned()]);
        self.starts
            .extend(ends_of(client, &topic, OffsetSpec::Beginning).await?);
        self.ends
            .extend(ends_of(client, &topic, OffsetSpec::End).await?);
        Ok(())
    }

    /// Names the partitions that the lags leave out.
    pub fn warn_of_unavailable(&self) {
        if !self.unavailable.is_empty() {
            let names = Vec::from_iter(self.unavailable.iter().map(ToString::to_string));
            warn(&format!(
                "the lag in {} is left out, because no leader responds; see `highwater cluster status`",
                some_of(&names)
            ));
        }
    }

    /// The lag of a group that has committed this offset.
    pub async fn at(
        &mut self,
        client: &Client,
        at: &TopicPartition,
        committed: i64,
    ) -> Result<Lag, CommandError> {
        let Some(end) = self.end(client, at).await? else {
            return Ok(Lag::default());
        };
        let records = Some(end.saturating_sub(committed).max(0));
        let next = committed.max(self.starts.get(at).copied().unwrap_or(0));
        let key = (at.clone(), next);
        let unread = match self.unread.get(&key).or(self.earlier.get(&key)) {
            Some(known) => *known,
            None => first_record(client, at, next..end).await,
        };
        self.unread.insert(key, unread);
        let (ms, next_timestamp) = match unread {
            Unread::At { timestamp } => (
                Some((client.now().wall_ms - timestamp).max(0)),
                Some(timestamp),
            ),
            Unread::Nothing => (Some(0), None),
            Unread::Unknown => (None, None),
        };
        Ok(Lag {
            records,
            ms,
            next_timestamp,
            has_unread: unread != Unread::Nothing,
        })
    }

    /// The sum of a group's lags in records, and the largest in time.
    pub async fn of_group(&mut self, client: &Client, group: &str) -> Result<Lag, CommandError> {
        let call = FetchStanding {
            group: group.to_string(),
        };
        let partitions = match client.call_coordinator(group, &call).await {
            Ok(standing) => standing.partitions,
            // It was deleted meanwhile, or its offsets are lost: `group describe` tells.
            Err(ClientError::Broker { .. }) => return Ok(Lag::default()),
            Err(error) => return Err(error.into()),
        };
        let (mut all, mut is_partial) = (Lag::default(), false);
        for (at, standing) in partitions {
            if let Standing::Committed(offset) = standing {
                let lag = self.at(client, &at, offset).await?;
                all.records = all
                    .records
                    .into_iter()
                    .chain(lag.records)
                    .reduce(i64::saturating_add);
                all.ms = all.ms.max(lag.ms);
                all.has_unread |= lag.has_unread;
                is_partial |= lag.records.is_none() && self.unavailable.contains(&at);
            }
        }

        // The other partitions give a lower bound, but one of 0 would say that all is read.
        if is_partial && !all.has_unread {
            return Ok(Lag::default());
        }
        Ok(all)
    }
}
