//! Copies a partition into another topic of this cluster, with its offsets. It resumes at that topic's end.

use highwater_base::ErrorCode;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::Link;

use super::Report;
use super::merge::merge;
use crate::MirrorError;
use crate::appending::{Run, append};
use crate::batches::Position;
use crate::bulk::partitions::{Bound, EpochEnds, Epochs, ListBounds};
use crate::bulk::take;
use crate::reader::{Reader, leader};
use crate::sites::Sites;

/// What a partition is filled with.
#[derive(Clone, Copy)]
pub(super) struct Filling<'a> {
    pub from: &'a Link,
    pub to: &'a Link,
    /// The records that `from` lacks are fetched from the original of `to`.
    pub adds_source: bool,
    pub report: Report<'a>,
}

impl<R: Runtime> Sites<R> {
    /// The end of a partition whose leader rejects producers, and has settled all of their records.
    pub(super) async fn fenced_end(&self, link: &Link, partition: i32) -> Result<i64, MirrorError> {
        let topic = &link.topic;
        let (leader, epoch) = leader(&self.local, topic, (link.id, partition)).await?;
        // No log ends there, and only a leader that knows of the mirror objects to the offset.
        let mut probe = [Run::new(
            (link.id, partition),
            vec![highwater_base::gap::gap_marker(
                i64::MAX - 2..i64::MAX - 1,
                -1,
            )],
        )];
        append::<R>(&leader.0, &mut probe).await?;
        let at = TopicPartition::new(topic, partition);
        let call = ListBounds::new([at.clone()], Bound::StableEnd);
        let stable = take(&mut self.local.call_on(&leader.0, &call).await?, &at)?;
        let call = EpochEnds(vec![(
            at.clone(),
            Epochs {
                current: epoch,
                wanted: epoch,
            },
        )]);
        let (_, end) = take(&mut self.local.call_on(&leader.0, &call).await?, &at)?;
        let is_fenced = probe[0]
            .result
            .as_ref()
            .is_err_and(|it| it.code() == Some(ErrorCode::OffsetOutOfRange));
        (is_fenced && stable >= end)
            .then_some(stable)
            .ok_or_else(|| MirrorError::later(topic, "a transaction or a write is still open"))
    }

    /// Fills a partition up to `end`.
    pub(super) async fn fill(
        &self,
        filling: Filling<'_>,
        partition: i32,
        end: i64,
    ) -> Result<(), MirrorError> {
        let Filling { from, to, .. } = filling;
        let mut position = Position::at(self.fenced_end(to, partition).await?);
        if position.written >= end {
            return Ok(());
        }

        let (writer, _) = leader(&self.local, &to.topic, (to.id, partition)).await?;
        let write = async |batches| {
            let mut run = [Run::new((to.id, partition), batches)];
            append::<R>(&writer.0, &mut run).await?;
            run[0].result.clone()
        };
        let mut reader = Reader::open(&self.local, &from.topic, (from.id, partition)).await?;
        let mut original = None;
        if filling.adds_source {
            let opened = Reader::open(&self.source, &to.topic, (to.source_id, partition)).await;
            original = Some(opened.map_err(MirrorError::at_source)?);
        }

        while position.read < end {
            (filling.report)(&to.topic, end - position.read);
            let Some(original) = &mut original else {
                write(reader.read::<R>(&mut position, end).await?).await?;
                continue;
            };

            let mut here = Position::at(position.read);
            let ours = reader.read::<R>(&mut here, end).await?;
            while position.read < here.read {
                let mut there = Position::at(position.read);
                let theirs = original
                    .read::<R>(&mut there, here.read)
                    .await
                    .map_err(MirrorError::at_source)?;
                let merged = merge([&ours, &theirs], &mut position, there.read);
                write(merged.map_err(MirrorError::Other)?).await?;
            }
        }

        let mut markers = Vec::new();
        position
            .cover(end, &mut markers)
            .map_err(MirrorError::Other)?;
        Ok(write(markers).await?)
    }
}
