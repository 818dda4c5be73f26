//! The names of the topics that a share group has subscribed to.
//!
//! They outlive the workers. So a topic that is created, or created again, while none runs has still
//! appeared after the subscription (`starts`).
//!
//! Each name is a record of its own. Release 0.3.0 skips it, and so leaves it behind when it deletes the
//! group or its offsets. Such a record is harmless: it founds no group, and it has the id of its topic,
//! which therefore does not count as a later one.

use std::collections::BTreeSet;

use highwater_base::limits::TOPIC_NAME_BYTES_MAX;
use highwater_base::mutants::mutant;
use highwater_base::{Timestamp, TopicId};
use highwater_wire::error::DecodeError;
use highwater_wire::stored;
use highwater_wire::writer::Fixed;

use crate::GroupKind;
use crate::consumer::records::{self, SUBSCRIPTION};
use crate::consumer::topics::Topics;
use crate::group::Group;
use crate::log_records::{Key, decode_key};
use crate::partition::Records;
use crate::turn::Turn;

/// A group remembers no further names.
const NAMES_MAX: usize = 256;

/// The value of a name's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remembered {
    /// The last topic of this name for which the group had a state. Zero if there was none.
    topic: TopicId,
    /// Since when the name has had neither a topic nor a worker.
    unused_since_ms: Option<Timestamp>,
    inherited: Option<Inherited>,
}

/// The partitions that a topic had when this release found states of release 0.3.0 for only some of them.
///
/// That release did not record whether the others are older than the subscription. So the group gets those
/// of their records that are newer than its last save, and `share.auto.offset.reset` decides on the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Inherited {
    pub last: i32,
    pub saved_ms: Timestamp,
}

