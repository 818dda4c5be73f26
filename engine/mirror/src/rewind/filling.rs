//! Copies a partition into another topic of this cluster, with its offsets. It resumes at that topic's end.

use std::rc::Rc;

use highwater_base::{ErrorCode, TopicId};
use highwater_client::ClientError;
use highwater_client::calls::OffsetSpec;
use highwater_client::connection::FRAME_BYTES_MAX;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::{Key, Link};

use super::merge::merge;
use super::{Report, later};
use crate::MirrorError;
use crate::appending::{Run, append};
use crate::batches::{Converter, Position, gap_marker};
use crate::calls::{Bound, EpochEnd, OwnedLink, fetch, rows_of};
use crate::cursor::Identity;
use crate::sites::{Sites, offset, topics_of};

const FETCH_BYTES: usize = 8 << 20;

/// A link to the leader of a partition, and its epoch.
async fn leader<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    (id, partition): Key,
) -> Result<(OwnedLink, i32), MirrorError> {
    let known = topics_of(client, Some(vec![topic.into()])).await?;
    if known.get(topic).is_none_or(|it| it.id.0 != id) {
        return Err(later(topic, "the node does not know it yet"));
    }
    let (leader, epoch) = client.with_metadata(|it| it.leader(topic, partition))?;
    let link = client.dedicated_link(Some(leader), FRAME_BYTES_MAX).await?;
    Ok((OwnedLink(link), epoch))
}

fn at_source(error: MirrorError) -> MirrorError {
    match error {
        MirrorError::Local(error) => MirrorError::Source(error),
        other => other,
    }
}

/// Reads the committed records of one partition, from both tiers.
struct Reader {
    link: OwnedLink,
    identity: Rc<Identity>,
    converter: Converter,
    /// The log start when the reader was opened.
    start: i64,
}

impl Reader {
    async fn open<R: Runtime>(
        client: &Client<R>,
        topic: &str,
        key: Key,
    ) -> Result<Reader, MirrorError> {
        let (link, source_epoch) = leader(client, topic, key).await?;
        let identity = Identity {
            topic: topic.into(),
            key,
            source_id: TopicId(key.0),
            source_epoch,
            ..Identity::default()
        };
        Ok(Reader {
            link,
            identity: Rc::new(identity),
            converter: Converter::new(FRAME_BYTES_MAX),
            start: offset(client, topic, key.1, OffsetSpec::Beginning).await?,
        })
    }

    /// The batches of one fetch, at most up to `end`.
    async fn read<R: Runtime>(
        &mut self,
        position: &mut Position,
        end: i64,
    ) -> Result<Vec<Vec<u8>>, MirrorError> {
        // Retention has deleted these offsets, so they become a gap.
        if position.read < self.start {
            position.read = self.start.min(end);
            return Ok(Vec::new());
        }

        let wanted = [(Rc::clone(&self.identity), position.read)];
        let response = fetch::<R>(&self.link.0, &wanted, FETCH_BYTES, true).await?;
        let [Some(row)] = &rows_of(&response, &wanted)?[..] else {
            return Ok(Vec::new());
        };
        ClientError::check(&self.identity.topic, row.error_code, None)?;
        let converted = self.converter.convert(row, position, end);
        Ok(converted.map_err(MirrorError::Other)?.batches)
    }
}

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
            vec![gap_marker(i64::MAX - 2..i64::MAX - 1, -1)],
        )];
        append::<R>(&leader.0, &mut probe).await?;
        let stable = self
            .local
            .call_on(&leader.0, &Bound::stable_end(topic, partition))
            .await?;
        let (_, end) = self
            .local
            .call_on(
                &leader.0,
                &EpochEnd {
                    topic,
                    partition,
                    leader_epoch: epoch,
                    epoch,
                },
            )
            .await?;
        let is_fenced = probe[0]
            .result
            .as_ref()
            .is_err_and(|it| it.code() == Some(ErrorCode::OffsetOutOfRange));
        (is_fenced && stable >= end)
            .then_some(stable)
            .ok_or_else(|| later(topic, "a transaction or a write is still open"))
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
            original = Some(opened.map_err(at_source)?);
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
                    .map_err(at_source)?;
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
