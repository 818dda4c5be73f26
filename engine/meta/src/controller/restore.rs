//! The steps by which `highwater cluster restore` changes the metadata. Each can be repeated.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, ErrorCode, TopicId};

use super::tiers::check_bucket;
use super::{Controller, known_topic, refuse};
use crate::change::{ChangeError, Changed, NewTopic, RestoreStep, RestoredTopic};
use crate::config::topic;
use crate::image::delegations::Work;
use crate::image::mirrors::MirrorRecord;
use crate::image::tiers::{ENABLE, Phase, Restored, TierRecord};
use crate::image::{Image, is_internal};
use crate::mirror::State;
use crate::record::MetadataRecord;

/// Leaves space for the offsets, ids and epochs that follow.
pub(super) const COUNTER_MAX: i64 = 1 << 62;
const MIN_INSYNC: &str = "min.insync.replicas";
pub(super) const EPOCH_MAX: u32 = 1 << 30;

fn with_id(topic_id: TopicId) -> Changed {
    Changed::Created {
        topic_id,
        partitions: 0,
        replication_factor: 0,
        overrides: Vec::new(),
    }
}

fn invalid<T>(what: &str) -> Result<T, ChangeError> {
    refuse(
        ErrorCode::InvalidRequest,
        format!("a restore has sent {what}"),
    )
}

fn require_checked_settings(has_checked: bool) -> Result<(), ChangeError> {
    if has_checked || mutant("O86") {
        return Ok(());
    }
    let message = "this command does not check that the nodes have the former cluster's security and \
                   retention settings; use that of the nodes' release";
    refuse(ErrorCode::PolicyViolation, message)
}

impl Controller {
    pub(super) fn restore(
        &mut self,
        step: &RestoreStep,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        let tiers = &image.tiers;
        match *step {
            RestoreStep::Begin {
                next_producer_id: next,
                last_number,
                first_epoch,
                has_checked_settings,
            } => {
                require_checked_settings(has_checked_settings)?;
                let owner = tiers.owner.unwrap_or_else(|| self.new_topic_id(image).0);
                if tiers.phase != Phase::Restoring {
                    image.check_can_take_over()?;
                    if next > COUNTER_MAX || first_epoch.max(last_number) > EPOCH_MAX {
                        return invalid("a counter that is too large");
                    }
                    records.extend([
                        MetadataRecord::ProducerIds { next },
                        TierRecord::Counters {
                            last_number: last_number.max(1),
                            first_epoch,
                        }
                        .into(),
                        TierRecord::Owner {
                            owner,
                            phase: Phase::Restoring,
                        }
                        .into(),
                    ]);
                }
                return Ok(with_id(TopicId(owner)));
            }
            RestoreStep::Topic(ref it) => return self.restore_topic(it, image, records),
            RestoreStep::Imported(ref name) => {
                let id = known_topic(name, image)?.id;
                records.extend(tiers.restored.get(&id).map(|it| {
                    TierRecord::Restored(
                        id.0,
                        Restored {
                            imports: false,
                            ..it.clone()
                        },
                    )
                    .into()
                }));
            }
            RestoreStep::Records(ref batch) => records.extend(records_in(batch, image)?),
            RestoreStep::Finish => {
                records.extend(tiers.owner.filter(|_| tiers.phase == Phase::Restoring).map(
                    |owner| {
                        TierRecord::Owner {
                            owner,
                            phase: Phase::Active,
                        }
                        .into()
                    },
                ))
            }
        }
        Ok(Changed::Done)
    }

    fn restore_topic(
        &mut self,
        it: &RestoredTopic,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        let result = |id, restored: &Restored| {
            Ok(if restored.imports {
                with_id(id)
            } else {
                Changed::Done
            })
        };
        if let Some(known) = image.topic_by_name(&it.topic.name)
            && let Some(restored) = image.tiers.restored.get(&known.id)
            && restored.source == it.restored.source
        {
            return result(known.id, restored);
        }
        let id = it.id.map_or_else(|| self.new_topic_id(image), TopicId);
        let is_taken = id.is_zero()
            || id == crate::METADATA_TOPIC_ID
            || image.topic(id).is_some()
            || is_internal(&it.topic.name);
        let may_keep_id =
            image.tiers.phase == Phase::Restoring && !image.was_deleted(&it.topic.name);
        if is_taken
            || it.id.is_some() && !may_keep_id
            || it
                .restored
                .starts
                .iter()
                .any(|it| !(0..COUNTER_MAX).contains(it))
        {
            return invalid(
                "a topic that this cluster cannot take; begin again with an empty cluster",
            );
        }
        let differs = |(key, value): &&(String, String)| {
            topic::find(key).is_some_and(|key| image.defaults().value(key) != *value)
        };
        let mut wanted = it.topic.clone();
        wanted.configs.splice(
            ..0,
            it.defaults
                .iter()
                .filter(differs)
                .map(|(key, value)| (key.clone(), Some(value.clone()))),
        );
        self.create_as_it_ran(wanted, id, image, records)?;
        let live = it.number.map(|number| TierRecord::Live {
            topic_id: id.0,
            number,
        });
        records.splice(
            ..0,
            live.into_iter()
                .chain([TierRecord::Restored(id.0, it.restored.clone())])
                .map(Into::into),
        );
        result(id, &it.restored)
    }

