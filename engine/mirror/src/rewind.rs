//! The way back: a topic becomes a copy of its own former copy, and keeps its history.
//!
//! Committed records are never truncated. A topic with records that the source lacks is saved in a second
//! topic, replaced, and refilled from there up to where the histories agree. Every step can be repeated.

mod filling;
mod local_groups;
mod merge;
mod rebuild;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::settings::RETENTION_KEYS;
use highwater_meta::mirror::{Checkpoint, Link, MirroredTopic, Phase, Step};

use crate::MirrorError;
use crate::bulk::partitions::Bound;
use crate::description::describe;
use crate::sites::{Sites, change_in_pages, epoch_end, for_partitions, offset, topics_of};
use crate::topics::{Selection, settings_of};

/// A topic of this cluster that the source has mirrored and released.
#[derive(Clone, Debug)]
pub struct Rewind {
    /// As the source describes it.
    theirs: MirroredTopic,
    /// By partition, the offsets that were never copied to the source. The list is empty once a rebuild has
    /// replaced the topic.
    pub diverged: Vec<Range<i64>>,
    /// By partition, the newer offsets that the source has deleted already.
    pub missed: Vec<Range<i64>>,
    /// The retention settings that stay, although the source has others.
    pub kept: Vec<KeptSetting>,
    /// The groups that are further here than at the source, whose offsets they will get.
    pub groups_ahead: BTreeSet<String>,
    /// Some group has offsets in the topic here.
    has_groups: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeptSetting {
    pub key: &'static str,
    pub value: String,
    pub source_value: String,
}

impl Rewind {
    /// Whether the topic had to be rebuilt when the plan was made.
    #[must_use]
    pub fn rebuilds(&self) -> bool {
        self.diverged.is_empty() || self.has_diverged(&self.diverged)
    }

    fn has_diverged(&self, diverged: &[Range<i64>]) -> bool {
        diverged.iter().any(|it| !it.is_empty()) || diverged.len() > self.theirs.partitions.len()
    }

    #[must_use]
    pub fn topic(&self) -> &str {
        &self.theirs.link.topic
    }

    /// What the way back changes in the topic, as entries of an account.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry> {
        let ranges = |all: &[Range<i64>]| {
            let found = all
                .iter()
                .enumerate()
                .filter(|(_, offsets)| !offsets.is_empty());
            Vec::from_iter(found.map(|(index, it)| {
                format!(
                    "the offsets {} to {} of partition {index}",
                    it.start,
                    it.end - 1
                )
            }))
        };
        let diverged = ranges(&self.diverged).into_iter().map(|offsets| {
            let text = format!(
                "the source lacks {offsets}, which move to {}",
                self.saved_topic()
            );
            Entry::new(Subject::Records, Weight::Note, text)
        });
        let missed = ranges(&self.missed).into_iter().map(|offsets| {
            let text = format!(
                "the source has deleted {offsets}; if it stops there, it goes on after `highwater \
                 mirror resume --accept-loss`"
            );
            Entry::new(Subject::History, Weight::Fault, text)
        });
        let kept = self.kept.iter().map(
            |KeptSetting {
                 key,
                 value,
                 source_value,
             }| {
                Entry::new(
                    Subject::Settings,
                    Weight::Note,
                    format!("{key} stays {value}; the source has {source_value}"),
                )
            },
        );
        let groups = self.groups_ahead.iter().map(|group| {
            let text = "it goes back to its offsets at the source, unless --groups leaves it out";
            Entry::new(Subject::Groups, Weight::Note, text).of_group(group)
        });

        let all = diverged.chain(missed).chain(kept).chain(groups);
        all.map(|entry| entry.of_topic(self.topic())).collect()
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
        let end = offset(&self.local, topic, at, Bound::End).await?;
        Ok(if mutant("X11") { end } else { agreed.min(end) }..end)
    }

    async fn plan_rewind(
        &self,
        theirs: MirroredTopic,
        diverged: Vec<Range<i64>>,
    ) -> Result<Rewind, MirrorError> {
        let topic = &theirs.link.topic;
        let missed = for_partitions(diverged.len().min(theirs.partitions.len()), async |index| {
            let start = offset(&self.source, topic, index, Bound::Start).await;
            start.map(|start| diverged[index as usize].start..start)
        });
        let missed = missed.await.map_err(MirrorError::Source)?;

        let (ours, source) = (
            settings_of(&self.local, topic).await?,
            self.source_settings(topic).await?,
        );
        let kept = RETENTION_KEYS.into_iter().filter_map(|key| {
            let (value, source_value) = (ours.get(key)?.clone(), source.get(key)?.clone());
            (value != source_value && !self.mirror.sets(key)).then_some(KeptSetting {
                key,
                value,
                source_value,
            })
        });

        let rewind = Rewind {
            theirs,
            diverged,
            missed,
            kept: kept.collect(),
            groups_ahead: BTreeSet::new(),
            has_groups: false,
        };
        if rewind.rebuilds() {
            self.check_rebuild(rewind.topic()).await?;
        }
        Ok(rewind)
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
            all.push(self.plan_rewind(theirs, diverged).await?);
        }

        if !all.is_empty() {
            self.plan_groups(&mut all).await?;
        }
        Ok(all)
    }

    async fn linked(&self, name: &str) -> Result<MirroredTopic, MirrorError> {
        describe(&self.local, "")
            .await?
            .topics
            .into_iter()
            .find(|it| it.link.topic == name)
            .ok_or_else(|| MirrorError::later(name, "it is not part of the mirror"))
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

    /// Returns whether records were moved to the saved topic.
    pub async fn rewind(&self, it: &Rewind, report: Report<'_>) -> Result<bool, MirrorError> {
        let theirs = &it.theirs.link;
        self.change(Step::Adopt(Link {
            id: theirs.source_id,
            source_id: theirs.id,
            ..theirs.clone()
        }))
        .await?;
        let mut ours = self.linked(it.topic()).await?;
        let is_replaced = |ours: &MirroredTopic| ours.link.id != theirs.source_id;
        if ours.link.phase != Phase::Rewinding {
            return Ok(is_replaced(&ours));
        }

        if !is_replaced(&ours) {
            let diverged = for_partitions(ours.partitions.len(), async |at| {
                let end = self.fenced_end(&ours.link, at).await?;
                self.diverged(&it.theirs, at)
                    .await
                    .map(|offsets| offsets.start..end)
            })
            .await?;
            if it.has_diverged(&diverged) {
                self.replace(it, &ours.link, &diverged, report).await?;
                ours = self.linked(it.topic()).await?;
                if !is_replaced(&ours) {
                    return Err(MirrorError::later(it.topic(), "it is not replaced yet"));
                }
            }
        }

        // The copier has to know how old the common records are, or it could miss their tombstones.
        let mut checkpoints =
            Vec::from_iter(it.theirs.partitions.iter().map(|(stored, _)| Checkpoint {
                current_ms: stored.current_ms,
                ..Checkpoint::default()
            }));
        if is_replaced(&ours) {
            let common = self
                .refill(it, &ours.link, ours.partitions.len(), report)
                .await?;
            for (checkpoint, _) in checkpoints
                .iter_mut()
                .zip(common)
                .filter(|(_, end)| *end == 0)
            {
                checkpoint.current_ms = 0;
            }
        }
        if it.has_groups {
            self.hand_over_offsets(it.topic()).await?;
        }
        self.save_checkpoints(&ours.link, checkpoints.into_iter())
            .await?;

        self.change(Step::SetPhase(vec![it.topic().into()], Phase::Copying))
            .await?;
        Ok(is_replaced(&ours))
    }
}
