//! Describes what a restore brings back, cuts off, lacks and leaves out.

use std::collections::BTreeSet;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use highwater_client::group::TopicPartition;
use highwater_meta::internal_topics::TRANSACTIONS;
use highwater_tiering::checkpoint::Kept;

use crate::error::RestoreError;
use crate::offsets::Spans;
use crate::options::Options;
use crate::partition::{Partition, Role};
use crate::records::Lost;
use crate::selection::Selection;
use crate::source::{Source, SourceTopic};
use crate::topics::settings_of;

/// A partition has a head at the latest this long after a catalog has listed it.
const FIRST_HEAD_MS: i64 = 600_000;

/// Where a partition ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredPartition {
    pub topic: String,
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    pub last_timestamp: Option<Timestamp>,
    /// The number of uploaded offsets after the checkpoint that are cut off.
    pub cut: i64,
    /// The transactions that were open at the checkpoint.
    pub aborted_transactions: usize,
    /// The first offset of a transaction that this restore or an earlier one aborts.
    pub first_aborted: Option<i64>,
}

/// What a restore has done, or would do.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub partitions: Vec<RestoredPartition>,
    /// These topics were not tiered, so they are empty.
    pub empty_topics: Vec<String>,
    /// These compacted topics serve no client until the store has brought archived objects back.
    pub waiting_topics: Vec<String>,
    pub groups: usize,
    /// The mirrors that come back paused.
    pub mirrors: Vec<String>,
    /// What the former cluster had and the new one lacks.
    pub not_restored: Vec<String>,
    /// The time of the bucket's last checkpoint, unless it is ignored.
    pub checkpoint_ms: Option<Timestamp>,
    /// The partitions to which that checkpoint does not apply.
    pub uncovered: Vec<(String, i32)>,
    /// When the bucket's owner last wrote to it.
    pub written_ms: Timestamp,
    /// The values of `tier_url` on the nodes.
    pub node_urls: BTreeSet<String>,
    /// The checks that have failed.
    pub problems: Vec<String>,
    /// What was asked for and cannot be restored.
    pub losses: Vec<String>,
    /// A later upload or checkpoint may make up for one of the losses.
    pub awaits_uploads: bool,
    /// The checks that could not be made.
    pub unchecked: Vec<String>,
    pub warnings: Vec<String>,
    /// The new cluster has rejected a setting for all brokers, which a warning names.
    pub lacks_settings: bool,
}

/// What the bucket has of each partition. [`crate::check`] also reads records, and asks the cluster.
pub fn plan(source: &Source, options: &Options) -> Result<Report, RestoreError> {
    if !options.topics.is_empty() && source.of_clients().count() < source.topics.len() {
        return Err(RestoreError::Other(
            "an internal topic cannot be copied; leave out --topic to restore group offsets".into(),
        ));
    }

    let mut report = Report {
        written_ms: source.written_ms(),
        ..Report::default()
    };
    report.add_catalog(source, options);
    report.add_checkpoint(source, options);
    for topic in source.of_clients() {
        report.add_topic(topic, source, options);
    }

    for (topic, partition) in source.partitions() {
        let mut found = Findings::of_head(partition, source, options);
        if let Some(selection) = &partition.selection {
            found.add_records(partition, selection);
            found.add_history(topic, partition, selection, options);
            report.awaits_uploads |= selection.unconfirmed > 0;
        }

        let (name, index) = (&topic.listed.name, partition.prefix.partition as i32);
        let placed = |text: String| format!("{name} partition {index}: {text}");
        report.losses.extend(found.losses.into_iter().map(placed));
        report
            .warnings
            .extend(found.warnings.into_iter().map(placed));
        report
            .uncovered
            .extend(partition.kept.uncovered.map(|_| (name.clone(), index)));
    }
    Ok(report)
}

impl Report {
    /// Fails unless the restore may go ahead.
    pub fn verdict(&self, options: &Options) -> Result<(), RestoreError> {
        match (self.problems.first(), self.losses.first()) {
            (Some(problem), _) => Err(RestoreError::Rejected(problem.clone())),
            (None, Some(loss)) if !options.accepts_loss && !mutant("O42") => {
                Err(RestoreError::Rejected(format!(
                    "the restore would lack {loss}; --accept-loss restores the rest"
                )))
            }
            (None, _) => Ok(()),
        }
    }

    /// The offsets of each restored partition.
    pub(crate) fn spans(&self) -> Spans {
        let rows = self.partitions.iter();
        rows.map(|row| {
            (
                TopicPartition::new(&row.topic, row.partition),
                row.start..row.end,
            )
        })
        .collect()
    }

