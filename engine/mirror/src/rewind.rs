//! The way back: a topic becomes a copy of its own former copy, and keeps what both have.
//!
//! Committed records are never truncated. A topic with records that the source lacks is saved in a second
//! topic, replaced, and refilled from there up to where the histories agree. Every step can be repeated.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_client::ClientError;
use highwater_client::calls::{DeleteRecords, OffsetSpec};
use highwater_client::connection::FRAME_BYTES_MAX;
use highwater_client::driver::Runtime;
use highwater_meta::mirror::{Checkpoint, Link, MirroredTopic, Phase, SourceTopic, Step};

use crate::MirrorError;
use crate::appending::{Run, append};
use crate::batches::{Converter, Position, gap_marker};
use crate::calls::{Bound, EpochEnd, OwnedLink, fetch, rows_of};
use crate::cursor::Identity;
use crate::description::describe;
use crate::sites::{
    Sites, change_in_pages, epoch_end, for_partitions, offset, stable_range, topics_of,
};
use crate::topics::{Selection, delete_retention_ms, settings_of};

const FETCH_BYTES: usize = 8 << 20;

/// A topic of this cluster that the source has mirrored and released.
#[derive(Clone, Debug)]
pub struct Rewind {
    /// As the source describes it.
    theirs: MirroredTopic,
    /// By partition, the offsets that only this cluster has.
    pub diverged: Vec<Range<i64>>,
}

impl Rewind {
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.theirs.link.topic
    }

    /// The topic that gets the diverged records.
    #[must_use]
    pub fn saved_topic(&self) -> String {
        let [a, b, c, d, ..] = self.theirs.link.source_id;
        format!(
            "{:.230}.diverged-{:08x}",
            self.topic(),
            u32::from_be_bytes([a, b, c, d])
        )
    }
}

fn later(topic: &str, why: &str) -> MirrorError {
    ClientError::Broker {
        subject: topic.into(),
        code: ErrorCode::OffsetNotAvailable,
        detail: Some(why.into()),
    }
    .into()
}

/// Gets a topic and the offsets that are left to copy into one of its partitions.
type Report<'a> = &'a dyn Fn(&str, i64);

impl<R: Runtime> Sites<R> {
    async fn diverged(&self, theirs: &MirroredTopic, at: i32) -> Result<Range<i64>, MirrorError> {
        let (topic, stored) = (
            &theirs.link.topic,
            theirs.partitions.get(at as usize).map(|(it, _)| it),
        );
        let mut agreed = stored.map_or(0, |it| it.agreed_end);
        if let Some(epoch) = stored.and_then(|it| it.epoch) {
            let (found, end) = epoch_end(&self.local, topic, at, epoch).await?;
            agreed = if found == epoch { agreed.min(end) } else { 0 };
        }
        let end = offset(&self.local, topic, at, OffsetSpec::End).await?;
        Ok(if mutant("X11") { end } else { agreed.min(end) }..end)
    }

    /// The selected topics that have a way back, and are not being copied yet. It changes nothing.
    pub async fn plan_rewinds(&self) -> Result<Vec<Rewind>, MirrorError> {
        let theirs = match describe(&self.source, "").await {
            Err(ClientError::Usage(_)) => return Ok(Vec::new()),
            other => other.map_err(MirrorError::Source)?,
        };
        let (selection, local, mut all) = (
            Selection::of(&self.mirror)?,
            topics_of(&self.local, None).await?,
            Vec::new(),
        );
        let phases = BTreeMap::from_iter(
            describe(&self.local, &self.mirror.name)
                .await?
                .topics
                .into_iter()
                .map(|it| (it.link.topic, it.link.phase)),
        );
        for theirs in theirs
            .topics
            .into_iter()
            .filter(|it| it.link.phase == Phase::Released && !it.partitions.is_empty())
        {
            let Some(ours) = local
                .get(&theirs.link.topic)
                .filter(|it| selection.has_topic(it))
            else {
                continue;
            };
            let diverged = match (phases.get(&ours.name), ours.id.0 == theirs.link.source_id) {
                (None | Some(Phase::Rewinding), true) => {
                    for_partitions(ours.partitions.len(), async |at| {
                        self.diverged(&theirs, at).await
                    })
                    .await?
                }
                (Some(Phase::Rewinding), false) => Vec::new(),
                _ => continue,
            };
            all.push(Rewind { theirs, diverged });
        }
        Ok(all)
    }

