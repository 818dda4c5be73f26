//! What must hold of topics: one that was created, or seen, stays and keeps its id until a client deletes
//! it, and a deleted one never comes back. A name with two ids means two metadata histories.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::TopicId;
use highwater_client::metadata::MetadataAnswer;

/// See the module.
#[derive(Debug, Default)]
pub struct Topics {
    existing: BTreeMap<String, TopicId>,
    deleted: BTreeSet<TopicId>,
}

impl Topics {
    /// A client has created or seen a topic.
    ///
    /// # Panics
    /// When the name belongs to another topic, or the topic was deleted.
    pub fn exists(&mut self, name: &str, id: TopicId) {
        assert!(!self.deleted.contains(&id), "topic {name} is back");
        let known = self.existing.entry(name.to_owned()).or_insert(id);
        assert_eq!(*known, id, "topic {name} has two histories");
    }

    /// A client asks to delete a topic, which may be gone from now on.
    pub fn deletion_begins(&mut self, name: &str) {
        self.existing.remove(name);
    }

    /// The deletion was acknowledged.
    pub fn deleted(&mut self, id: TopicId) {
        self.deleted.insert(id);
    }

    #[must_use]
    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.existing.get(name).copied()
    }

    /// The topics that exist.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.existing.keys()
    }

    /// Checks the list of all topics of a node that has caught up.
    ///
    /// # Panics
    /// When a topic has vanished, has another id, or is back.
    pub fn check_all(&self, broker: i32, answer: &MetadataAnswer) {
        for (name, id) in &self.existing {
            let found = answer.topics.iter().find(|it| it.name == *name);
            let found = found.map(|it| it.id);
            assert_eq!(found, Some(*id), "node {broker} has lost topic {name}");
        }
        for topic in &answer.topics {
            let is_back = self.deleted.contains(&topic.id);
            assert!(
                !is_back,
                "node {broker} has the deleted topic {}",
                topic.name
            );
        }
    }
}
