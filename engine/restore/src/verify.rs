//! Checks the objects of a bucket against its heads.

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::Timestamp;
use highwater_client::driver::Runtime;
use highwater_tiering::format::Prefix;
use highwater_tiering::garbage::unreferenced;
use highwater_tiering::{Bucket, head};

use crate::error::{RestoreError, retried};
use crate::records::Chunks;
use crate::source::{PARTITIONS_AT_ONCE, SourceTopic};

/// The result for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub start: i64,
    pub end: i64,
    /// Of the batches that were read and are intact.
    pub bytes: u64,
    /// Objects that the head does not name: uploads under way, and those that await a sweep.
    pub unreferenced: usize,
    pub problems: Vec<String>,
}

/// Reads every record of a topic from a time on, and checks all checksums and offsets.
pub async fn verify<R: Runtime>(
    bucket: &dyn Bucket,
    topic: &SourceTopic,
    since: Option<Timestamp>,
) -> Result<Vec<Verified>, RestoreError> {
    let all = stream::iter(0..topic.heads.len()).map(async |at| {
        match partition::<R>(bucket, topic.prefix(at), since).await {
            Err(error) if !error.is_retriable() => Ok(Verified {
                problems: vec![error.to_string()],
                ..Verified::default()
            }),
            other => other,
        }
    });
    all.buffered(PARTITIONS_AT_ONCE).try_collect().await
}

async fn partition<R: Runtime>(
    bucket: &dyn Bucket,
    prefix: Prefix,
    since: Option<Timestamp>,
) -> Result<Verified, RestoreError> {
    let read_head = || retried::<R, _>(async || Ok(head::read(bucket, prefix).await?.body));
    let span = read_head().await?.complete().clone();
    let mut chunks = Chunks::new(bucket, prefix, &span.extents, span.start);
    let (mut expected, mut bytes, mut lost) = (span.start, 0, Vec::new());
    while let Some((offsets, chunk)) = chunks.next::<R>(since.unwrap_or(Timestamp::MIN)).await {
        if expected < offsets.start && since.is_none() {
            lost.push((
                expected..offsets.start,
                "they were lost before their upload".to_owned(),
            ));
        }
        expected = offsets.end;
        match chunk {
            Ok(chunk) => bytes += chunk.batches.len() as u64,
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => lost.push((offsets, error.to_string())),
        }
    }
    // Retention may have removed objects meanwhile.
    let head = read_head().await?;
    lost.retain(|(offsets, _)| offsets.end > head.complete().start);
    let unreferenced = unreferenced(bucket, prefix, &head)
        .await
        .map_or(0, |it| it.len());
    Ok(Verified {
        start: span.start,
        end: span.end,
        bytes,
        unreferenced,
        problems: lost
            .iter()
            .map(|(it, why)| format!("offsets {} to {}: {why}", it.start, it.end - 1))
            .collect(),
    })
}
