//! The mirrors of a cluster, their topics and their checkpoints.

use std::collections::BTreeMap;

use highwater_base::TopicId;
use rkyv::{Archive, Deserialize, Serialize};

use super::{Effect, Image, Topic};
use crate::mirror::returns::Mark;
use crate::mirror::settings::effective;
use crate::mirror::{Checkpoint, Definition, Key, Link, Phase};
use crate::record::MetadataRecord;

/// One change of [`Mirrors`].
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum MirrorRecord {
    Defined(Definition),
    Deleted(String),
    /// It precedes the record of a new topic.
    Linked(Link),
    Checkpoint(Key, Checkpoint),
    /// [`Definition::accepted_losses`] of the mirror with this name. It follows each `Defined` that has
    /// any.
    AcceptedLosses(String, String),
    Mark(Key, Mark),
}

impl MirrorRecord {
    /// The records that store a definition.
    pub fn of_definition(mut definition: Definition) -> impl Iterator<Item = MirrorRecord> {
        let pattern = std::mem::take(&mut definition.accepted_losses);
        let rule = (!pattern.is_empty())
            .then(|| MirrorRecord::AcceptedLosses(definition.name.clone(), pattern));
        [MirrorRecord::Defined(definition)].into_iter().chain(rule)
    }
}

impl From<MirrorRecord> for MetadataRecord {
    fn from(record: MirrorRecord) -> MetadataRecord {
        MetadataRecord::Mirror(Box::new(record))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirrors {
    pub definitions: BTreeMap<String, Definition>,
    /// By topic. A released link stays while its topic exists, for the way back, and while its mirror does,
    /// which must not create the topic again.
    pub links: BTreeMap<String, Link>,
    pub checkpoints: BTreeMap<Key, Checkpoint>,
    /// Those of rollbacks. A topic that was created after a switch has marks, but no link.
    pub marks: BTreeMap<Key, Mark>,
}

impl Mirrors {
    /// The link of a topic that is not released.
    #[must_use]
    pub fn active(&self, topic: &str) -> Option<&Link> {
        self.links
            .get(topic)
            .filter(|it| it.phase != Phase::Released)
    }

    /// The mirror of a topic that is not released.
    #[must_use]
    pub fn definition_of(&self, topic: &str) -> Option<&Definition> {
        self.definitions.get(&self.active(topic)?.mirror)
    }

    /// The part of a snapshot, which precedes the topics.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let marks = self
            .marks
            .iter()
            .map(|(key, it)| MirrorRecord::Mark(*key, it.clone()).into());
        self.restorable_records().chain(marks)
    }

    /// The same without the marks, because a restored log may end before its mark.
    pub fn restorable_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.definitions
            .values()
            .cloned()
            .flat_map(MirrorRecord::of_definition)
            .chain(self.links.values().cloned().map(MirrorRecord::Linked))
            .chain(
                self.checkpoints
                    .iter()
                    .map(|(key, it)| MirrorRecord::Checkpoint(*key, it.clone())),
            )
            .map(Into::into)
    }

    fn clear_checkpoints(&mut self, id: [u8; 16]) {
        self.checkpoints
            .extract_if((id, 0)..=(id, i32::MAX), |_, _| true)
            .for_each(drop);
        self.marks
            .extract_if((id, 0)..=(id, i32::MAX), |_, _| true)
            .for_each(drop);
    }

    pub(super) fn forget(&mut self, topic: &Topic) {
        self.clear_checkpoints(topic.id.0);
        if self.links.get(&*topic.name).is_some_and(|it| {
            it.phase != Phase::Released || !self.definitions.contains_key(&it.mirror)
        }) {
            self.links.remove(&*topic.name);
        }
    }
}

impl Image {
    /// Whether a copier may delete the records of a topic that its source has deleted.
    #[must_use]
    pub fn follows_log_start(&self, topic: &str) -> bool {
        let is_copying = self
            .mirrors
            .active(topic)
            .is_some_and(|it| it.phase == Phase::Copying);
        let copy = self
            .mirrors
            .definition_of(topic)
            .zip(self.topic_by_name(topic));
        is_copying
            && copy
                .is_some_and(|(mirror, topic)| mirror.follows_log_start(&effective(&topic.config)))
    }

    pub(super) fn apply_to_mirrors(&mut self, record: &MirrorRecord) -> Effect {
        let mirrors = &mut self.mirrors;
        match record.clone() {
            MirrorRecord::Defined(mut it) => {
                it.migrate_durations();
                mirrors.definitions.insert(it.name.clone(), it);
            }
            MirrorRecord::Checkpoint(key, it) => _ = mirrors.checkpoints.insert(key, it),
            MirrorRecord::Mark(key, it) => _ = mirrors.marks.insert(key, it),
            MirrorRecord::AcceptedLosses(name, pattern) => {
                if let Some(definition) = mirrors.definitions.get_mut(&name) {
                    definition.accepted_losses = pattern;
                }
            }
            MirrorRecord::Deleted(name) => {
                mirrors.definitions.remove(&name);
                mirrors.links.retain(|_, it| {
                    it.mirror != name || {
                        it.mirror.clear();
                        self.topics.contains_key(&TopicId(it.id))
                    }
                });
            }
            MirrorRecord::Linked(link) => {
                let id = TopicId(link.id);
                if link.phase == Phase::Rewinding {
                    mirrors.clear_checkpoints(link.id);
                }
                mirrors.links.insert(link.topic.clone(), link);
                if let Some(topic) = self.topic(id) {
                    return self.configure_topic(
                        id,
                        &topic.overrides.clone(),
                        &super::Derived::default(),
                    );
                }
            }
        }
        Effect::None
    }
}
