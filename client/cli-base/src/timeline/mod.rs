//! The records of a range or a file in the order of their times, each with the moment at which a replay
//! is due to send it.
//!
//! Each partition is a lane that holds one chunk, and a heap has the time of each lane's first record. So
//! memory grows with the partitions and not with the range, and each partition keeps its order.

mod lane;
mod spool;
#[cfg(test)]
mod tests;
mod timing;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io::Read;
use std::path::Path;
use std::rc::Rc;

use highwater_client::calls::OffsetSpec;
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, FetchedRecord, Isolation};

use self::lane::{Lane, Origin};
use self::spool::Spool;
use crate::CommandError;
use crate::offsets::{all_offsets, chosen_partitions, last_stable_offset, offsets_of};
use crate::output::warn;
use crate::position::{Position, Span};
use crate::time_range::TimeRange;

pub use self::timing::{Schedule, Timing, header_time_ns, speed};

/// The fetches of all lanes together, unless there are so many that each has the minimum.
const FETCHED_BYTES: usize = 32 << 20;
const CHUNK_BYTES_MIN: usize = 16 << 10;
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// The partition of a file's record that names none. The producer chooses one, by the key if there is one.
pub const ANY_PARTITION: i32 = -1;

/// A record, and when it is due.
#[derive(Debug)]
pub struct Timed {
    pub partition: i32,
    pub record: FetchedRecord,
    /// From the start of the replay. It never decreases.
    pub due_ns: u64,
}

/// The part of a cluster to read.
pub struct Selection<'a> {
    pub topics: &'a [String],
    /// Empty for all.
    pub partitions: &'a [i32],
    pub span: Span,
    pub isolation: Isolation,
}

/// Merges partitions by time.
pub struct Timeline {
    origin: Origin,
    lanes: Vec<Lane>,
    /// The time of each lane's first record, and the lane. A record without a time comes first.
    heads: BinaryHeap<Reverse<(Option<i64>, usize)>>,
    /// The lanes that are neither in `heads` nor known to have ended.
    unqueued: Vec<usize>,
    /// Why the range ends before the end that the user has named.
    shortfall: Option<String>,
    pub schedule: Schedule,
}

async fn locate(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    position: Position,
) -> Result<Vec<i64>, ClientError> {
    if let Position::Time(moment) = position {
        return all_offsets(
            client,
            topic,
            partitions,
            OffsetSpec::Timestamp(moment.wall_ms(client.now().wall_ms)),
        )
        .await;
    }
    Ok(offsets_of(client, topic, partitions, position)
        .await?
        .expect("the flags exclude a tail"))
}

impl Timeline {
    /// The range ends at the latest where the partitions end now.
    pub async fn of_cluster(
        client: &Client,
        selection: Selection<'_>,
        schedule: Schedule,
    ) -> Result<Timeline, CommandError> {
        let Selection {
            span, isolation, ..
        } = selection;
        let times = TimeRange::between(span.from, span.to, client.now().wall_ms);
        let (mut lanes, mut shortfall) = (Vec::new(), None);
        for topic in selection.topics {
            let partitions = chosen_partitions(client, topic, selection.partitions).await?;
            let starts = locate(
                client,
                topic,
                &partitions,
                span.from.unwrap_or(Position::AfterFirst(0)),
            )
            .await?;
            let ends = locate(
                client,
                topic,
                &partitions,
                span.to.unwrap_or(Position::Offset(i64::MAX)),
            )
            .await?;
            let marks = all_offsets(client, topic, &partitions, OffsetSpec::End).await?;
            for (index, &partition) in partitions.iter().enumerate() {
                let end = ends[index].min(marks[index]);
                // The first later record may have a wrong clock, so a time does not end the lane there.
                let mut unread = starts[index]..if times.is_some() { marks[index] } else { end };
                let at = TopicPartition::new(topic, partition);
                if isolation == Isolation::ReadCommitted
                    && let Some(stable) = last_stable_offset(client, &at).await?
                {
                    if stable < end {
                        let why = format!(
                            "{at} is read only up to its open transaction at offset {stable}"
                        );
                        warn(&why);
                        shortfall = span.to.and(Some(why));
                    }
                    unread.end = unread.end.min(stable);
                }
                lanes.push(Lane {
                    topic: topic.as_str().into(),
                    partition,
                    unread,
                    times: times.clone(),
                    ..Lane::default()
                });
            }
        }
        let origin = Origin::Cluster(client.clone(), isolation);
        let timeline = Timeline::start(origin, lanes, schedule).await?;
        Ok(Timeline {
            shortfall,
            ..timeline
        })
    }

    /// Reads the whole output of `consume --json` or `--raw` into an unnamed file in `directory`.
    pub async fn of_file(
        input: &mut dyn Read,
        directory: &Path,
        schedule: Schedule,
    ) -> Result<Timeline, CommandError> {
        let (spool, lanes) = Spool::fill(input, directory)?;
        Timeline::start(Origin::File(spool), lanes, schedule).await
    }

    async fn start(
        origin: Origin,
        lanes: Vec<Lane>,
        schedule: Schedule,
    ) -> Result<Timeline, CommandError> {
        let mut timeline = Timeline {
            origin,
            unqueued: (0..lanes.len()).collect(),
            lanes,
            heads: BinaryHeap::new(),
            shortfall: None,
            schedule,
        };
        timeline.queue().await?;
        if timeline.heads.is_empty() {
            return Err(CommandError::Nothing(
                "the source has no record in this range".into(),
            ));
        }
        if timeline
            .heads
            .iter()
            .all(|Reverse((time, _))| time.is_none())
        {
            return Err(CommandError::Usage(timeline.schedule.why_untimed()));
        }
        Ok(timeline)
    }

    async fn queue(&mut self) -> Result<(), CommandError> {
        while let Some(index) = self.unqueued.pop() {
            let chunk_bytes =
                (FETCHED_BYTES / self.lanes.len()).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
            let lane = &mut self.lanes[index];
            let time = lane
                .next_time(&self.origin, chunk_bytes, &self.schedule)
                .await?;
            if !lane.records.is_empty() {
                self.heads.push(Reverse((time, index)));
            }
        }
        Ok(())
    }

    /// The next record with its topic; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<(Rc<str>, Timed)>, CommandError> {
        self.queue().await?;
        let Some(Reverse((time, index))) = self.heads.pop() else {
            return self
                .shortfall
                .take()
                .map_or(Ok(None), |why| Err(CommandError::Failed(why)));
        };
        self.unqueued.push(index);
        let lane = &mut self.lanes[index];
        let record = lane
            .records
            .pop_front()
            .expect("a queued lane has a record");
        let due_ns = self
            .schedule
            .advance(time, time != self.schedule.time_of(&record));
        let timed = Timed {
            partition: lane.partition,
            record,
            due_ns,
        };
        Ok(Some((Rc::clone(&lane.topic), timed)))
    }

    /// The topics, and how many partitions each needs for its records. A file may have a nameless one.
    #[must_use]
    pub fn topics(&self) -> BTreeMap<String, i32> {
        // The last lane of a topic has its highest partition.
        let mut topics = BTreeMap::new();
        topics.extend(
            self.lanes
                .iter()
                .map(|lane| (lane.topic.to_string(), lane.partition.max(0) + 1)),
        );
        topics
    }

    /// The offsets that are left of a cluster's range.
    pub(crate) fn left(&self) -> u64 {
        self.lanes
            .iter()
            .map(|it| (it.unread.end - it.unread.start).max(0) as u64 + it.records.len() as u64)
            .sum()
    }
}
