//! Finds whatever in a bucket would make a record unreadable or a restore fail.
//!
//! It begins with what a restore reads, and then downloads every record that can be read or restored. The
//! owner may be running, so an object counts as lost only if a newer head still needs it. If a cluster
//! is given, the same download is compared with its replicas.

use std::ops::Range;
use std::time::Duration;

use highwater_base::{Timestamp, TopicId};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_tiering::catalog::{CATALOG, Catalog};
use highwater_tiering::chain::{Version, sequences};
use highwater_tiering::format::Prefix;
use highwater_tiering::garbage::unreferenced;
use highwater_tiering::head::{Head, Reason, Span};
use highwater_tiering::{Bucket, TierError};

use crate::error::{RestoreError, retried};
use crate::options::{Options, READERS_AT_ONCE};
use crate::partition::{Partition, Role};
use crate::records::{Chunks, Lost};
use crate::replicas::{Cluster, Compared, Comparison};
use crate::source::{Source, SourceTopic, read_owner};
use crate::topics::settings_of;

/// A running cluster gets this long to write the catalog and the heads of a new topic.
const NEW_TOPIC_WAIT: Duration = Duration::from_secs(2);
/// A retired topic that is due within this time may be deleted while it is read.
const RETIRED_MARGIN_MS: i64 = 3_600_000;

/// The result for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub topic: String,
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    /// Of the batches from `start` on that were read and are intact.
    pub bytes: u64,
    /// Objects that the head does not name: uploads under way, and those that await a sweep.
    pub unreferenced: usize,
    /// The offsets that were compared with a replica's, added up over the replicas.
    pub compared: u64,
    /// The local records that were not compared with the bucket's, each with the reason.
    pub uncompared: Vec<String>,
    pub problems: Vec<String>,
}

/// The result for a bucket.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    pub partitions: Vec<Verified>,
    /// Those that belong to none of these partitions.
    pub problems: Vec<String>,
    pub checkpoint_ms: Option<Timestamp>,
}

struct Verifier<'a> {
    bucket: &'a dyn Bucket,
    options: &'a Options,
    now_ms: Timestamp,
}

/// Checks the `topics` of the options, or the whole bucket. Records before `since` are not downloaded.
/// Without a `client`, no replica is compared.
pub async fn verify<R: Runtime>(
    client: Option<&Client<R>>,
    bucket: &dyn Bucket,
    options: &Options,
    now_ms: Timestamp,
) -> Result<Verification, RestoreError> {
    let is_whole = options.topics.is_empty();
    let mut source = Source::read_for::<R>(bucket, options).await?;
    if source.partitions().any(|(_, it)| it.is_absent())
        || is_whole && !source.unlisted_topics().is_empty()
    {
        R::sleep(NEW_TOPIC_WAIT).await;
        source = Source::read_for::<R>(bucket, options).await?;
    }

    let verifier = Verifier {
        bucket,
        options,
        now_ms,
    };
    let mut problems = problems_of(&source);
    if is_whole {
        problems.extend(source.unlisted_topics());
        problems.extend(verifier.earlier_catalogs::<R>(&source).await?);
        problems.extend(verifier.retired_topics::<R>(&source).await?);
    }

    let cluster = match client {
        Some(client) => Some(Cluster::inspect(client).await?),
        None => None,
    };
    let read = async |(topic, partition): (&SourceTopic, &Partition)| {
        let mut verified = verifier
            .compared_partition(topic, partition, cluster.as_ref())
            .await?;
        verified.topic.clone_from(&topic.listed.name);
        let absence = partition
            .is_absent()
            .then(|| format!("{} is missing from the bucket", partition.prefix));
        verified
            .problems
            .extend(partition.lost_head(source.checkpoint.as_ref()).or(absence));
        Ok(verified)
    };
    Ok(Verification {
        partitions: options
            .progress
            .each(
                "verifying partitions",
                READERS_AT_ONCE,
                source.partitions(),
                read,
            )
            .await?,
        problems,
        checkpoint_ms: source.checkpoint.as_ref().map(|it| it.taken_ms),
    })
}

