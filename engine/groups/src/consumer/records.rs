//! A group as records of `__consumer_offsets`, in version 0 of Kafka's `ConsumerGroup*` keys and values.
//!
//! Share and Streams groups have the same values under keys of our own, which Kafka's tools skip.

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use highwater_base::{Now, TopicId};
use highwater_wire::stored::{self, OWN_TAG, put_list, put_text};
use highwater_wire::writer::{Fixed, TagWriter, put_count, put_no_tags};
use highwater_wire::{DecodeError, Reader};

use super::ConsumerGroup;
use super::assignors::Assignor;
use super::member::{Member, Profile, Subscription};
use super::topics::Partitions;
use crate::consumer::kind::GroupKind;
use crate::consumer::streams::Application;
use crate::consumer::streams::messages::Process;
use crate::log_records::{Key, decode_key};
use crate::share::removals::Removals;
use crate::share::subscriptions::Remembered;
use crate::{DeliveryState, Protocol};

/// The kinds of keys.
pub(crate) const GROUP_EPOCH: i16 = 3;
pub(crate) const MEMBER: i16 = 5;
pub(crate) const ASSIGNMENT_EPOCH: i16 = 6;
pub(crate) const TARGET: i16 = 7;
pub(crate) const CURRENT: i16 = 8;
/// Only of Streams groups.
pub(crate) const TOPOLOGY: i16 = 4;
/// Only of share groups. Its key has a partition in place of a member.
pub(crate) const DELIVERY: i16 = 9;
/// Likewise.
pub(crate) const REMOVALS: i16 = 10;
/// Only of share groups. Its key has the name of a topic in place of a member.
pub(crate) const SUBSCRIPTION: i16 = 11;
pub(super) const OF_MEMBER: [i16; 3] = [MEMBER, TARGET, CURRENT];
/// The tagged field of a member's record with [`Profile::principal`].
const PRINCIPAL_TAG: u32 = OWN_TAG + 1;
const PROCESS_TAG: u32 = OWN_TAG + 2;
const USER_GROUPS_TAG: u32 = OWN_TAG + 3;

const VALUE_VERSION: i16 = 0;
/// Enough for a target with a few partitions, so that its buffer need not grow.
const USUAL_VALUE_BYTES: usize = 128;

#[derive(Debug)]
enum Value {
    GroupEpoch {
        epoch: i32,
        topics_hash: i64,
        changed_ms: i64,
    },
    AssignmentEpoch(i32),
    Member(Profile),
    Topology(Box<Application>),
    Target(Partitions),
    Current {
        epoch: i32,
        previous_epoch: i32,
        assigned: Partitions,
        revoking: Partitions,
        /// For each of those partitions, in order.
        kept_since: Vec<i32>,
    },
}

pub(crate) fn key(of: GroupKind, kind: i16, group: &str, member: &str) -> Vec<u8> {
    stored::key(
        of as i16 + kind,
        &[group, member][..1 + usize::from(OF_MEMBER.contains(&kind) || kind >= DELIVERY)],
    )
}

/// Whether a record says nothing of its group's existence or kind. Release 0.3.0 skips such records, and so
/// leaves them behind when it deletes their group.
pub(super) fn is_auxiliary(key: &[u8]) -> bool {
    matches!(decode_key(key), Ok(Key::Consumer { kind, .. })
        if matches!(GroupKind::split(kind).1, REMOVALS | SUBSCRIPTION))
}

