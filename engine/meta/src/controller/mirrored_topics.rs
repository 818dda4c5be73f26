//! Creates the topics of a mirror, and keeps their partitions and settings in step with the source.

mod local_settings;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};

pub(super) use self::local_settings::keep_changes_of_copies;
use super::configure::configure_all;
use super::{Controller, check_not_internal, known_topic, refuse};
use crate::change::{ChangeError, ConfigChange, ConfigOperation, ConfigTarget, NewTopic};
use crate::config::{TopicConfig, topic};
use crate::image::mirrors::MirrorRecord;
use crate::image::tiers::{CLEANUP_POLICY, ENABLE, Restored, TierRecord};
use crate::image::{Image, Topic};
use crate::mirror::settings::{FLOOR, Settings, effective};
use crate::mirror::{Definition, Link, Phase, SourceTopic, State};
use crate::record::MetadataRecord;

fn check_running(mirror: &Definition) -> Result<(), ChangeError> {
    if mirror.state == State::Running {
        return Ok(());
    }
    refuse(
        ErrorCode::PolicyViolation,
        "the mirror is not running; resume it",
    )
}

pub(super) fn check_unmirrored(topic: &Topic) -> Result<(), ChangeError> {
    super::archive::check_unattached(topic)?;
    topic.config.mirror.as_ref().map_or(Ok(()), |mirror| {
        refuse(
            ErrorCode::PolicyViolation,
            format!("the topic belongs to the mirror {mirror}; change it at the source"),
        )
    })
}

pub(super) fn adopt(
    mirror: &Definition,
    link: &Link,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    let topic = known_topic(&link.topic, image)?;
    let known = image
        .mirrors
        .active(&link.topic)
        .filter(|it| it.mirror == mirror.name);
    match known {
        // Release 0.3.0 may have begun this rewind, without keeping the retention.
        Some(known) if known.phase == Phase::Rewinding => {
            records.extend(local_settings::keep_retention(topic));
        }
        None if topic.id.0 == link.id => {
            check_running(mirror)
                .and(check_not_internal(&link.topic))
                .and(check_unmirrored(topic))?;
            records.extend(local_settings::keep_retention(topic));
            let link = Link {
                mirror: mirror.name.clone(),
                phase: Phase::Rewinding,
                ..link.clone()
            };
            records.push(MirrorRecord::Linked(link).into());
        }
        _ => {}
    }
    Ok(())
}

pub(super) fn set_phase(
    link: &Link,
    phase: Phase,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) {
    let mut changed = Link {
        phase,
        ..link.clone()
    };
    // A topic that a rewind has saved is nobody's copy, so it leaves the mirror when it is released.
    if (link.phase, phase) == (Phase::Rewinding, Phase::Released) {
        changed.mirror.clear();
    }
    records.push(MirrorRecord::Linked(changed).into());

    // A failover may come before the copier next compares the settings, so `--config` applies at once.
    if (link.phase, phase) == (Phase::Rewinding, Phase::Copying)
        && let Some(mirror) = image.mirrors.definition_of(&link.topic)
        && let Some(topic) = image.topic(TopicId(link.id))
    {
        // A rejected setting does not hold the copy up. The copier retries it, and reports the reason.
        _ = follow_settings(mirror, topic, &Settings::new(), image, records);
    }

    if phase == Phase::Released {
        records.extend(
            image
                .topic(TopicId(link.id))
                .and_then(local_settings::clear),
        );
    }
}

/// Gives a copy the mirror's settings, and those of the `source` that it follows.
fn follow_settings(
    mirror: &Definition,
    topic: &Topic,
    source: &Settings,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    let changes = mirror.changes(&effective(&topic.config), source);
    if changes.is_empty() {
        return Ok(());
    }

    let change = ConfigChange {
        target: ConfigTarget::Topic(topic.name.to_string()),
        operations: changes
            .into_iter()
            .map(|(key, value)| (key, ConfigOperation::Set, Some(value)))
            .collect(),
        replace: false,
    };
    configure_all(&[change], image, &[], records)
        .remove(0)
        .map(drop)
}

/// The first copy of a topic of the source.
fn new_copy(mirror: &Definition, source: &SourceTopic, image: &Image) -> NewTopic {
    NewTopic {
        name: source.name.clone(),
        partitions: source.starts.len() as i32,
        replication_factor: if mirror.replication_factor > 0 {
            mirror.replication_factor
        } else {
            -1
        },
        assignments: Vec::new(),
        configs: differing(source, image.defaults()),
    }
}

