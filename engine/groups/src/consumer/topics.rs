//! The topics that exist, as far as assignments need them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::TopicId;

use crate::{Coordinator, TopicAccess};

/// Partitions by topic id, so a topic that is created again is another one.
pub type Partitions = BTreeSet<(TopicId, i32)>;

/// The same partitions as lists, one for each topic.
#[must_use]
pub fn by_topic(partitions: &Partitions) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for &(topic, partition) in partitions {
        match topics.last_mut().filter(|it| it.0 == topic) {
            Some(last) => last.1.push(partition),
            None => topics.push((topic, vec![partition])),
        }
    }
    topics
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// With the number of partitions.
    pub by_name: BTreeMap<Arc<str>, (TopicId, u32)>,
    pub names: BTreeMap<TopicId, Arc<str>>,
    /// Who may see which topic, while that is enforced.
    pub access: Option<Box<dyn TopicAccess>>,
    pub access_generation: Option<u64>,
    /// Grows with every change. Groups notice it at their next heartbeat.
    pub version: u64,
}

impl Topics {
    /// 0 for an unknown topic.
    pub fn partitions_of(&self, topic: TopicId) -> i32 {
        let known = self.names.get(&topic).and_then(|it| self.by_name.get(it));
        known.map_or(0, |(_, count)| *count as i32)
    }
}

impl Coordinator {
    /// A topic has this id and so many partitions, or is deleted.
    pub fn set_topic(&mut self, name: &Arc<str>, topic: Option<(TopicId, u32)>) {
        let topics = &mut self.topics;
        let former = topics.by_name.remove(name);
        topics.version += u64::from(former != topic);
        if let Some((id, _)) = former {
            topics.names.remove(&id);
        }
        if let Some(topic) = topic {
            topics.by_name.insert(Arc::clone(name), topic);
            topics.names.insert(topic.0, Arc::clone(name));
        }
    }
}