    /// Creates a topic even if its settings conflict. The former cluster ran with them, for example after a
    /// change of a default, and nobody can correct them there any more.
    fn create_as_it_ran(
        &mut self,
        mut wanted: NewTopic,
        id: TopicId,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), ChangeError> {
        match self
            .create_topics(std::slice::from_ref(&wanted), Some(id), image, records)
            .remove(0)
        {
            Err(error) if error.code == ErrorCode::InvalidConfig => {}
            other => return other.map(drop),
        }

        // The command has named the settings that are invalid by themselves.
        let valid = BTreeMap::from_iter(wanted.configs.drain(..).filter_map(|(name, value)| {
            let value = topic::find(&name)?.parse(&name, &value?).ok()?;
            Some((name, value))
        }));
        if valid.get(ENABLE).is_some_and(|it| it == "true") {
            check_bucket(image)?;
        }

        // The placement depends on only one setting.
        let quorum = valid
            .get(MIN_INSYNC)
            .map(|it| (MIN_INSYNC.to_owned(), Some(it.clone())));
        wanted.configs.extend(quorum);
        wanted
            .configs
            .push((ENABLE.to_owned(), Some("false".to_owned())));
        self.create_topics(&[wanted], Some(id), image, records)
            .remove(0)?;
        for record in records {
            if let MetadataRecord::Topic { config, .. } = record {
                *config = Vec::from_iter(valid.clone());
            }
        }
        Ok(())
    }
}

impl Image {
    /// Checks that the cluster is empty, or has begun to restore a bucket.
    pub fn check_can_take_over(&self) -> Result<(), ChangeError> {
        check_bucket(self)?;
        let reason = match (
            self.tiers.phase,
            self.topics_by_name().find(|it| !is_internal(&it.name)),
        ) {
            (Phase::Restoring, _) | (Phase::Unclaimed, None) => return Ok(()),
            (Phase::Unclaimed, Some(topic)) => format!("has the topic {}", topic.name),
            _ => "already owns a bucket".to_owned(),
        };
        refuse(
            ErrorCode::PolicyViolation,
            format!(
                "this cluster {reason}; restore into an empty one, or copy topics with --until"
            ),
        )
    }
}

/// Credentials that the cluster has already stay, so that its operator can still log in.
fn is_restored(record: &MetadataRecord, image: &Image) -> bool {
    match record {
        MetadataRecord::Credential {
            user, mechanism, ..
        } => image
            .security
            .users
            .by_name
            .get(user)
            .is_none_or(|all| all.iter().all(|it| it.hash as i8 != *mechanism)),
        MetadataRecord::Tier(it) => {
            matches!(**it, TierRecord::Retired(_)) && image.tiers.phase == Phase::Restoring
        }
        MetadataRecord::Delegation(it) => {
            it.work == Work::DeadLetters || image.tiers.phase == Phase::Restoring
        }
        MetadataRecord::Mirror(_) => image.tiers.phase == Phase::Restoring,
        _ => record.is_of_security() || matches!(record, MetadataRecord::GroupConfig { .. }),
    }
}

fn records_in(batch: &[u8], image: &Image) -> Result<Vec<MetadataRecord>, ChangeError> {
    let Ok(Ok(mut records)) =
        BatchHeader::parse(batch).map(|header| crate::record::decode_batch(&header, batch))
    else {
        return invalid("a corrupt batch");
    };
    records.retain(|it| is_restored(it, image));

    // The source may have failed over meanwhile, so the operator decides whether a mirror goes on.
    for record in &mut records {
        if let MetadataRecord::Mirror(record) = record
            && let MirrorRecord::Defined(mirror) = &mut **record
            && mirror.state == State::Running
        {
            mirror.state = State::Paused;
        }
    }
    Ok(records)
}