    fn add_catalog(&mut self, source: &Source, options: &Options) {
        let metadata = &source.metadata;
        for error in &source.corrupt_catalogs {
            self.losses.push(format!(
                "the changes of topics, settings and users in one catalog: {error}"
            ));
        }

        let copies = metadata.copies();
        for SourceTopic { listed, .. } in &source.topics {
            if metadata.attached.contains(&listed.id) {
                self.not_restored
                    .push(format!("the attached topic {}", listed.name));
            }
            if let Some(mirror) = copies.get(&listed.id).filter(|_| options.until.is_some()) {
                self.warnings.push(format!(
                    "{} was read-only in the mirror {mirror}, but its copy accepts producers",
                    listed.name
                ));
            }
        }
        if !options.topics.is_empty() {
            return;
        }

        self.losses.extend_from_slice(&metadata.unreadable);
        self.not_restored.extend_from_slice(&metadata.node_settings);
        if metadata.recorded_settings.is_none() {
            self.unchecked.push(
                "whether the nodes have the former cluster's settings, such as delete_retention_hours and \
                 offsets_retention_minutes: the catalog does not record them, so compare the files".into(),
            );
        }
        if !metadata.is_complete {
            self.warnings.push(
                "the catalog predates cluster version 6, so it names no mirrors; if the cluster had any, \
                 their topics accept producers after the restore".into(),
            );
        }
        let Some(until) = options.until else {
            self.mirrors.extend(metadata.mirror_names().cloned());
            return self.warnings.extend(source.unlisted_topics());
        };

        self.not_restored
            .extend(metadata.mirror_names().map(|it| format!("the mirror {it}")));
        if source.sealed_catalog.sequence > 1 && source.sealed_catalog.author.at_ms > until {
            self.losses.push(
                "any topics that were deleted since: the catalog of that moment has expired".into(),
            );
        }
    }

    fn add_checkpoint(&mut self, source: &Source, options: &Options) {
        const RISK: &str = "transactions may be partial, and groups ahead of their output";
        let has_transactions = |(_, partition): (_, &Partition)| {
            partition
                .selection
                .as_ref()
                .is_some_and(|it| it.transactions > 0)
        };
        let matters = options.until.is_none() || source.partitions().any(has_transactions);

        match (&source.checkpoint, &source.corrupt_checkpoint) {
            _ if options.all_uploads => {}
            (Some(checkpoint), _) => {
                self.checkpoint_ms = Some(checkpoint.taken_ms);
                if options
                    .until
                    .is_some_and(|until| until > checkpoint.taken_ms)
                {
                    self.unchecked.push(NOT_UPLOADED.into());
                }
                for &index in checkpoint.coordinators_left_out.iter().filter(|_| matters) {
                    self.uncovered
                        .push((TRANSACTIONS.name.into(), index as i32));
                    self.warnings.push(format!(
                        "{} partition {index} was unavailable at the checkpoint, so its {RISK}",
                        TRANSACTIONS.name
                    ));
                }
            }
            _ if !matters => {}
            (None, Some(error)) => self
                .losses
                .push(format!("the checkpoint, so {RISK}: {error}")),
            (None, None) => self
                .warnings
                .push(format!("the bucket has no checkpoint, so {RISK}")),
        }
        if options.until.is_some() && self.checkpoint_ms.is_none() {
            self.unchecked.push(NOT_UPLOADED.into());
        }
    }

    fn add_topic(&mut self, topic: &SourceTopic, source: &Source, options: &Options) {
        let listed = &topic.listed;
        self.losses.extend(settings_of(listed, &source.catalog).1);
        if topic.partitions.is_empty() {
            self.empty_topics.push(listed.name.clone());
        }
        if topic.is_copied_by_leaders() {
            self.waiting_topics.push(listed.name.clone());
        }

        for index in 0..listed.partitions {
            let tiered = topic.partitions.get(index as usize);
            self.partitions.push(RestoredPartition {
                topic: format!("{}{}", options.prefix, listed.name),
                partition: index as i32,
                ..tiered.map(|it| figures_of(it, options)).unwrap_or_default()
            });
        }
    }
}

/// Only the cluster that has the original topics can answer this.
pub(crate) const NOT_UPLOADED: &str =
    "whether the original cluster has uploaded all records up to that moment";

