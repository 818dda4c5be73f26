//! Measures the account of a mirror in both clusters, for the commands that can reach the source.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join3, join4};
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, History, Subject, Weight};
use highwater_meta::mirror::{Checkpoint, Description, MirroredTopic, Phase, Progress, State};

use crate::MirrorError;
use crate::account::{Account, of_rows};
use crate::bulk::groups::{Offsets, readers};
use crate::bulk::partitions::{Bound, bounds, epoch_ends};
use crate::bulk::{Results, take};
use crate::cursor::divergence;
use crate::description::{chosen, describe};
use crate::groups::{Ends, GroupSurvey};
use crate::history::Starts;
use crate::sites::{Action, Sites, topics_of};
use crate::status::measured_rows;
use crate::topics::original;

/// Both clusters at one moment.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The chosen topics, with the progress that was measured.
    pub topics: Vec<MirroredTopic>,
    /// The high-water marks of the source.
    pub ends: Ends,
    pub groups: GroupSurvey,
    pub entries: Vec<Entry>,
}

/// The offsets of the chosen partitions.
struct Logs {
    starts: Results<TopicPartition, i64>,
    ends: Results<TopicPartition, i64>,
    source_starts: Results<TopicPartition, i64>,
    source_highs: Results<TopicPartition, i64>,
    source_ends: Results<TopicPartition, i64>,
    epoch_ends: Results<TopicPartition, (i32, i64)>,
}

pub(crate) fn places(topic: &MirroredTopic) -> impl Iterator<Item = TopicPartition> {
    (0..topic.partitions.len() as i32).map(|index| TopicPartition::new(&topic.link.topic, index))
}

impl Logs {
    /// The progress of one partition, without its history.
    fn progress(
        &mut self,
        at: &TopicPartition,
        checkpoint: &Checkpoint,
    ) -> Result<(Progress, Starts), MirrorError> {
        let of_source =
            |all: &mut Results<TopicPartition, i64>| take(all, at).map_err(MirrorError::Source);
        let (start, end) = (take(&mut self.starts, at)?, take(&mut self.ends, at)?);
        let (stable, high) = (
            of_source(&mut self.source_ends)?,
            of_source(&mut self.source_highs)?,
        );
        let starts = Starts::new(start, of_source(&mut self.source_starts)?, end);

        let diverged = match checkpoint
            .epoch
            .map(|epoch| (epoch, take(&mut self.epoch_ends, at)))
        {
            None | Some((_, Err(ClientError::NoCommonVersion { .. }))) => None,
            Some((epoch, found)) => divergence(epoch, end, found.map_err(MirrorError::Source)?),
        };
        let is_ahead =
            (end > high).then(|| format!("the copy ends at {end}, and the source at {high}"));
        let progress = Progress {
            end: Some(end),
            source_end: Some(stable),
            source_high: Some(high),
            problem: diverged.or(is_ahead).unwrap_or_default(),
            ..Progress::default()
        };
        Ok((progress, starts))
    }
}

impl Survey {
    fn group_offsets(&self) -> BTreeMap<&str, &Offsets> {
        self.groups
            .pairs
            .iter()
            .map(|it| (&it.here.name[..], &it.theirs))
            .collect()
    }

    /// The entries of what applications have written to the source since an earlier survey.
    pub fn activity_since(&self, earlier: &Survey) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (at, _) in self
            .ends
            .iter()
            .filter(|(at, end)| earlier.ends.get(at) != Some(end))
        {
            let text = "it still grows at the source; stop its producers";
            entries.push(Entry::new(Subject::Records, Weight::Pending, text).of_topic(&at.topic));
        }

        // A consumer that assigns its partitions itself commits without being a member.
        let former = earlier.group_offsets();
        for (group, _) in self
            .group_offsets()
            .into_iter()
            .filter(|(group, it)| former.get(group) != Some(it))
        {
            let text = "it still commits at the source; stop it";
            entries.push(Entry::new(Subject::Groups, Weight::Pending, text).of_group(group));
        }
        entries
    }
}

impl<R: Runtime> Sites<R> {
    /// This cluster is asked first. Its ends follow the source's, so it then never seems to be ahead.
    async fn read_logs(&self, topics: &[MirroredTopic]) -> Logs {
        let all = Vec::from_iter(topics.iter().flat_map(places));
        let checkpoints = topics
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|(stored, _)| stored.epoch);
        let epochs = all
            .iter()
            .cloned()
            .zip(checkpoints)
            .filter_map(|(at, epoch)| Some((at, epoch?)));
        let epochs = BTreeMap::from_iter(epochs);