/// The problems of the owner, the catalog and the checkpoint.
fn problems_of(source: &Source) -> Vec<String> {
    let mut problems = match &source.owner {
        Ok(_) => Vec::new(),
        Err(TierError::NoOwner) => {
            vec!["the owner object is missing, so no node uses the bucket".into()]
        }
        Err(error) => vec![error.to_string()],
    };
    problems.extend(source.corrupt_catalogs.iter().map(ToString::to_string));
    problems.extend(source.corrupt_checkpoint.clone());
    problems.extend_from_slice(&source.metadata.unreadable);
    for topic in source.of_clients() {
        problems.extend(settings_of(&topic.listed, &source.catalog).1);
    }
    problems
}

/// The records that a shorter or different log has displaced, while they can be restored.
fn conflicts(head: &Head) -> impl Iterator<Item = String> {
    let drops = head
        .drops()
        .iter()
        .filter(|it| it.reason == Reason::Conflict);
    let cuts = drops
        .map(|it| (&it.span, it.first_ms))
        .chain(head.cut.iter().map(|it| (&it.span, it.at_ms)));
    cuts.filter(|(span, _)| span.start < span.end).map(|(span, at_ms)| {
        let why = format!(
            "they were cut off for a log with other records; `highwater cluster restore --until {}` \
             copies them",
            at_ms.saturating_sub(1)
        );
        Lost { offsets: span.start..span.end, why }.to_string()
    })
}

/// What a span has.
#[derive(Default)]
struct Contents {
    bytes: u64,
    lost: Vec<Lost>,
    gaps: Vec<Range<i64>>,
}