/// Gives a topic that takes the records of `original` its replicas and its settings, except for `changes`.
fn inherit(new: &mut NewTopic, original: &Topic, changes: &[(String, String)], image: &Image) {
    let mut settings = Settings::from_iter(original.overrides.iter().cloned());
    // The defaults of these keys apply differently to a new topic and to an existing one.
    for key in [ENABLE, CLEANUP_POLICY].into_iter().filter_map(topic::find) {
        if original.config.value(key) != image.defaults().value(key) {
            settings.insert(key.name.into(), original.config.value(key));
        }
    }
    settings.extend(changes.iter().filter(|(key, _)| key != FLOOR).cloned());
    settings.retain(|key, _| topic::find(key).is_some());
    new.configs = settings
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .collect();

    new.replication_factor = (0..original.partitions)
        .filter_map(|index| image.cluster.partition(original.partition(index)))
        .map(|assignment| assignment.target.nodes.len() as i32)
        .fold(new.replication_factor, i32::max);
}

/// The settings of the source that `current` lacks.
fn differing(source: &SourceTopic, current: &TopicConfig) -> Vec<(String, Option<String>)> {
    source
        .settings
        .iter()
        .filter(|(key, value)| {
            topic::find(key).is_some_and(|key| key.parse(key.name, value) != Ok(current.value(key)))
        })
        .map(|(key, value)| (key.clone(), Some(value.clone())))
        .collect()
}

fn first_offsets(id: TopicId, starts: Vec<i64>) -> Result<MetadataRecord, ChangeError> {
    if starts
        .iter()
        .any(|it| !(0..super::restore::COUNTER_MAX).contains(it))
    {
        return refuse(
            ErrorCode::InvalidRequest,
            "a log start of the source is outside 0 to 2^62",
        );
    }
    Ok(TierRecord::Restored(
        id.0,
        Restored {
            source: String::new(),
            starts,
            imports: false,
        },
    )
    .into())
}

impl Controller {
    fn create_copy(
        &mut self,
        mirror: &Definition,
        (source, phase): (&SourceTopic, Phase),
        topic: NewTopic,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), ChangeError> {
        check_running(mirror).and(check_not_internal(&source.name))?;
        let id = self.new_topic_id(image);
        records.push(first_offsets(id, source.starts.clone())?);
        records.push(
            MirrorRecord::Linked(Link {
                topic: source.name.clone(),
                mirror: mirror.name.clone(),
                id: id.0,
                source_id: source.id,
                phase,
            })
            .into(),
        );
        self.create_topics(&[topic], Some(id), image, records)
            .remove(0)
            .map(drop)
    }

    pub(super) fn follow_topic(
        &mut self,
        mirror: &Definition,
        source: &SourceTopic,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), ChangeError> {
        let Some(link) = image
            .mirrors
            .links
            .get(&source.name)
            .filter(|it| it.mirror == mirror.name)
        else {
            let topic = new_copy(mirror, source, image);
            return self.create_copy(mirror, (source, Phase::Copying), topic, image, records);
        };
        if link.phase != Phase::Copying || link.source_id != source.id {
            return Ok(());
        }
        let topic = known_topic(&source.name, image)?;
        if let Some(added @ [_, ..]) = source.starts.get(topic.partitions as usize..) {
            let mut starts = image
                .tiers
                .restored
                .get(&topic.id)
                .map(|it| it.starts.clone())
                .unwrap_or_default();
            starts.resize(topic.partitions as usize, 0);
            starts.extend(added);
            records.push(first_offsets(topic.id, starts)?);
            self.create_partitions(
                &[(source.name.clone(), source.starts.len() as i32, None)],
                true,
                image,
                records,
            )
            .remove(0)?;
        }

        // The copier may not have seen an operator's latest change, so the controller decides again.
        let settings = source.settings.iter().cloned().collect();
        follow_settings(mirror, topic, &settings, image, records)
    }

    /// The deletion and the creation are one change, so no producer can create the topic between them.
    pub(super) fn rebuild_topic(
        &mut self,
        mirror: &Definition,
        source: &SourceTopic,
        former: [u8; 16],
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), ChangeError> {
        let mut topic = new_copy(mirror, source, image);
        match (
            image.topic(TopicId(former)),
            image.topic(TopicId(source.id)),
        ) {
            _ if mutant("X22") => {}
            (Some(replaced), _) => inherit(&mut topic, replaced, &[], image),
            (None, Some(saved)) => inherit(&mut topic, saved, &source.settings, image),
            (None, None) => {}
        }

        let mut image = std::borrow::Cow::Borrowed(image);
        if let Some(link) = image
            .mirrors
            .active(&source.name)
            .filter(|it| it.mirror == mirror.name)
        {
            if link.id != former || link.phase != Phase::Rewinding {
                return Ok(());
            }
            let deletion = MetadataRecord::TopicDeleted { topic_id: former };
            image.to_mut().apply(&deletion);
            records.push(deletion);
        }
        self.create_copy(mirror, (source, Phase::Rewinding), topic, &image, records)
    }
}
