//! From a topic's name or id to the core that owns a partition and, if it is this one, its log.
//!
//! Derived from the image after every change; the data path looks things up here and nowhere else. A
//! partition of this core that could not be recovered is offline: it has a reason instead of a log.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::{CoreId, TopicId};
use highwater_membership::core_of_slot;
use highwater_meta::config::TopicConfig;
use highwater_meta::image::{LookupMap, is_internal};
use highwater_meta::{Image, Topic};
use highwater_store::LogId;

/// One topic as the data path needs it.
#[derive(Clone, Debug)]
pub struct TopicEntry {
    pub id: TopicId,
    pub name: Arc<str>,
    pub config: Arc<TopicConfig>,
    /// Clients only read it.
    pub is_internal: bool,
    partitions: u32,
    /// By partition. Those after its end are on other nodes, which saves every core their memory.
    places: Vec<Place>,
    /// Why partitions are offline.
    offline: BTreeMap<u32, Arc<str>>,
}

/// What this core has of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// On the core that owns this slot.
    Slot(u32),
    OtherNode,
    Here(LogId),
    Offline,
}

/// Where a partition lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// On this core, in this log.
    Here(LogId),
    /// On this core, which could not recover it.
    Offline,
    /// On another core.
    Elsewhere(CoreId),
    /// This node has no replica of it.
    OtherNode,
}

impl TopicEntry {
    /// The owner of a partition, or `None` when the topic has no such partition.
    #[must_use]
    pub fn owner(&self, partition: i32, cores: usize) -> Option<Owner> {
        let index = usize::try_from(partition).ok()?;
        match self.places.get(index) {
            Some(Place::Here(log)) => Some(Owner::Here(*log)),
            Some(Place::Offline) => Some(Owner::Offline),
            Some(Place::Slot(slot)) => Some(Owner::Elsewhere(core_of_slot(*slot, cores))),
            Some(Place::OtherNode) | None => {
                self.has_partition(partition).then_some(Owner::OtherNode)
            }
        }
    }

    /// Whether the topic has this partition, on whichever core.
    #[must_use]
    pub fn has_partition(&self, partition: i32) -> bool {
        u32::try_from(partition).is_ok_and(|index| index < self.partitions)
    }

    /// Number of partitions, of all cores.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.partitions
    }

    /// Why a partition of this core is offline, if it is.
    #[must_use]
    pub fn offline_reason(&self, partition: i32) -> Option<&Arc<str>> {
        self.offline.get(&u32::try_from(partition).ok()?)
    }

    /// The partitions of this core that are offline, and why.
    pub fn local_offline(&self) -> impl Iterator<Item = (u32, &Arc<str>)> + '_ {
        self.offline.iter().map(|(at, reason)| (*at, reason))
    }

    /// The logs of this topic on this core.
    pub fn local_logs(&self) -> impl Iterator<Item = (u32, LogId)> + '_ {
        let places = self.places.iter().enumerate();
        places.filter_map(|(at, place)| match place {
            Place::Here(log) => Some((at as u32, *log)),
            Place::Offline | Place::Slot(_) | Place::OtherNode => None,
        })
    }

    fn set(&mut self, partition: u32, place: Place) {
        assert!(partition < self.partitions, "the topic has the partition");
        let at = partition as usize;
        if at >= self.places.len() && place != Place::OtherNode {
            self.places
                .reserve_exact(self.partitions as usize - self.places.len());
            self.places.resize(at + 1, Place::OtherNode);
        }
        if let Some(known) = self.places.get_mut(at)
            && std::mem::replace(known, place) == Place::Offline
        {
            self.offline.remove(&partition);
        }
    }
}

/// All topics.
#[derive(Debug, Default)]
pub struct PartitionTable {
    by_name: LookupMap<Arc<str>, Arc<TopicEntry>>,
    by_id: LookupMap<TopicId, Arc<TopicEntry>>,
}