        let (here, there) = (
            |bound| bounds(&self.local, &all, bound),
            |bound| bounds(&self.source, &all, bound),
        );
        let (starts, ends) = join(here(Bound::Start), here(Bound::End)).await;
        let (source_starts, source_ends, source_highs, epoch_ends) = join4(
            there(Bound::Start),
            there(Bound::StableEnd),
            there(Bound::End),
            epoch_ends(&self.source, &epochs),
        )
        .await;
        Logs {
            starts,
            ends,
            source_starts,
            source_highs,
            source_ends,
            epoch_ends,
        }
    }

    /// Replaces the progress of the topics. Returns the entries of those that cannot be measured.
    async fn measure(&self, topics: &mut [MirroredTopic]) -> Result<Vec<Entry>, MirrorError> {
        let (at_ms, names) = (
            self.local.now().wall_ms,
            Vec::from_iter(topics.iter().map(|it| it.link.topic.clone())),
        );
        topics_of(&self.local, Some(names.clone())).await?;
        let mut logs = self.read_logs(topics).await;
        // The offsets were requested by name, so the ids are checked afterwards.
        let source = self.source_topics(Some(names)).await?;

        let (mut entries, mut starts) = (Vec::new(), BTreeMap::new());
        for topic in topics.iter_mut() {
            let (name, places) = (&topic.link.topic, Vec::from_iter(places(topic)));
            let original = original((name, topic.link.source_id), &source);
            if original
                .as_ref()
                .is_ok_and(|it| it.partitions.len() > places.len())
            {
                let text = "its new partitions are not copied yet";
                entries.push(Entry::new(Subject::Topics, Weight::Pending, text).of_topic(name));
            }

            for (at, (checkpoint, progress)) in places.into_iter().zip(&mut topic.partitions) {
                let found = original
                    .clone()
                    .and_then(|_| logs.progress(&at, checkpoint));
                let (measured, found_starts) = match found {
                    Ok((measured, starts)) => (measured, Some(starts)),
                    Err(error) => {
                        entries.push(error.entry(Subject::Records).of_topic(name));
                        (Progress::default(), None)
                    }
                };
                starts.extend(found_starts.map(|it| (at, it)));
                *progress = Progress {
                    at_ms,
                    leader_epoch: progress.leader_epoch,
                    skipped: progress.skipped,
                    // Only the copier tries to delete records.
                    history: progress.history,
                    ..measured
                };
            }
        }

        let verdicts = self.judge_starts(&starts).await;
        for topic in topics {
            for (at, (_, progress)) in Vec::from_iter(places(topic))
                .iter()
                .zip(&mut topic.partitions)
            {
                progress.history = match (verdicts.get(at).map(|it| it.history), progress.history) {
                    (Some(History::Purging), History::Denied) => History::Denied,
                    (found, _) => found.unwrap_or_default(),
                };
            }
        }
        Ok(entries)
    }

    /// Measures the logs of these topics, and the groups that read them.
    pub(crate) async fn survey(
        &self,
        mut topics: Vec<MirroredTopic>,
    ) -> Result<Survey, MirrorError> {
        let mut entries = self.measure(&mut topics).await?;
        entries.extend(of_rows(measured_rows(&topics)));

        let mut ends = Ends::new();
        for topic in &topics {
            let highs = topic
                .partitions
                .iter()
                .map(|(_, progress)| progress.source_high);
            ends.extend(
                places(topic)
                    .zip(highs)
                    .filter_map(|(at, high)| Some((at, high?))),
            );
        }
        let mut groups = self.survey_groups(&ends, |_| true, true).await?;
        entries.append(&mut groups.entries);

        let names = BTreeSet::from_iter(topics.iter().map(|it| &it.link.topic[..]));
        for (group, reads) in readers(&self.source, &groups.listed, &|it| names.contains(it)).await
        {
            let entry = match reads {
                Ok(false) => continue,
                Ok(true) => Entry::new(
                    Subject::Groups,
                    Weight::Pending,
                    "it has members at the source; stop them",
                ),
                Err(error) => MirrorError::Source(error).entry(Subject::Groups),
            };
            entries.push(entry.of_group(&group));
        }
        Ok(Survey {
            topics,
            ends,
            groups,
            entries,
        })
    }

    /// The entries that no [`Survey`] has, for a command that changes nothing.
    pub(crate) async fn look_at_the_rest(
        &self,
        all: &Description,
        survey: &Survey,
    ) -> Result<Vec<Entry>, MirrorError> {
        let (topics, settings, hidden) = join3(
            self.follow_topics(true, Action::Look),
            self.follow_group_settings(&survey.groups, Action::Look),
            self.hidden(),
        )
        .await;
        let mut entries = Vec::from_iter(topics?.into_iter().chain(settings).chain(hidden));

        // Only an attempt shows whether this cluster takes a change, and the nodes have made one.
        let reported = Account::reported(all, &self.mirror.name, self.local.now().wall_ms);
        let is_pending = |it: &Entry| {
            let is_same = |own: &Entry| {
                (own.subject, &own.topic, &own.group) == (it.subject, &it.topic, &it.group)
            };
            entries.iter().any(is_same)
        };
        let attempts = reported.filter(|it| {
            it.subject == Subject::Rights || it.weight == Weight::Fault && is_pending(it)
        });
        entries.extend(attempts.entries().iter().cloned());
        Ok(entries)
    }

    /// The account of these topics or all, as it is now. It changes nothing.
    pub async fn account(&self, names: &[String]) -> Result<Account, MirrorError> {
        let all = describe(&self.local, &self.mirror.name).await?;
        let mut survey = self.survey(chosen(&all, names)?).await?;
        let is_running = all
            .mirrors
            .iter()
            .any(|it| it.name == self.mirror.name && it.state != State::Finished);
        if is_running || all.topics.iter().any(|it| it.link.phase != Phase::Released) {
            let rest = self.look_at_the_rest(&all, &survey).await?;
            survey.entries.extend(rest);
        }
        Ok(Account::from_iter(survey.entries).about(names))
    }
}
