//! Where a share group starts in a partition for which it has no state.
//!
//! `share.auto.offset.reset` is for the partitions that existed when the group subscribed. Producers may
//! learn of a later one before any worker does, so that starts at its first record.
//!
//! The states themselves tell the two apart. A new subscription gives the last partition of its topic an
//! undecided state, and a topic that appears under a subscription gets a state for partition 0. So the
//! partitions *after the last one with a state* are the later ones. They get their states in ascending
//! order. A subscription outlives its workers (`subscriptions`).

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::TopicId;
use highwater_base::mutants::mutant;

use crate::consumer::records::DELIVERY;
use crate::consumer::topics::Topics;
use crate::group::Group;
use crate::partition::Records;
use crate::share::keeping::{Address, key_of, partition_of};
use crate::turn::{Action, Turn};
use crate::{DeliveryState, GroupKind};

/// The later partitions that get their states in one step.
pub(super) const NEW_STATES_MAX: usize = 256;

impl DeliveryState {
    /// The first leader that loads this state applies `share.auto.offset.reset`.
    pub(super) fn undecided() -> DeliveryState {
        DeliveryState {
            start: -1,
            end: -1,
            ..DeliveryState::default()
        }
    }
}

impl Group {
    /// The last partition of a topic that has a state or is getting one, if it is not far beyond `near`.
    pub(super) fn last_with_state(&self, topic: TopicId, near: i32) -> Option<i32> {
        // Keys have the number as text, so only those of one length are in order.
        (0..=near.max(1).ilog10()).rev().find_map(|power| {
            let lowest = if power == 0 { 0 } else { 10i32.pow(power) };
            let highest = 10i32.checked_pow(power + 1).map_or(i32::MAX, |it| it - 1);
            let [from, to] = [lowest, highest].map(|it| key_of(DELIVERY, &self.id, (topic, it)));
            let bounds = (
                std::ops::Bound::Included(&from[..]),
                std::ops::Bound::Included(&to[..]),
            );
            let mut slots = self.consumer_records.range::<[u8], _>(bounds);
            let (key, _) = slots.rfind(|(_, slot)| slot.latest().is_some())?;
            partition_of(key).map(|(_, number)| number)
        })
    }

    pub(super) fn has_subscriber(&self, name: &str) -> bool {
        self.consumers().is_some_and(|it| it.names_topic(name))
    }

    fn is_subscribed(&self, topics: &Topics, name: &str) -> bool {
        self.has_subscriber(name) || self.has_awaited(topics, name)
    }

    /// The topics that have appeared under a subscription, and have no state yet.
    pub(super) fn appeared_topics(&self, topics: &Topics) -> BTreeSet<TopicId> {
        let names = self
            .consumers()
            .into_iter()
            .flat_map(|it| it.named_topics());
        names
            .chain(self.awaited_names(topics))
            .filter_map(|name| topics.by_name.get(name))
            .filter(|(id, count)| self.last_with_state(*id, *count as i32).is_none())
            .map(|(id, _)| *id)
            .collect()
    }

    /// The later partitions that have no committed state yet. They count as starting at offset 0.
    pub(super) fn later_partitions(&self, topics: &Topics) -> Vec<Address> {
        if self.kind() != Some(GroupKind::Share) {
            return Vec::new();
        }
        let mut next = BTreeMap::<TopicId, i32>::new();
        for ((topic, number), _) in self.state_slots().filter(|(_, it)| it.durable().is_some()) {
            let known = next.entry(topic).or_default();
            *known = number.saturating_add(1).max(*known);
        }
        for (topic, from) in &mut next {
            let inherited = self.inherited(topics, *topic);
            *from = inherited.map_or(*from, |it| it.last.saturating_add(1).max(*from));
        }
        next.extend(self.appeared_topics(topics).into_iter().map(|id| (id, 0)));

        let of_topic = |(topic, from): (TopicId, i32)| {
            (from..topics.partitions_of(topic)).map(move |number| (topic, number))
        };
        next.into_iter().flat_map(of_topic).collect()
    }

