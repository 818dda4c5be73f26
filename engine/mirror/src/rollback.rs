//! The rollback: copies what was written here since the switch back to a source that cannot be the target
//! of a mirror, such as Apache Kafka.
//!
//! The source assigns its own offsets, so the records are appended as any producer's, and the offsets of
//! the groups are translated. The metadata of this cluster has a mark of what each partition has copied.
//!
//! The command first counts what it can no longer copy. Unless the operator has accepted those losses, it
//! goes on as a dry run.

mod choice;
mod cleanup;
mod groups;
mod losses;
mod marks;
mod offsets;
mod records;
mod topics;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_client::ClientError;
use highwater_client::calls::{InitProducerId, ProducerIdentity, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};

pub use self::groups::CarriedOffset;
use self::losses::Count;
pub use self::losses::{Amount, Loss};
use self::offsets::Translation;
use self::records::Log;
use self::topics::{Plan, Topic};
use crate::MirrorError;
use crate::account::Account;
use crate::bulk::groups::{Group, Offsets};
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::{Results, take};
use crate::sites::{Action, Sites};
use crate::topics::Selection;

/// Each holds a fetch and a batch.
const PARTITIONS_AT_ONCE: usize = 8;
/// How long the last batch of an interrupted command gets to arrive.
const ARRIVAL: Duration = Duration::from_secs(3);

/// What a rollback does with one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Returned {
    pub topic: String,
    pub partition: i32,
    /// The offsets that were written here since the switch.
    pub offsets: Range<i64>,
    /// The committed records among them that the source lacked.
    pub copied: u64,
    /// Those that it had already.
    pub present: u64,
    /// The first record that has another offset at the source, and that offset.
    pub first_difference: Option<(i64, i64)>,
}

/// What an operator has asked for.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// None stands for all that belong to the migration.
    pub topics: Vec<String>,
    pub accepts_loss: bool,
    pub is_dry_run: bool,
}

/// The result of a rollback, or of its dry run.
#[derive(Clone, Debug, Default)]
pub struct Rollback {
    /// False if nothing was changed, because of a dry run, or because of a loss that is not accepted or
    /// could not be counted.
    pub is_executed: bool,
    pub losses: Vec<Loss>,
    /// Some of the losses are not accepted.
    pub needs_acceptance: bool,
    pub partitions: Vec<Returned>,
    pub groups: Vec<CarriedOffset>,
    pub account: Account,
}

/// Gets a partition, and the offsets that are left to read there.
pub type Progress<'a> = &'a dyn Fn(&TopicPartition, i64);

/// The last stable offsets and the high-water marks of some partitions.
struct Ends([Results<TopicPartition, i64>; 2]);

impl Ends {
    async fn of<R: Runtime>(client: &Client<R>, all: &[TopicPartition]) -> Ends {
        Ends([
            bounds(client, all, Bound::StableEnd).await,
            bounds(client, all, Bound::End).await,
        ])
    }

    fn take(&mut self, at: &TopicPartition) -> Result<(i64, i64), ClientError> {
        Ok((take(&mut self.0[0], at)?, take(&mut self.0[1], at)?))
    }
}

fn pending(at: &TopicPartition, text: &str) -> Entry {
    Entry::new(Subject::Records, Weight::Pending, text).of_topic(&at.topic)
}

fn failure(at: &TopicPartition, error: &MirrorError) -> Entry {
    let text = format!("partition {}: {error}", at.partition);
    Entry::new(Subject::Records, Weight::Fault, text).of_topic(&at.topic)
}

