//! Finds the offsets that groups had in the topics which a copy brings back under their own names.
//!
//! Deleting a topic drops its offsets from every group. The backup of `__consumer_offsets` still has them,
//! except for the commits since its last upload. The original cluster's log has those, so an undo does not
//! wait for the next upload.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::TopicId;
use highwater_base::record_batch::batches_in;
use highwater_client::Isolation;
use highwater_client::calls::{FetchBatches, FetchReplica, ReplicaBatches};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::internal_topics::OFFSETS;
use highwater_tiering::Bucket;
use highwater_tiering::format::Prefix;
use highwater_tiering::object::{Aborted, Chunk};

use crate::checks::Checked;
use crate::error::{RestoreError, retried};
use crate::offsets::{GroupOffsets, Groups, Spans};
use crate::options::{Options, READERS_AT_ONCE};
use crate::partition::{Partition, Role};
use crate::records::Lost;
use crate::selection::{Moment, Selection};

const FETCH_BYTES: i32 = 1 << 20;
/// Of the commits that one partition has not uploaded. It is twice the default size of an object.
const TAIL_BYTES_MAX: usize = 64 << 20;
/// Partitions that are replayed at once. Each holds its tail.
const REPLAYS_AT_ONCE: usize = 4;

/// What the replay of each partition of the backup needs.
struct Replay<'a, R: Runtime> {
    /// The cluster that has written the backup, if the copy goes into that one.
    original: Option<&'a Client<R>>,
    bucket: &'a dyn Bucket,
    options: &'a Options,
    until_ms: i64,
    names: BTreeMap<TopicId, &'a str>,
    spans: Spans,
}

/// The result for one partition of the backup.
struct Replayed {
    groups: Vec<GroupOffsets>,
    losses: Vec<String>,
}

/// A chunk of the fetched batches, with the aborted ranges that one from the bucket would have.
fn chunk_of(fetched: ReplicaBatches) -> Chunk {
    let range_of = |&(producer_id, first): &(i64, i64)| {
        let marker = batches_in(&fetched.bytes).find(|(header, _)| {
            header.is_control() && header.producer_id == producer_id && header.base_offset >= first
        });
        Aborted {
            marker: marker.map_or(i64::MAX, |(header, _)| header.base_offset),
            first,
            producer_id,
        }
    };
    let mut aborted: Vec<Aborted> = fetched.aborted.iter().map(range_of).collect();
    aborted.sort_unstable();
    Chunk::new(fetched.bytes.into(), aborted)
}

impl<R: Runtime> Replay<'_, R> {
    /// Adds the original's batches after the uploaded ones to `tail`, up to the first after the moment.
    async fn read_tail(
        &self,
        partition: &Partition,
        tail: &mut Vec<(Range<i64>, Arc<Chunk>)>,
    ) -> Result<(), RestoreError> {
        let Some(client) = self.original else {
            return Ok(());
        };
        let index = partition.prefix.partition as i32;
        let (mut offset, mut bytes) = (partition.kept.span.end, 0);

        while bytes < TAIL_BYTES_MAX {
            let wanted = FetchBatches {
                topic: OFFSETS.name,
                partition: index,
                offset,
                bytes_max: FETCH_BYTES,
            };
            let call = FetchReplica(wanted, Isolation::ReadCommitted);
            let fetch = async || Ok(client.call_leader(OFFSETS.name, index, &call).await??);
            let fetched = retried::<R, _>(fetch).await?;

            let Some((last, _)) = batches_in(&fetched.bytes).last() else {
                return (offset >= fetched.high_watermark)
                    .then_some(())
                    .ok_or_else(|| RestoreError::Other("a transaction is still open".into()));
            };
            bytes += fetched.bytes.len();
            tail.push((offset..last.next_offset().0, Arc::new(chunk_of(fetched))));
            if last.max_timestamp > self.until_ms {
                return Ok(());
            }
            offset = last.next_offset().0;
        }
        Err(RestoreError::Other("there are too many".into()))
    }

    async fn partition(&self, prefix: Prefix) -> Result<Replayed, RestoreError> {
        let mut partition = Partition::unread(prefix, Role::Offsets);
        partition.read_head::<R>(self.bucket).await?;
        partition.choose(None, self.options);
        let mut tail = Vec::new();
        let tail_result = self.read_tail(&partition, &mut tail).await;

        let chunks = || {
            let mut chunks = partition.chunks(self.bucket, 0..i64::MAX);
            chunks.tail = &tail;
            chunks
        };
        // Coordinators stamp these records themselves, so none is excused as from a wrong clock.
        let moment = Moment {
            until_ms: self.until_ms,
            uploaded_ms: i64::MAX,
            horizon: None,
        };
        let selection =
            Selection::scan::<R>(chunks(), partition.kept.span.end, Some(moment)).await?;
        let groups = Groups::read::<R>(chunks(), &self.names, &selection).await?;

        let mut losses: Vec<String> = selection.unreadable().map(Lost::to_string).collect();
        losses.extend(groups.undecodable());
        if selection.begins_later() || selection.gaps().any(|gap| gap.start >= selection.end()) {
            losses.push("the last commits before that moment: no backup has them".into());
        }
        // What is missing after a later commit is later than the moment too.
        if !selection.passes_moment() {
            losses.extend(partition.flaw.clone());
            losses.extend(tail_result.err().map(|error| {
                format!("the commits that are not uploaded: {error}; wait for the next upload")
            }));
        }

        let placed = |loss| format!("{} partition {}: {loss}", OFFSETS.name, prefix.partition);
        Ok(Replayed {
            groups: groups.within(&self.spans),
            losses: losses.into_iter().map(placed).collect(),
        })
    }
}