fn put_partitions(out: &mut Vec<u8>, partitions: &Partitions) {
    let partitions = Vec::from_iter(partitions);
    let topics = Vec::from_iter(partitions.chunk_by(|left, right| left.0 == right.0));
    put_list(out, topics, |out, of_topic| {
        of_topic[0].0.put(out);
        put_list(out, of_topic, |out, (_, number)| number.put(out));
        put_no_tags(out);
    });
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Partitions, DecodeError> {
    let topics: Vec<Vec<_>> = stored::list(reader, |reader| {
        let topic: TopicId = reader.fixed("topic id")?;
        let partitions = stored::list(reader, |reader| {
            Ok((topic, reader.fixed::<i32>("partition")?))
        })?;
        reader.skip_tags().map(|()| partitions)
    })?;
    Ok(topics.into_iter().flatten().collect())
}

fn read_kept_since(reader: &mut Reader<'_>) -> Result<Vec<i32>, DecodeError> {
    let mut epochs = Vec::new();
    stored::tagged(reader, |tag, field| {
        if tag == OWN_TAG {
            epochs = stored::list(field, |it| it.fixed("epoch"))?;
        }
        Ok(())
    })?;
    Ok(epochs)
}

impl Profile {
    fn encode(&self, out: &mut Vec<u8>, tags: &mut TagWriter) {
        for text in [
            self.instance.as_ref(),
            self.rack.as_ref(),
            Some(&self.client_id),
            Some(&self.client_host),
        ] {
            put_text(out, text.map(String::as_str));
        }
        put_list(out, &self.subscription.topics, |out, it| {
            put_text(out, it.as_str())
        });
        put_text(out, self.subscription.pattern.as_str());
        self.rebalance_timeout_ms.put(out);
        put_text(out, self.assignor.map(Assignor::name));
        if self.protocols.is_empty() {
            self.session_timeout_ms.put(tags.begin(OWN_TAG));
        } else {
            let classic = tags.begin(0);
            true.put(classic);
            self.session_timeout_ms.put(classic);
            put_list(classic, &self.protocols, |out, it| {
                put_text(out, it.name.as_str());
                put_count(out, it.metadata.len(), true);
                out.extend_from_slice(&it.metadata);
                put_no_tags(out);
            });
            put_no_tags(classic);
        }
        tags.end();
        if let Some(principal) = &self.principal {
            put_text(tags.begin(PRINCIPAL_TAG), principal.as_str());
            tags.end();
        }
        if let Some(process) = &self.process {
            process.encode(tags.begin(PROCESS_TAG));
            tags.end();
        }
        if let Some(groups) = &self.user_groups {
            put_text(tags.begin(USER_GROUPS_TAG), groups.as_str());
            tags.end();
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Profile, DecodeError> {
        let optional = |reader: &mut Reader<'_>| {
            reader
                .nullable_string(true, true, "text")
                .map(|it| it.map(String::from))
        };
        let text = |reader: &mut Reader<'_>| optional(reader).map(Option::unwrap_or_default);
        let mut profile = Profile {
            instance: optional(reader)?,
            rack: optional(reader)?,
            client_id: text(reader)?,
            client_host: text(reader)?,
            subscription: Arc::new(Subscription {
                topics: stored::list(reader, text)?,
                pattern: text(reader)?,
            }),
            rebalance_timeout_ms: reader.fixed("rebalance timeout")?,
            assignor: Assignor::named(&text(reader)?),
            ..Profile::default()
        };
        stored::tagged(reader, |tag, field| {
            let is_classic = tag == 0 && field.fixed::<bool>("presence")?;
            if is_classic || tag == OWN_TAG {
                profile.session_timeout_ms = field.fixed("session timeout")?;
            }
            if tag == PROCESS_TAG {
                profile.process = Some(Box::new(Process::decode(field)?));
            }
            if tag == USER_GROUPS_TAG {
                profile.user_groups = optional(field)?;
            }
            if tag == PRINCIPAL_TAG {
                profile.principal = optional(field)?;
            }
            if is_classic {
                profile.protocols = stored::list(field, |field| {
                    let protocol = Protocol {
                        name: text(field)?,
                        metadata: field.bytes(true, "metadata")?.into(),
                    };
                    field.skip_tags().map(|()| protocol)
                })?;
            }
            Ok(())
        })?;
        Ok(profile)
    }
}

impl Value {
    fn decode(kind: i16, bytes: &[u8]) -> Result<Value, DecodeError> {
        let reader = &mut stored::of_version(bytes, VALUE_VERSION)?;
        Ok(match GroupKind::split(kind).1 {
            TOPOLOGY => Value::Topology(Box::new(Application::decode(reader)?)),
            GROUP_EPOCH => {
                let (epoch, mut topics_hash, mut changed_ms) = (reader.fixed("epoch")?, 0, -1);
                stored::tagged(reader, |tag, field| {
                    match tag {
                        0 => topics_hash = field.fixed("hash")?,
                        OWN_TAG => changed_ms = field.fixed("time")?,
                        _ => {}
                    }
                    Ok(())
                })?;
                Value::GroupEpoch {
                    epoch,
                    topics_hash,
                    changed_ms,
                }
            }
            ASSIGNMENT_EPOCH => Value::AssignmentEpoch(reader.fixed("epoch")?),
            MEMBER => Value::Member(Profile::decode(reader)?),
            TARGET => Value::Target(read_partitions(reader)?),
            CURRENT => {
                let (epoch, previous_epoch) =
                    (reader.fixed("epoch")?, reader.fixed("previous epoch")?);
                reader.fixed::<i8>("state")?;
                Value::Current {
                    epoch,
                    previous_epoch,
                    assigned: read_partitions(reader)?,
                    revoking: read_partitions(reader)?,
                    kept_since: read_kept_since(reader)?,
                }
            }
            _ => return Err(stored::unknown("kind of key", kind)),
        })
    }
}

/// The value of a record with a [`Key::Consumer`], for people.
///
/// # Errors
/// The bytes are no value of this kind.
pub fn describe(kind: i16, value: &[u8]) -> Result<String, DecodeError> {
    match GroupKind::split(kind).1 {
        DELIVERY => DeliveryState::decode(value).map(|it| format!("{it:?}")),
        REMOVALS => Removals::decode(value).map(|it| format!("{it:?}")),
        SUBSCRIPTION => Remembered::decode(value).map(|it| format!("{it:?}")),
        _ => Value::decode(kind, value).map(|it| format!("{it:?}")),
    }
}

impl ConsumerGroup {
    /// The key and the value of each record that this step has changed, once.
    pub(super) fn take_unsaved(
        &mut self,
        group: &str,
    ) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let mut unsaved = std::mem::take(&mut self.unsaved);
        unsaved.sort();
        unsaved.dedup();

        // A new assignment changes member after member, so the next one is tried before a search.
        let (this, mut following) = (&*self, btree_map::Range::default());
        unsaved.into_iter().map(move |(kind, id)| {
            let is_wanted = |(it, _): &(&Arc<str>, &Member)| **it == id;
            let found = following.next().filter(is_wanted).or_else(|| {
                following = this.members.range(Arc::clone(&id)..);
                following.next().filter(is_wanted)
            });
            let value = this.encode(kind, found.map(|(_, member)| member));
            (key(this.kind, kind, group, &id), value)
        })
    }

    /// The value of one record; `None` if its member is gone.
    fn encode(&self, kind: i16, member: Option<&Member>) -> Option<Vec<u8>> {
        let mut tags = TagWriter::default();
        let mut bytes = Vec::with_capacity(USUAL_VALUE_BYTES);
        let out = &mut bytes;
        VALUE_VERSION.put(out);

        match kind {
            GROUP_EPOCH => {
                self.epoch.put(out);
                for (tag, number) in [(0, self.topics_hash), (OWN_TAG, self.changed_ms)] {
                    number.put(tags.begin(tag));
                    tags.end();
                }
            }
            TOPOLOGY => self.application.as_ref()?.encode(out),
            ASSIGNMENT_EPOCH => self.assignment_epoch.put(out),
            MEMBER => member?.profile.encode(out, &mut tags),
            TARGET => put_partitions(out, &member?.target),
            _ => {
                let member = member?;
                member.epoch.put(out);
                member.previous_epoch.put(out);
                // Kafka's states: stable, unrevoked partitions, unreleased partitions.
                out.push(if member.has_converged(member.epoch) {
                    0
                } else {
                    1 + u8::from(member.revoking.is_empty())
                });
                put_partitions(out, &member.assigned);
                put_partitions(out, &member.revoking);
                put_list(
                    tags.begin(OWN_TAG),
                    Vec::from_iter(member.held()),
                    |out, it| member.since(it).put(out),
                );
                tags.end();
            }
        }
        tags.finish(out);
        Some(bytes)
    }

    /// The group that these keys and values describe, in any order. A member without all of its records
    /// is removed, and joins again.
    pub(super) fn decode<'a>(
        now: Now,
        records: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> ConsumerGroup {
        let mut group = ConsumerGroup::new(now, 1);
        let mut members = BTreeMap::<&str, (Member, usize)>::new();
        for (key, value) in records {
            let Ok(Key::Consumer { kind, member, .. }) = decode_key(key) else {
                continue;
            };
            group.kind = GroupKind::split(kind).0;
            if GroupKind::split(kind).1 == DELIVERY {
                continue;
            }
            let (member, found) = members.entry(member).or_default();
            match Value::decode(kind, value) {
                Ok(Value::GroupEpoch {
                    epoch,
                    topics_hash,
                    changed_ms,
                }) => {
                    (group.epoch, group.topics_hash, group.changed_ms) =
                        (epoch, topics_hash, changed_ms)
                }
                Ok(Value::AssignmentEpoch(epoch)) => group.assignment_epoch = epoch,
                Ok(Value::Topology(it)) => group.application = Some(it),
                Ok(Value::Member(profile)) => member.profile = profile,
                Ok(Value::Target(target)) => member.target = Arc::new(target),
                Ok(Value::Current {
                    epoch,
                    previous_epoch,
                    assigned,
                    revoking,
                    kept_since,
                }) => {
                    member.kept_since = assigned
                        .iter()
                        .chain(&revoking)
                        .copied()
                        .zip(kept_since)
                        .collect();
                    (
                        member.epoch,
                        member.previous_epoch,
                        member.assigned,
                        member.revoking,
                    ) = (epoch, previous_epoch, assigned, revoking)
                }
                Err(_) => continue,
            }
            *found += 1;
        }
        members.remove("");
        group.epoch = group.epoch.max(group.assignment_epoch);
        let lacks_topology = group.kind == GroupKind::Streams && group.application.is_none();
        let incomplete = Vec::from_iter(
            members
                .iter()
                .filter(|(_, it)| it.1 < OF_MEMBER.len() || lacks_topology)
                .map(|it| *it.0),
        );
        for (id, (mut member, _)) in members {
            member.renew_session(now);
            group.insert(id, member);
        }
        group.unsaved = Vec::new();
        incomplete.into_iter().for_each(|id| group.remove(now, id));
        group
    }
}