impl Verifier<'_> {
    /// The spans of a head that do not count now: an unfinished backup, and what can be restored.
    fn other_spans(&self, head: &Head) -> Vec<Span> {
        let mut spans = Vec::from_iter(head.previous.is_some().then(|| head.span.clone()));
        for dropped in head.drops().iter().filter(|it| it.due_ms > self.now_ms) {
            let mut span = dropped.span.clone();
            span.extents.splice(..0, dropped.shared);
            if dropped.reason.is_trim() {
                // DeleteRecords may end within an object, which then stays in a later span.
                span.extents = head.as_of(dropped.at_ms.saturating_sub(1)).extents;
            }
            spans.push(span);
        }
        spans.extend(
            head.cut
                .iter()
                .filter(|it| it.due_ms > self.now_ms)
                .map(|it| it.span.clone()),
        );
        spans
    }

    async fn read<R: Runtime>(
        &self,
        partition: &Partition,
        span: &Span,
        offsets: Range<i64>,
        mut comparison: Option<&mut Comparison<'_, R>>,
    ) -> Result<Contents, RestoreError> {
        let mut chunks = Chunks::new(self.bucket, partition.prefix, span, offsets);
        chunks.since = self.options.since.unwrap_or(Timestamp::MIN);

        let mut contents = Contents::default();
        while let Some(piece) = chunks.next::<R>().await {
            let offsets = piece.offsets.clone();
            let bytes = piece.chunk.as_ref().map_or(0, |it| it.batches.len());
            if let (Some(comparison), Ok(chunk)) = (&mut comparison, &piece.chunk) {
                comparison.add(offsets.clone(), chunk).await;
            }

            let Err(error) = piece.visit(|_, _| Ok(())) else {
                contents.bytes += bytes as u64;
                continue;
            };
            if error.is_retriable() {
                // An outage ends the verification. If other objects can be read, this one is the problem.
                let _ = read_owner::<R>(self.bucket).await?;
            }
            contents.lost.push(Lost {
                offsets,
                why: error.to_string(),
            });
        }
        contents.gaps = chunks.gaps;
        Ok(contents)
    }

    /// Reads `offsets` in all spans. Only the one that counts is compared, and adds its bytes and gaps.
    async fn read_all<R: Runtime>(
        &self,
        partition: &Partition,
        offsets: Range<i64>,
        comparison: Option<&mut Comparison<'_, R>>,
    ) -> Result<Contents, RestoreError> {
        let head = &partition.head.body;
        let mut contents = self
            .read::<R>(partition, head.complete(), offsets.clone(), comparison)
            .await?;
        for span in self.other_spans(head) {
            for mut lost in self
                .read::<R>(partition, &span, offsets.clone(), None)
                .await?
                .lost
            {
                lost.why += " (they are kept only for restores)";
                contents.lost.push(lost);
            }
        }
        Ok(contents)
    }

    async fn compared_partition<R: Runtime>(
        &self,
        topic: &SourceTopic,
        partition: &Partition,
        cluster: Option<&Cluster<'_, R>>,
    ) -> Result<Verified, RestoreError> {
        let has_records = !partition.head.body.complete().extents.is_empty();
        let mut begun = cluster
            .filter(|_| has_records)
            .map(|cluster| cluster.begin(topic, partition));
        let comparison = begun.as_mut().and_then(|begun| begun.as_mut().ok());
        let mut verified = self.partition::<R>(partition, comparison).await?;

        let compared = match begun {
            Some(Ok(comparison)) => comparison.finish(),
            Some(Err(why)) => Compared {
                uncompared: vec![format!("all replicas: {why}")],
                ..Compared::default()
            },
            None => Compared::default(),
        };
        (verified.compared, verified.uncompared) = (compared.offsets, compared.uncompared);
        verified.problems.extend(compared.differences);
        Ok(verified)
    }

    async fn partition<R: Runtime>(
        &self,
        listed: &Partition,
        comparison: Option<&mut Comparison<'_, R>>,
    ) -> Result<Verified, RestoreError> {
        let mut contents = self.read_all::<R>(listed, 0..i64::MAX, comparison).await?;

        let mut newest = Partition::unread(listed.prefix, listed.role);
        newest.read_head::<R>(self.bucket).await?;
        if newest.head.sequence != listed.head.sequence {
            // Retention or a new backup may have removed the objects meanwhile.
            for lost in std::mem::take(&mut contents.lost) {
                contents
                    .lost
                    .extend(self.read_all::<R>(&newest, lost.offsets, None).await?.lost);
            }
        }
        if self.options.since.is_none() {
            contents
                .lost
                .extend(contents.gaps.into_iter().map(Lost::gap));
        }

        let (span, head) = (listed.head.body.complete(), &newest.head.body);
        let unreferenced = unreferenced(self.bucket, listed.prefix, head).await;
        Ok(Verified {
            partition: listed.prefix.partition as i32,
            start: span.start,
            end: span.end,
            bytes: contents.bytes,
            unreferenced: unreferenced.map_or(0, |it| it.len()),
            problems: contents
                .lost
                .iter()
                .map(Lost::to_string)
                .chain(conflicts(head))
                .collect(),
            ..Verified::default()
        })
    }

    /// A restore of an earlier moment needs the catalog of that time.
    async fn earlier_catalogs<R: Runtime>(
        &self,
        source: &Source,
    ) -> Result<Vec<String>, RestoreError> {
        let mut all = retried::<R, _>(async || Ok(sequences(self.bucket, CATALOG).await?)).await?;
        all.retain(|it| *it < source.sealed_catalog.sequence);

        let read = async |sequence| {
            let attempt =
                async || Ok(Version::<Catalog>::read(self.bucket, CATALOG, sequence).await?);
            match retried::<R, _>(attempt).await {
                // The owner deletes old catalogs.
                Ok(_) | Err(RestoreError::Bucket(TierError::Missing(_))) => Ok(None),
                Err(error) if error.is_loss() => Ok(Some(error.to_string())),
                Err(error) => Err(error),
            }
        };
        let found = self
            .options
            .progress
            .each("verifying catalogs", READERS_AT_ONCE, all, read)
            .await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Checks the topics that were deleted or are no longer tiered, while they can be restored.
    async fn retired_topics<R: Runtime>(
        &self,
        source: &Source,
    ) -> Result<Vec<String>, RestoreError> {
        let stays = |due_ms: i64| due_ms > self.now_ms + RETIRED_MARGIN_MS;
        let topics = source
            .metadata
            .retired()
            .filter(|it| it.due_ms.is_none_or(stays));
        let prefixes = topics.flat_map(|retired| {
            (0..retired.partitions).map(move |partition| Prefix {
                topic: TopicId(retired.topic_id),
                number: retired.number,
                partition,
            })
        });

        let read = async |prefix| {
            let mut partition = Partition::unread(prefix, Role::History);
            partition.read_head::<R>(self.bucket).await?;
            let problems = self
                .partition::<R>(&partition, None)
                .await?
                .problems
                .into_iter()
                .chain(partition.flaw);
            Ok(Vec::from_iter(
                problems.map(|it| format!("the former partition {prefix}: {it}")),
            ))
        };
        let step = "verifying deleted partitions";
        Ok(self
            .options
            .progress
            .each(step, READERS_AT_ONCE, prefixes, read)
            .await?
            .concat())
    }
}