impl PartitionTable {
    /// Adds or renews a topic. `opened` names logs of this core that are new; others are kept.
    pub fn put(&mut self, image: &Image, topic: &Topic, opened: &[(u32, LogId)]) {
        let opened = opened.iter();
        self.put_places(
            image,
            topic,
            opened.map(|(at, log)| (*at, Place::Here(*log))),
        );
    }

    /// Adds or renews a topic with partitions of this core that could not be recovered, and why.
    pub fn put_offline(&mut self, image: &Image, topic: &Topic, offline: &[(u32, Arc<str>)]) {
        self.renew(image, topic, |entry| {
            for (partition, reason) in offline {
                entry.set(*partition, Place::Offline);
                entry.offline.insert(*partition, Arc::clone(reason));
            }
        });
    }

    fn put_places(
        &mut self,
        image: &Image,
        topic: &Topic,
        changed: impl Iterator<Item = (u32, Place)>,
    ) {
        self.renew(image, topic, |entry| {
            changed.for_each(|(partition, place)| entry.set(partition, place));
        });
    }

    fn renew(&mut self, image: &Image, topic: &Topic, change: impl FnOnce(&mut TopicEntry)) {
        // The places are copied only while a request still holds the old entry.
        let old = self.remove(topic.id).map(Arc::unwrap_or_clone);
        let (known, places, offline) = old.map_or_else(Default::default, |it| {
            (it.partitions, it.places, it.offline)
        });
        let mut entry = TopicEntry {
            id: topic.id,
            name: Arc::clone(&topic.name),
            config: Arc::clone(&topic.config),
            is_internal: is_internal(&topic.name),
            partitions: topic.partitions.max(known),
            places,
            offline,
        };

        // The new places go in at once, because a wide topic has to open within one turn.
        let slots = (known..topic.partitions).map(image.core_slots(topic));
        if known < topic.partitions {
            entry.places.resize(known as usize, Place::OtherNode);
            entry
                .places
                .extend(slots.map(|slot| slot.map_or(Place::OtherNode, Place::Slot)));
            let last = entry.places.iter().rposition(|it| *it != Place::OtherNode);
            entry.places.truncate(last.map_or(0, |at| at + 1));
            entry.places.shrink_to_fit();
        }
        change(&mut entry);

        let entry = Arc::new(entry);
        self.by_name
            .insert(Arc::clone(&topic.name), Arc::clone(&entry));
        self.by_id.insert(topic.id, entry);
    }

    /// A partition has come to this core, in a log, or has gone where the image says.
    pub fn move_partition(
        &mut self,
        image: &Image,
        topic: &Topic,
        partition: u32,
        log: Option<LogId>,
    ) {
        let place = match (log, image.core_slot(topic, partition)) {
            (Some(log), _) => Place::Here(log),
            (None, Some(slot)) => Place::Slot(slot),
            (None, None) => Place::OtherNode,
        };
        self.put_places(image, topic, std::iter::once((partition, place)));
    }

    /// Partitions of this core have no logs until they are put or moved here.
    pub fn vacate(
        &mut self,
        image: &Image,
        topic: &Topic,
        partitions: impl IntoIterator<Item = u32>,
    ) {
        let places = partitions.into_iter().map(|it| (it, Place::OtherNode));
        self.put_places(image, topic, places);
    }

    /// Takes a topic out and returns what was known of it.
    pub fn remove(&mut self, id: TopicId) -> Option<Arc<TopicEntry>> {
        let entry = self.by_id.remove(&id)?;
        if self
            .by_name
            .get(&entry.name)
            .is_some_and(|named| named.id == id)
        {
            self.by_name.remove(&entry.name);
        }
        Some(entry)
    }

    /// The topic with this name.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicEntry>> {
        self.by_name.get(name)
    }

    /// The topic with this id.
    #[must_use]
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicEntry>> {
        self.by_id.get(&id)
    }
}