fn figures_of(partition: &Partition, options: &Options) -> RestoredPartition {
    let Partition { kept, head, .. } = partition;
    let last_timestamp = match &partition.selection {
        Some(selection) => selection.selected.map(|it| it.last_ms),
        None if partition.cut_offsets() > 0 => partition.cut_timestamp,
        None => kept.span.extents.last().map(|it| it.max_timestamp),
    };
    RestoredPartition {
        start: partition.offsets().start,
        end: partition.offsets().end,
        last_timestamp: last_timestamp.filter(|it| *it >= 0),
        cut: options.until.map_or(partition.cut_offsets(), |_| 0),
        first_aborted: kept.aborted.iter().map(|range| range.first).min(),
        aborted_transactions: kept
            .aborted
            .len()
            .saturating_sub(Kept::all(&head.body).aborted.len()),
        ..RestoredPartition::default()
    }
}

/// What there is to say about one partition.
#[derive(Default)]
struct Findings {
    losses: Vec<String>,
    warnings: Vec<String>,
}

impl Findings {
    fn of_head(partition: &Partition, source: &Source, options: &Options) -> Findings {
        let mut found = Findings::default();
        found
            .losses
            .extend(partition.lost_head(source.checkpoint.as_ref()));

        if partition.is_absent() && found.losses.is_empty() {
            // The cluster may have been lost just after it had created the topic.
            let due_ms = source
                .sealed_catalog
                .author
                .at_ms
                .saturating_add(FIRST_HEAD_MS);
            let is_overdue = source.owner.as_ref().is_ok_and(|it| it.at_ms > due_ms);
            let text = format!(
                "any records: {} is missing from the bucket",
                partition.prefix
            );
            if is_overdue || options.until.is_some() && partition.role != Role::Offsets {
                found.losses.push(text);
            } else {
                found.warnings.push(format!("it comes back without {text}"));
            }
        }
        for archived in &partition.archived {
            found
                .warnings
                .push(format!("it serves no client until it can copy {archived}"));
        }
        if let Some(why) = partition.kept.uncovered {
            found.warnings.push(format!(
                "it keeps all its uploads, so transactions may be partial: {why}"
            ));
        }
        found
    }

    fn add_records(&mut self, partition: &Partition, selection: &Selection) {
        self.losses
            .extend(selection.unreadable().map(Lost::to_string));
        if partition.role == Role::History {
            self.losses.extend(
                selection
                    .gaps()
                    .map(|gap| Lost::gap(gap.clone()).to_string()),
            );
        } else if selection.gaps().any(|gap| gap.start >= selection.end()) {
            // A backup repeats what is still valid after a gap, so only a last one matters.
            self.losses
                .push("the last changes before that moment: no backup has them".into());
        }

        let Selection {
            unconfirmed,
            committed_later,
            skipped,
            ..
        } = *selection;
        if unconfirmed > 0 {
            self.losses.push(format!(
                "the transactions after the last checkpoint ({unconfirmed}): they may be uploaded only in \
                 part; wait for the next checkpoint, or choose an earlier moment"
            ));
        }
        if committed_later > 0 && partition.role != Role::Offsets {
            self.warnings.push(format!(
                "transactions that were committed after that moment are left out ({committed_later})"
            ));
        }
        if skipped > 0 {
            self.warnings.push(format!(
                "records with later timestamps are left out between the copied ones ({skipped})"
            ));
        }
    }

    /// Finds the records that the partition had at the moment of a copy, and that have left the bucket.
    fn add_history(
        &mut self,
        topic: &SourceTopic,
        partition: &Partition,
        selection: &Selection,
        options: &Options,
    ) {
        let Some(until) = options.until.filter(|_| !mutant("O46")) else {
            return;
        };
        let (head, start) = (&partition.head, partition.kept.span.start);
        // A head that has not changed since has dropped nothing since.
        let is_whole = head.body.is_whole_as_of(until) || head.author.at_ms <= until;
        let is_start_wanted = start > 0 && selection.start == start;

        let loss = match partition.role {
            Role::Offsets if selection.begins_later() => {
                "the offsets of that moment: the backup begins later, so groups get its first ones"
                    .into()
            }
            Role::Compacted if !is_whole => {
                "any values that were superseded since: the backup of that moment has expired"
                    .into()
            }
            Role::History if start == 0 && !is_whole => {
                "any records that were cut off its end after that moment: they have expired".into()
            }
            Role::History if is_start_wanted && !is_whole => format!(
                "any records before offset {start}: those that were dropped after that moment have \
                 expired; choose a later moment, or ask for less with --since"
            ),
            Role::History if is_start_wanted && topic.is_tiered_later => format!(
                "any records before offset {start}: they were deleted before the topic became tiered"
            ),
            _ => return,
        };
        self.losses.push(loss);
    }
}