impl Checked {
    /// Reads the groups' offsets of the copied topics, and checks that the cluster will accept them.
    pub(crate) async fn check_topic_groups<R: Runtime>(
        &mut self,
        client: Option<&Client<R>>,
        bucket: &dyn Bucket,
        options: &Options,
    ) -> Result<(), RestoreError> {
        // A copy with a prefix stands beside its original, where the groups go on.
        let is_undo = !options.topics.is_empty() && options.prefix.is_empty();
        let backup = self.source.offsets_topic.as_ref().filter(|_| is_undo);
        let (Some(backup), Some(until_ms)) = (backup, options.until) else {
            return Ok(());
        };

        let own_id =
            |client: &Client<R>| client.with_metadata(|known| Some(known.topic(OFFSETS.name)?.id));
        let replay = Replay {
            original: client.filter(|client| own_id(client) == Some(TopicId(backup.id))),
            bucket,
            options,
            until_ms,
            names: self.source.names(),
            spans: self.report.spans(),
        };
        let prefixes = (0..backup.partitions).filter_map(|partition| {
            Some(Prefix {
                topic: TopicId(backup.id),
                number: backup.number?,
                partition,
            })
        });
        let read = async |prefix| replay.partition(prefix).await;
        let progress = &options.progress;
        for replayed in progress
            .each("reading offsets", REPLAYS_AT_ONCE, prefixes, read)
            .await?
        {
            self.topic_groups.extend(replayed.groups);
            self.report.losses.extend(replayed.losses);
        }
        self.report.groups = self.topic_groups.len();

        // A cluster without that topic has no groups, and asking for one would create the topic.
        if let Some(client) = client.filter(|client| own_id(client).is_some()) {
            self.check_members(client, options).await;
        }
        Ok(())
    }

    /// A group with members rejects the offsets. Its members would also begin to read the new topic at
    /// their `auto.offset.reset`, so this has to be found before the topic exists.
    async fn check_members<R: Runtime>(&mut self, client: &Client<R>, options: &Options) {
        let spans = self.report.spans();
        let check = async |group: &GroupOffsets| {
            let is_blocked = !group.missing(client, &spans).await?.is_empty()
                && !client.describe_group(&group.id).await?.members.is_empty();
            Ok(is_blocked.then(|| {
                format!(
                    "the offsets of group {:?}: it has members; stop them first",
                    group.id
                )
            }))
        };
        let groups = &self.topic_groups;
        match options
            .progress
            .each("checking groups", READERS_AT_ONCE, groups, check)
            .await
        {
            Ok(results) => self.report.losses.extend(results.into_iter().flatten()),
            Err(error) => {
                let loss = format!("the offsets of groups, if they have members: {error}");
                self.report.losses.push(loss);
            }
        }
    }
}