    /// Gives some later partitions their states, so that the rounds reach them even without workers.
    pub(super) fn start_later_partitions(&self, turn: &mut Turn<'_>) {
        let mut later = self.later_partitions(turn.topics);
        later.retain(|it| !self.has_state(*it));
        later.truncate(NEW_STATES_MAX);

        let mut names = Records::at(turn.now.wall_ms);
        if self.inherit(turn, later.iter().map(|(topic, _)| *topic), &mut names) {
            return turn.actions.push(Action::Write(names));
        }
        let batch = self.new_states(turn, later, &DeliveryState::default());
        turn.actions.extend(batch.map(Action::Write));
    }

    /// `None` without any partition, or without room for all of them.
    fn new_states(
        &self,
        turn: &Turn<'_>,
        partitions: Vec<Address>,
        state: &DeliveryState,
    ) -> Option<Records> {
        if partitions.is_empty() || self.check_room(turn, partitions.len()).is_err() {
            return None;
        }
        let mut batch = Records::at(turn.now.wall_ms);
        for partition in partitions {
            self.put_state(&mut batch, partition, &mut state.clone());
        }
        Some(batch)
    }

    /// Adds a state for each topic that has appeared.
    pub(crate) fn note_appeared_topics(&mut self, turn: &mut Turn<'_>) {
        let version = Some(turn.topics.version);
        let Some(upkeep) = self.upkeep().filter(|it| it.topics_version != version) else {
            return;
        };
        upkeep.topics_version = version;

        let ids = self.appeared_topics(turn.topics);
        let first = ids.iter().map(|id| (*id, 0));
        let Some(mut batch) = self.new_states(turn, first.collect(), &DeliveryState::default())
        else {
            return;
        };

        // Without a record of its name, a topic with one state would count as one of release 0.3.0.
        let names = ids.iter().filter_map(|id| turn.topics.names.get(id));
        self.remember(
            turn,
            names.map(|it| &**it).collect(),
            (&ids, ids.len()),
            &mut batch,
        );
        turn.actions.push(Action::Write(batch));
    }

    /// The existing topics among these that the group has not subscribed to, and that have no state. Each
    /// with its last partition.
    pub(crate) fn unread_topics(&self, topics: &Topics, names: &[String]) -> BTreeSet<Address> {
        let new = names
            .iter()
            .filter(|name| !self.is_subscribed(topics, name));
        new.filter_map(|name| topics.by_name.get(name.as_str()))
            .filter(|(id, count)| self.last_with_state(*id, *count as i32).is_none())
            .map(|(id, count)| (*id, *count as i32 - 1))
            .collect()
    }

    /// Records the names of a subscription, and which partitions it has found.
    pub(crate) fn note_subscribed(
        &self,
        turn: &Turn<'_>,
        names: &[String],
        last: BTreeSet<Address>,
    ) -> Option<Records> {
        // A name without its state would make an existing topic count as having appeared later.
        let starting = BTreeSet::from_iter(last.iter().map(|(topic, _)| *topic));
        let states = last.len();
        let mut batch = match states {
            0 => Records::at(turn.now.wall_ms),
            _ => self.new_states(turn, Vec::from_iter(last), &DeliveryState::undecided())?,
        };

        let names = names.iter().map(String::as_str).collect();
        self.remember(turn, names, (&starting, states), &mut batch);
        (!batch.is_empty()).then_some(batch)
    }

    /// What has to be stored together with the first state of a partition.
    pub(super) fn first_state(&self, topics: &Topics, (topic, number): Address) -> FirstState {
        let count = topics.partitions_of(topic);
        let inherited = self.inherited(topics, topic).map(|it| it.last);
        let last = self
            .last_with_state(topic, count.max(number))
            .max(inherited);
        let is_subscribed = || {
            topics
                .names
                .get(&topic)
                .is_some_and(|it| self.is_subscribed(topics, it))
        };
        match last {
            _ if mutant("Q13") => FirstState::Original { last: None },
            Some(last) if last < number => FirstState::Later { from: last + 1 },
            Some(_) => FirstState::Original { last: None },
            None if is_subscribed() => FirstState::Later { from: 0 },
            None => FirstState::Original {
                last: (number < count - 1).then_some(count - 1),
            },
        }
    }
}

/// The case of a partition without a state.
pub(super) enum FirstState {
    /// It existed when the group subscribed. `last` needs an undecided state, which says so of the others.
    Original { last: Option<i32> },
    /// It came later, as did the partitions from `from` on, which need their states before it.
    Later { from: i32 },
}