    async fn linked(&self, name: &str) -> Result<MirroredTopic, MirrorError> {
        describe(&self.local, "")
            .await?
            .topics
            .into_iter()
            .find(|it| it.link.topic == name)
            .ok_or_else(|| later(name, "it is not part of the mirror"))
    }

    /// A link to the leader of a partition, and its epoch.
    async fn leader(&self, link: &Link, at: i32) -> Result<(OwnedLink, i32), MirrorError> {
        if topics_of(&self.local, Some(vec![link.topic.clone()]))
            .await?
            .get(&link.topic)
            .is_none_or(|it| it.id.0 != link.id)
        {
            return Err(later(&link.topic, "the node does not know it yet"));
        }
        let (leader, epoch) = self.local.with_metadata(|it| it.leader(&link.topic, at))?;
        Ok((
            OwnedLink(
                self.local
                    .dedicated_link(Some(leader), FRAME_BYTES_MAX)
                    .await?,
            ),
            epoch,
        ))
    }

    /// The end of a partition whose leader rejects producers, and has settled all of their records.
    async fn fenced_end(&self, link: &Link, partition: i32) -> Result<i64, MirrorError> {
        let ((leader, epoch), topic) = (self.leader(link, partition).await?, &link.topic);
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

    /// Copies a partition within this cluster, up to `end`.
    async fn copy_locally(
        &self,
        [from, to]: [&Link; 2],
        at: i32,
        end: i64,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let mut position = Position::at(self.fenced_end(to, at).await?);
        let ((reader, source_epoch), (writer, _)) =
            (self.leader(from, at).await?, self.leader(to, at).await?);
        position.read = position
            .read
            .max(stable_range(&self.local, &from.topic, at).await?.start);
        let identity = Rc::new(Identity {
            topic: from.topic.clone(),
            key: (to.id, at),
            source_id: TopicId(from.id),
            source_epoch,
            ..Identity::default()
        });
        let mut converter = Converter::new(FRAME_BYTES_MAX);
        while position.written < end {
            report(&to.topic, end - position.written);
            let (wanted, mut batches) = ([(Rc::clone(&identity), position.read)], Vec::new());
            if position.read >= end {
                position
                    .cover(end, &mut batches)
                    .map_err(MirrorError::Other)?;
            } else if let [Some(row)] = &rows_of(
                &fetch::<R>(&reader.0, &wanted, FETCH_BYTES, true).await?,
                &wanted,
            )?[..]
            {
                ClientError::check(&from.topic, row.error_code, None)?;
                batches = converter
                    .convert(row, &mut position, end)
                    .map_err(MirrorError::Other)?
                    .batches;
            }
            let mut run = [Run::new(identity.key, batches)];
            append::<R>(&writer.0, &mut run).await?;
            run[0].result.clone()?;
        }
        Ok(())
    }

    async fn save_checkpoints(
        &self,
        link: &Link,
        all: impl Iterator<Item = Checkpoint>,
    ) -> Result<(), ClientError> {
        change_in_pages(
            &self.local,
            &self.mirror.name,
            &Vec::from_iter((0..).map(|at| (link.id, at)).zip(all)),
            Step::Checkpoints,
        )
        .await
    }

    /// Saves the topic, and replaces it with an empty one.
    async fn replace(
        &self,
        it: &Rewind,
        ours: &Link,
        diverged: &[Range<i64>],
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let source = self.source_topics(Some(vec![ours.topic.clone()])).await?;
        let mut wanted = self
            .wanted_topic(
                crate::topics::original(ours, &source)?,
                0,
                self.source_settings(&ours.topic).await?,
            )
            .await?;
        // A diverged record may have replaced an earlier one, so nothing of a compacted topic is reused.
        let is_compacted =
            delete_retention_ms(&settings_of(&self.local, &ours.topic).await?).is_some();
        let mut starts = for_partitions(diverged.len(), async |at| {
            offset(&self.local, &ours.topic, at, OffsetSpec::Beginning).await
        })
        .await?;
        let mut reused = vec![0; starts.len()];
        for (at, (start, range)) in starts.iter_mut().zip(diverged).enumerate() {
            match wanted
                .starts
                .get_mut(at)
                .filter(|theirs| !is_compacted && (*start).max(**theirs) < range.start)
            {
                Some(first) => (*first, reused[at]) = (*start, range.start),
                None => *start = range.start.max(*start),
            }
        }
        let settings = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ]
        .map(|(key, value)| (key.into(), value.into()))
        .into();
        self.change(Step::Rebuild(
            SourceTopic {
                name: it.saved_topic(),
                id: ours.id,
                starts,
                settings,
            },
            [0; 16],
        ))
        .await?;
        let saved = self.linked(&it.saved_topic()).await?.link;
        for (at, range) in (0..).zip(diverged) {
            self.copy_locally([ours, &saved], at, range.end, report)
                .await?;
        }
        self.save_checkpoints(
            &saved,
            reused.into_iter().map(|agreed_end| Checkpoint {
                agreed_end,
                ..Checkpoint::default()
            }),
        )
        .await?;
        Ok(self.change(Step::Rebuild(wanted, ours.id)).await?)
    }