impl Remembered {
    fn encode(self) -> Vec<u8> {
        let mut bytes = vec![0, 0];
        self.topic.put(&mut bytes);
        self.unused_since_ms.unwrap_or(-1).put(&mut bytes);
        if let Some(inherited) = self.inherited {
            inherited.last.put(&mut bytes);
            inherited.saved_ms.put(&mut bytes);
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Remembered, DecodeError> {
        let reader = &mut stored::of_version(bytes, 0)?;
        let topic = reader.fixed("topic id")?;
        let since_ms: Timestamp = reader.fixed("unused since")?;
        let inherited = match reader.left() {
            0 => None,
            _ => Some(Inherited {
                last: reader.fixed("last partition")?,
                saved_ms: reader.fixed("saved ms")?,
            }),
        };
        Ok(Remembered {
            topic,
            inherited,
            unused_since_ms: (since_ms >= 0).then_some(since_ms),
        })
    }

    /// Whether the name now has another topic than the one that the group knows.
    fn is_outdated(self, topics: &Topics, name: &str) -> bool {
        let current = topics.by_name.get(name);
        current.is_some_and(|(id, _)| *id != self.topic) && !mutant("Q19")
    }
}

impl Group {
    fn name_key(&self, name: &str) -> Vec<u8> {
        records::key(GroupKind::Share, SUBSCRIPTION, &self.id, name)
    }

    fn put_name(&self, batch: &mut Records, name: &str, value: Remembered) {
        batch.consumer(&self.id, &self.name_key(name), Some(&value.encode()));
    }

    /// Like [`Group::recall`], for all names.
    fn remembered(&self) -> impl Iterator<Item = (&str, Remembered)> {
        let records = self.share_records(SUBSCRIPTION);
        let names = records.map_while(|(key, slot)| match decode_key(key) {
            Ok(Key::Consumer { member, .. }) => Some((member, slot)),
            _ => None,
        });
        names.filter_map(|(name, slot)| Some((name, Remembered::decode(slot.latest()?).ok()?)))
    }

    /// The record of a name, with the writes under way.
    fn recall(&self, name: &str) -> Option<Remembered> {
        let key = (name.len() <= TOPIC_NAME_BYTES_MAX).then(|| self.name_key(name))?;
        Remembered::decode(self.consumer_records.get(&key[..])?.latest()?).ok()
    }

    /// Whether the topic of this name is newer than the group's subscription to the name.
    pub(super) fn has_awaited(&self, topics: &Topics, name: &str) -> bool {
        self.recall(name)
            .is_some_and(|it| it.is_outdated(topics, name))
    }

    /// All names of which [`Group::has_awaited`] holds.
    pub(super) fn awaited_names(&self, topics: &Topics) -> impl Iterator<Item = &str> {
        let all = self.remembered();
        all.filter_map(|(name, it)| it.is_outdated(topics, name).then_some(name))
    }

    pub(super) fn inherited(&self, topics: &Topics, topic: TopicId) -> Option<Inherited> {
        let known = self.recall(topics.names.get(&topic)?)?;
        known.inherited.filter(|_| known.topic == topic)
    }

    /// What a topic inherits if it has states, but its name has no record.
    fn inheritance(&self, topic: TopicId, partitions: i32) -> Option<Inherited> {
        let number = self.last_with_state(topic, partitions)?;
        let state = self.latest_state((topic, number)).ok()??;
        (number < partitions - 1).then_some(Inherited {
            last: partitions - 1,
            saved_ms: state.saved_ms,
        })
    }

    /// Adds the records for those of these topics that have something to inherit, and returns whether there
    /// were any. Their partitions get states in a later step, which sees those records.
    pub(super) fn inherit(
        &self,
        turn: &Turn<'_>,
        topics: impl IntoIterator<Item = TopicId>,
        batch: &mut Records,
    ) -> bool {
        let heirs = BTreeSet::from_iter(topics).into_iter().filter_map(|topic| {
            let name = turn.topics.names.get(&topic);
            let name = name.filter(|it| self.recall(it).is_none())?;
            self.inheritance(topic, turn.topics.partitions_of(topic))?;
            Some(&**name)
        });
        assert!(
            batch.is_empty(),
            "the result is whether the batch has records"
        );
        self.remember(turn, heirs.collect(), (&BTreeSet::new(), 0), batch);
        !batch.is_empty()
    }

    /// Adds or updates the records of these names, as far as there is room. `batch` has `states` new
    /// states, of the topics in `starting`.
    pub(super) fn remember(
        &self,
        turn: &Turn<'_>,
        names: BTreeSet<&str>,
        (starting, states): (&BTreeSet<TopicId>, usize),
        batch: &mut Records,
    ) {
        let (mut stored, mut added) = (None, 0);
        for name in names
            .into_iter()
            .filter(|it| it.len() <= TOPIC_NAME_BYTES_MAX)
        {
            let known = self.recall(name);
            if known.is_some_and(|it| !it.is_outdated(turn.topics, name)) {
                continue;
            }

            // A topic without a state stays unknown, or it would no longer count as a later one.
            let current = turn.topics.by_name.get(name).filter(|(id, count)| {
                starting.contains(id) || self.last_with_state(*id, *count as i32).is_some()
            });
            if known.is_some() && current.is_none() {
                continue;
            }

            if known.is_none() {
                let stored = *stored.get_or_insert_with(|| self.remembered().count());
                added += 1;
                if stored + added > NAMES_MAX || self.check_room(turn, states + added).is_err() {
                    continue;
                }
            }
            let value = Remembered {
                topic: current.map_or(TopicId::ZERO, |(id, _)| *id),
                unused_since_ms: None,
                inherited: current
                    .filter(|_| known.is_none())
                    .and_then(|(id, count)| self.inheritance(*id, *count as i32)),
            };
            self.put_name(batch, name, value);
        }
    }

    pub(super) fn forget_name(&self, batch: &mut Records, name: &str) {
        if self.recall(name).is_some() {
            batch.consumer(&self.id, &self.name_key(name), None);
        }
    }

    /// Forgets the names that have been unused since before `before_ms`. Returns whether the group still
    /// waits for a topic, and so has to stay.
    pub(super) fn expire_names(
        &self,
        topics: &Topics,
        before_ms: Timestamp,
        batch: &mut Records,
    ) -> bool {
        let mut awaits_topic = false;
        for (name, known) in self.remembered() {
            // The other kinds of groups have only the names that release 0.3.0 has left behind.
            if self.kind() != Some(GroupKind::Share) {
                self.forget_name(batch, name);
                awaits_topic = true;
                continue;
            }

            let is_used = topics.by_name.contains_key(name) || self.has_subscriber(name);
            let since_ms = known.unused_since_ms.unwrap_or(batch.timestamp());
            let value = Remembered {
                unused_since_ms: (!is_used).then_some(since_ms),
                ..known
            };
            if !is_used && since_ms < before_ms {
                self.forget_name(batch, name);
            } else if value != known {
                self.put_name(batch, name, value);
            }

            // If the name has just been forgotten, the next sweep removes the rest of the group.
            awaits_topic |= !is_used;
        }
        awaits_topic
    }
}