impl<R: Runtime> Sites<R> {
    /// Where each partition ends on both sides. One that cannot be measured gets an entry instead.
    async fn logs<'a>(&self, topics: &'a [Topic], entries: &mut Vec<Entry>) -> Vec<Log<'a>> {
        let here = Vec::from_iter(topics.iter().flat_map(|it| it.places(it.switched_at.len())));
        let there = Vec::from_iter(topics.iter().flat_map(|it| it.places(it.source_partitions)));
        // Each mark must be older than the end that it is compared with.
        if topics
            .iter()
            .flat_map(|it| &it.marks)
            .any(|it| it.unconfirmed.is_some())
        {
            R::sleep(ARRIVAL).await;
        }
        let mut ours = bounds(&self.local, &here, Bound::StableEnd).await;
        let mut theirs = bounds(&self.source, &there, Bound::End).await;

        let mut logs = Vec::new();
        for topic in topics {
            for (at, base) in topic
                .places(topic.switched_at.len())
                .zip(&topic.switched_at)
            {
                let mut log = || {
                    let source_end = match (at.partition as usize) < topic.source_partitions {
                        true => take(&mut theirs, &at).map_err(MirrorError::Source)?,
                        false => 0,
                    };
                    Ok(Log {
                        topic,
                        at: at.clone(),
                        offsets: *base..take(&mut ours, &at)?.max(*base),
                        source_end,
                    })
                };
                match log() {
                    Ok(log) => logs.push(log),
                    Err(error) => entries.push(failure(&at, &error)),
                }
            }
        }
        logs
    }

    /// The entries of the partitions that have got more records than the rollback has read.
    async fn activity(&self, logs: &[Log<'_>]) -> Vec<Entry> {
        let places = Vec::from_iter(logs.iter().map(|it| it.at.clone()));
        let mut ends = Ends::of(&self.local, &places).await;
        let entry_of = |log: &Log<'_>| match ends.take(&log.at) {
            Ok((stable, high)) if stable < high => {
                Some(pending(&log.at, "it has an open transaction here"))
            }
            Ok((_, high)) if high > log.offsets.end => {
                Some(pending(&log.at, "it still grows here; stop its producers"))
            }
            Ok(_) => None,
            Err(error) => Some(failure(&log.at, &error.into())),
        };
        logs.iter().filter_map(entry_of).collect()
    }

    /// Appends the records, and moves the groups. Without a `producer` it is a dry run.
    async fn copy_back(
        &self,
        (logs, count): (&[Log<'_>], &Count),
        (groups, copies): (&[(Group, Offsets)], &BTreeSet<String>),
        producer: Option<ProducerIdentity>,
        progress: Progress<'_>,
        entries: &mut Vec<Entry>,
    ) -> (Vec<Returned>, Vec<CarriedOffset>) {
        let results = stream::iter(logs).map(async |log| {
            let committed = groups
                .iter()
                .filter_map(|(_, offsets)| offsets.get(&log.at));
            let translation = Translation::new(log.offsets.start, committed.map(|it| it.offset));
            let counted_start = count.starts.get(&log.at).copied().unwrap_or(0);
            self.return_log(log, counted_start, translation, producer, progress)
                .await
        });
        let results = results
            .buffered(PARTITIONS_AT_ONCE)
            .collect::<Vec<_>>()
            .await;

        let (mut partitions, mut translations) = (Vec::new(), BTreeMap::new());
        for (log, result) in logs.iter().zip(results) {
            match result {
                Ok((returned, translation, found)) => {
                    partitions.push(returned);
                    translations.extend(translation.map(|it| (log.at.clone(), it)));
                    entries.extend(found.into_iter().map(|it| it.of_topic(&log.at.topic)));
                }
                Err(error) => entries.push(failure(&log.at, &error)),
            }
        }

        let action = if producer.is_some() {
            Action::Apply
        } else {
            Action::Look
        };
        let (carried, found) = self
            .carry_groups(groups, (&translations, copies), action)
            .await;
        entries.extend(found.into_iter().chain(self.activity(logs).await));
        (partitions, carried)
    }

    async fn count(&self, topics: &[Topic]) -> Count {
        let mut unmeasured = Vec::new();
        let logs = self.logs(topics, &mut unmeasured).await;
        let mut count = self.count_losses(&logs).await;
        count.failures.append(&mut unmeasured);
        count
    }

    /// Rolls back what the request names. It changes nothing if that would lose more than the request or
    /// the mirror accepts.
    pub async fn roll_back(
        &self,
        request: &Request,
        progress: Progress<'_>,
    ) -> Result<Rollback, MirrorError> {
        let Plan {
            mut topics,
            copies,
            mut entries,
            mut losses,
        } = self.plan_topics(&request.topics).await?;
        // The groups are read before the logs, so that none is beyond the records that are copied.
        let wanted = BTreeSet::from_iter(topics.iter().map(|it| it.name.clone()));
        let groups = self.moved_groups(&wanted, &copies, &mut entries).await?;

        let selection = Selection::of(&self.mirror)?;
        let is_accepted = |loss: &Loss| request.accepts_loss || selection.accepts_loss(&loss.topic);
        let mut count = self.count(&topics).await;
        losses.append(&mut count.losses);
        let is_clear =
            losses.iter().all(is_accepted) && (count.failures.is_empty() || request.accepts_loss);
        let is_executed = is_clear && !request.is_dry_run;
        entries.append(&mut count.failures);

        let mut producer = None;
        if is_executed {
            let identity = self.source.call(Target::Any, &InitProducerId).await;
            producer = Some(identity.map_err(MirrorError::Source)?);
            entries.extend(self.prepare_topics(&mut topics).await);
        }
        let logs = self.logs(&topics, &mut entries).await;
        let (partitions, carried) = self
            .copy_back(
                (&logs, &count),
                (&groups, &copies),
                producer,
                progress,
                &mut entries,
            )
            .await;

        // A pass of compaction may have purged a tombstone between the count and the copy.
        if is_executed && self.passes(&logs).await != count.passes {
            self.load_marks(&mut topics).await?;
            let mut again = self.count(&topics).await;
            again.replace_keys_in(&mut losses);
            entries.append(&mut again.failures);
        }

        let later = self.moved_groups(&wanted, &copies, &mut entries).await?;
        if later
            .iter()
            .map(|it| &it.1)
            .ne(groups.iter().map(|it| &it.1))
        {
            let text = "groups still commit here; stop them";
            entries.push(Entry::new(Subject::Groups, Weight::Pending, text));
        }

        entries.extend(losses.iter().map(|loss| loss.entry(is_accepted(loss))));
        Ok(Rollback {
            is_executed,
            needs_acceptance: !losses.iter().all(is_accepted),
            losses,
            partitions,
            groups: carried,
            account: entries.into_iter().collect(),
        })
    }
}
