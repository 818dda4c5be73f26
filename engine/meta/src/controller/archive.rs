//! Decides the commands of `highwater tier`, and where short logs resume.

use highwater_base::{ErrorCode, PartitionIndex, TopicId};

use super::restore::{COUNTER_MAX, EPOCH_MAX};
use super::tiers::check_bucket;
use super::{Controller, check_not_internal, known_topic, refuse};
use crate::change::{ArchiveCommand, ChangeError, Changed, NewTopic};
use crate::config::topic::RETENTION_FLOOR;
use crate::image::archive::{ArchiveRecord, Attachment, Proposal};
use crate::image::tiers::{CLEANUP_POLICY, ENABLE, Phase, Retired, TierRecord};
use crate::image::{Image, Topic};
use crate::record::MetadataRecord;

/// They show that this cluster's defaults do not apply to an attached topic.
const ATTACHED_SETTINGS: [(&str, &str); 4] = [
    (CLEANUP_POLICY, "delete"),
    (ENABLE, "false"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// One purge ends the undo of so many topics that were deleted after their tiered storage was turned off.
/// The nodes report the rest, so the command asks to be repeated.
const UNTIERED_PURGED_MAX: usize = 1000;

impl Controller {
    pub(super) fn archive(
        &mut self,
        command: &ArchiveCommand,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        let record = match *command {
            ArchiveCommand::Claim {
                replaces,
                last_number,
                next_producer_id,
            } => {
                check_claim(image, last_number, next_producer_id)?;
                records.push(MetadataRecord::ProducerIds {
                    next: next_producer_id,
                });
                records.push(
                    TierRecord::Counters {
                        last_number: last_number.max(1),
                        first_epoch: 0,
                    }
                    .into(),
                );
                ArchiveRecord::Claimed {
                    owner: self.new_topic_id(image).0,
                    replaces,
                }
            }
            ArchiveCommand::Attach {
                ref topic,
                partitions,
                replication_factor,
                ref attachment,
            } => {
                let settings =
                    ATTACHED_SETTINGS.map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
                let topic = NewTopic {
                    name: topic.clone(),
                    partitions,
                    replication_factor,
                    assignments: Vec::new(),
                    configs: settings.into(),
                };
                return self.attach(topic, attachment.clone(), image, records);
            }
            ArchiveCommand::AcceptLoss { ref topic, at_ms } => ArchiveRecord::LossAccepted {
                topic_id: unprotected_topic(topic, image)?.id.0,
                at_ms,
            },
            ArchiveCommand::Purge { ref topic, at_ms } => {
                let topic = topic
                    .as_ref()
                    .map(|name| unprotected_topic(name, image))
                    .transpose()?;
                check_writer(image)?;
                if topic.is_none() {
                    records.extend(purge_untiered(image, at_ms));
                }
                ArchiveRecord::Purged {
                    topic_id: topic.map(|it| it.id.0),
                    at_ms,
                }
            }
        };
        records.push(record.into());
        Ok(Changed::Done)
    }

    fn attach(
        &mut self,
        topic: NewTopic,
        attachment: Attachment,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        check_not_internal(&topic.name)?;
        // A command that was interrupted can be repeated.
        let known = image
            .topic_by_name(&topic.name)
            .filter(|it| image.tiers.attached.get(&it.id) == Some(&attachment));
        if let Some(known) = known {
            if i64::from(topic.partitions) <= i64::from(known.partitions) {
                return Ok(Changed::Done);
            }
            return self
                .create_partitions(
                    &[(topic.name, topic.partitions, None)],
                    true,
                    image,
                    records,
                )
                .remove(0);
        }

        let id = self.new_topic_id(image);
        let created = self
            .create_topics(&[topic], Some(id), image, records)
            .remove(0)?;
        records.insert(
            0,
            ArchiveRecord::Attached {
                topic_id: id.0,
                attachment,
            }
            .into(),
        );
        Ok(created)
    }
}

fn check_writer(image: &Image) -> Result<(), ChangeError> {
    if image.tiers.writer().is_none() {
        let message = "this cluster does not write to a bucket; purge on the bucket's owner";
        return refuse(ErrorCode::PolicyViolation, message);
    }
    Ok(())
}

/// [`ArchiveRecord::Purged`] reaches only the numbers that a deletion has ended, and has to mean the same
/// in every release. So each earlier number of a deleted topic gets a record of its own.
fn purge_untiered(image: &Image, at_ms: i64) -> impl Iterator<Item = MetadataRecord> {
    let retired = image.retired_of_deleted();
    let missed = retired.filter(move |it| !it.is_deleted && !it.is_due(at_ms));
    missed.take(UNTIERED_PURGED_MAX).map(move |retired| {
        let due_ms = Some(at_ms);
        TierRecord::Retired(Retired { due_ms, ..*retired }).into()
    })
}

pub(super) fn check_unattached(topic: &Topic) -> Result<(), ChangeError> {
    if topic.config.is_attached {
        let message = format!(
            "topic {} is attached to a bucket, and so read-only; change it at the bucket's owner",
            topic.name
        );
        return refuse(ErrorCode::PolicyViolation, message);
    }
    Ok(())
}

fn check_claim(image: &Image, last_number: u32, next_producer_id: i64) -> Result<(), ChangeError> {
    check_bucket(image)?;
    if image.tiers.phase == Phase::Restoring {
        let message =
            "this cluster is being restored; run `highwater cluster restore` again to finish";
        return refuse(ErrorCode::PolicyViolation, message);
    }
    if last_number > EPOCH_MAX || next_producer_id > COUNTER_MAX {
        let message = format!(
            "last_number is {last_number} and next_producer_id is {next_producer_id}; allowed are up to \
             {EPOCH_MAX} and {COUNTER_MAX}"
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }
    Ok(())
}

/// A topic that has objects in the bucket, and no floor that forbids giving them up.
fn unprotected_topic<'a>(name: &str, image: &'a Image) -> Result<&'a Topic, ChangeError> {
    let topic = known_topic(name, image)?;
    let mut retired = image
        .tiers
        .retired
        .range((topic.id, 0)..=(topic.id, u32::MAX));
    if !topic.config.is_tiered && retired.next().is_none() {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("topic {name} is not tiered"),
        );
    }
    if topic.config.floor_ms > 0 {
        let message = format!(
            "topic {name} has {RETENTION_FLOOR}={}; a super user has to remove that first",
            topic.config.floor_ms
        );
        return refuse(ErrorCode::PolicyViolation, message);
    }
    Ok(topic)
}

/// Leaders repeat their proposals until they see them, so one that is outdated or known needs no result.
pub(super) fn resume(
    proposals: &[Proposal],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Changed {
    let counts = |proposal: &&Proposal| {
        let partition = (
            TopicId(proposal.topic_id),
            PartitionIndex(proposal.partition),
        );
        image.is_current(proposal)
            && proposal.resumption.offset < COUNTER_MAX
            && proposal.resumption != image.tiers.archive.resumption(partition)
    };
    records.extend(
        proposals
            .iter()
            .filter(counts)
            .map(|it| ArchiveRecord::Proposed(*it).into()),
    );
    Changed::Done
}