    /// Moves the common records back, which leaves the diverged ones in the saved topic.
    async fn refill(
        &self,
        it: &Rewind,
        ours: &Link,
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        let MirroredTopic {
            link: saved,
            partitions,
        } = self.linked(&it.saved_topic()).await?;
        for (partition, (stored, _)) in (0..)
            .zip(partitions)
            .filter(|(_, (it, _))| it.agreed_end > 0)
        {
            self.copy_locally([&saved, ours], partition, stored.agreed_end, report)
                .await?;
            self.local
                .call_leader(
                    &saved.topic,
                    partition,
                    &DeleteRecords {
                        topic: saved.topic.clone(),
                        partition,
                        before: stored.agreed_end,
                    },
                )
                .await?;
        }
        Ok(self
            .change(Step::SetPhase(vec![saved.topic], Phase::Released))
            .await?)
    }

    /// Returns whether records were moved to the saved topic.
    pub async fn rewind(&self, it: &Rewind, report: Report<'_>) -> Result<bool, MirrorError> {
        let theirs = &it.theirs.link;
        self.change(Step::Adopt(Link {
            id: theirs.source_id,
            source_id: theirs.id,
            ..theirs.clone()
        }))
        .await?;
        let MirroredTopic {
            link: mut ours,
            partitions,
        } = self.linked(it.topic()).await?;
        if ours.phase == Phase::Rewinding {
            if ours.id == theirs.source_id {
                let diverged = for_partitions(partitions.len(), async |at| {
                    let end = self.fenced_end(&ours, at).await?;
                    self.diverged(&it.theirs, at).await.map(|it| it.start..end)
                })
                .await?;
                if diverged.iter().any(|it| !it.is_empty())
                    || diverged.len() > it.theirs.partitions.len()
                {
                    self.replace(it, &ours, &diverged, report).await?;
                    ours = self.linked(it.topic()).await?.link;
                    if ours.id == theirs.source_id {
                        return Err(later(it.topic(), "it is not replaced yet"));
                    }
                }
            }
            if ours.id == theirs.source_id {
                self.save_checkpoints(
                    &ours,
                    it.theirs.partitions.iter().map(|(it, _)| Checkpoint {
                        current_ms: it.current_ms,
                        ..Checkpoint::default()
                    }),
                )
                .await?;
            } else {
                self.refill(it, &ours, report).await?;
            }
            self.change(Step::SetPhase(vec![ours.topic], Phase::Copying))
                .await?;
        }
        Ok(ours.id != theirs.source_id)
    }
}
