//! Members of the classic protocol in a group of KIP-848, so that an application migrates in a rolling
//! restart. Their generation is their member epoch. None of them leads: a join is a step towards the
//! member's target, a sync returns its partitions, and a heartbeat tells it when to join again.

use std::sync::Arc;

use highwater_base::{ErrorCode, Now};
use highwater_wire::writer::{Fixed, put_count};
use highwater_wire::{DecodeError, Reader};

use super::ConsumerGroup;
use super::member::{Member, Profile, Subscription};
use super::topics::{Partitions, Topics, by_topic};
use crate::classic::Classic;
use crate::consumer::kind::GroupKind;
use crate::consumer::member::Sharing;
use crate::join::member_id;
use crate::turn::Turn;
use crate::{
    JoinAnswer, JoinRequest, LeavingMember, LeftMember, MemberIdentity, Protocol, StoredGroup,
    StoredMember, SyncAnswer,
};

pub(crate) const PROTOCOL_TYPE: &str = "consumer";

/// Leaves out topics that do not exist.
fn read_partitions(reader: &mut Reader<'_>, topics: &Topics) -> Result<Partitions, DecodeError> {
    let mut partitions = Partitions::new();
    for _ in 0..reader.fixed::<i32>("topics")? {
        let topic = topics.by_name.get(reader.string(false, "topic")?);
        partitions.extend(
            reader
                .array::<i32>(0, false, "partitions")?
                .iter()
                .filter_map(|it| Some((topic?.0, it))),
        );
    }
    Ok(partitions)
}

/// What a member wants and what it uses, from the metadata of its preferred protocol.
fn read_subscription(
    protocols: &[Protocol],
    topics: &Topics,
) -> Result<(Arc<Subscription>, Partitions), DecodeError> {
    let reader = &mut Reader::new(protocols.first().map_or(&[], |it| &it.metadata));
    let version = reader.fixed::<i16>("version")?;
    let names = reader
        .array::<&str>(0, false, "topics")?
        .iter()
        .map(String::from)
        .collect();
    reader.nullable_bytes(false, true, "user data")?;
    let owned = if version >= 1 {
        read_partitions(reader, topics)?
    } else {
        Partitions::new()
    };
    Ok((
        Arc::new(Subscription {
            topics: names,
            pattern: String::new(),
        }),
        owned,
    ))
}

/// `None` also for an assignment with data of a custom assignor, which the coordinator cannot produce.
fn read_assignment(bytes: &[u8], topics: &Topics) -> Option<Partitions> {
    let Some(rest) = bytes.get(2..) else {
        return Some(Partitions::new());
    };
    let reader = &mut Reader::new(rest);
    let partitions = read_partitions(reader, topics).ok()?;
    reader
        .nullable_bytes(false, true, "user data")
        .ok()?
        .is_none_or(<[u8]>::is_empty)
        .then_some(partitions)
}

fn encode_assignment(partitions: &Partitions, topics: &Topics) -> Vec<u8> {
    let named = Vec::from_iter(
        by_topic(partitions)
            .into_iter()
            .filter_map(|(id, numbers)| Some((topics.names.get(&id)?, numbers))),
    );
    let mut out = vec![0, 0];
    put_count(&mut out, named.len(), false);
    for (name, numbers) in named {
        (name.len() as i16).put(&mut out);
        out.extend_from_slice(name.as_bytes());
        put_count(&mut out, numbers.len(), false);
        numbers.into_iter().for_each(|it| it.put(&mut out));
    }
    (-1i32).put(&mut out);
    out
}

impl ConsumerGroup {
    /// `None` unless all members are consumers with standard assignors.
    pub(super) fn from_classic(turn: &Turn<'_>, classic: &Classic) -> Option<ConsumerGroup> {
        let mut group = ConsumerGroup::new(turn.now, classic.generation.max(1));
        for (id, old) in &classic.members {
            classic
                .protocol_type
                .as_ref()
                .filter(|it| *it == PROTOCOL_TYPE)?;
            let (subscription, owned) = read_subscription(&old.protocols, turn.topics).ok()?;
            let assigned = read_assignment(&old.assignment, turn.topics)?;
            let profile = Profile {
                instance: old.instance.clone(),
                client_id: old.client_id.clone(),
                client_host: old.client_host.clone(),
                subscription,
                rebalance_timeout_ms: old.rebalance_timeout_ms as i32,
                session_timeout_ms: old.session_timeout_ms as i32,
                protocols: old.protocols.clone(),
                ..Profile::default()
            };
            let mut member = Member {
                profile,
                epoch: group.epoch,
                previous_epoch: group.epoch,
                target: Arc::new(assigned.clone()),
                revoking: &owned - &assigned,
                assigned,
                ..Member::default()
            };
            member.renew_session(turn.now);
            group.insert(id, member);
        }
        Some(group)
    }

    /// For a group with only classic members, or none. It has to rebalance.
    pub(super) fn to_classic(&self, turn: &Turn<'_>) -> StoredGroup {
        let first = self.members.first_key_value();
        let protocol = first.and_then(|(id, it)| self.common_protocol(id, &it.profile.protocols));
        let members = self.members.iter().map(
            |(
                id,
                Member {
                    profile, assigned, ..
                },
            )| StoredMember {
                member: id.to_string(),
                instance: profile.instance.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                session_timeout_ms: profile.session_timeout_ms,
                subscription: profile
                    .protocols
                    .iter()
                    .find(|it| Some(&it.name) == protocol)
                    .map(|it| it.metadata.to_vec())
                    .unwrap_or_default(),
                assignment: encode_assignment(assigned, turn.topics),
            },
        );
        // Members that have converged have this generation, and so can commit before they join again.
        let generation = self
            .members
            .values()
            .map(|it| it.epoch)
            .max()
            .unwrap_or(self.epoch);
        StoredGroup {
            protocol_type: PROTOCOL_TYPE.to_owned(),
            generation,
            protocol: protocol.cloned(),
            leader: first.map(|it| it.0.to_string()),
            state_timestamp: turn.now.wall_ms,
            members: members.collect(),
        }
    }

    /// The first of a member's protocols that all other classic members have.
    fn common_protocol<'a>(&self, id: &str, protocols: &'a [Protocol]) -> Option<&'a String> {
        let others = self
            .members
            .iter()
            .filter(|(other, it)| ***other != *id && it.is_classic());
        protocols.iter().map(|it| &it.name).find(|name| {
            others
                .clone()
                .all(|(_, other)| other.profile.protocols.iter().any(|it| it.name == **name))
        })
    }

    pub(super) fn classic_join(
        &mut self,
        turn: &mut Turn<'_>,
        request: &JoinRequest,
    ) -> Result<JoinAnswer, ErrorCode> {
        let is_new = request.member.is_empty();
        let id = if is_new {
            member_id(
                turn.ids,
                request.instance.as_ref().unwrap_or(&request.client_id),
            )
        } else {
            request.member.clone()
        };
        let former = request
            .instance
            .as_ref()
            .and_then(|it| self.instances.get(it))
            .cloned();
        let former = former.as_deref().unwrap_or(&id);
        let fits = self.kind == GroupKind::Consumer
            && request.protocol_type == PROTOCOL_TYPE
            && (turn.config.may_upgrade
                || turn.config.may_downgrade
                || self.members.get(former).is_some_and(Member::is_classic))
            && self.common_protocol(former, &request.protocols).is_some();
        let (subscription, mut owned) = read_subscription(&request.protocols, turn.topics)
            .ok()
            .filter(|_| fits)
            .ok_or(ErrorCode::InconsistentGroupProtocol)?;
        match request.instance.as_deref() {
            None if is_new && request.require_known_member => {
                return Ok(JoinAnswer::failed(&id, ErrorCode::MemberIdRequired));
            }
            instance @ Some(_) if !is_new => drop(self.identify(&id, instance)?),
            Some(_) | None => {}
        }
        if is_new {
            owned.clear();
        }
        let profile = Profile {
            instance: request.instance.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            subscription,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
            ..Profile::default()
        };
        self.admit(turn, (former, &id), profile)
            .map_err(|it| it.code)?;
        self.assign(turn);
        let member = self.members.get_mut(id.as_str()).expect("it was admitted");
        member
            .rebalance_ends_ns
            .take_if(|_| member.revoking.is_empty());
        let epoch = member.epoch;
        self.reconcile(turn.now, &id, (epoch, Some(&owned)));
        Ok(JoinAnswer {
            generation: self.members[id.as_str()].epoch,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: request.protocols.first().map(|it| it.name.clone()),
            ..JoinAnswer::failed(&id, ErrorCode::None)
        })
    }

    fn classic_member(&self, identity: &MemberIdentity) -> Result<&Member, ErrorCode> {
        Some(self.identify(&identity.member, identity.instance.as_deref())?)
            .filter(|it| it.is_classic())
            .ok_or(ErrorCode::UnknownMemberId)?;
        self.validate_epoch(
            &identity.member,
            identity.instance.as_deref(),
            identity.generation,
        )
    }

    pub(super) fn classic_sync(
        &mut self,
        turn: &Turn<'_>,
        identity: &MemberIdentity,
    ) -> Result<SyncAnswer, ErrorCode> {
        let member = self.classic_member(identity)?;
        let answer = SyncAnswer {
            error: ErrorCode::None,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: member.profile.protocols.first().map(|it| it.name.clone()),
            assignment: encode_assignment(&member.assigned, turn.topics),
        };
        self.renew(turn.now, &identity.member);
        Ok(answer)
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        identity: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        self.classic_member(identity)?;
        self.assign(turn);
        let member = self
            .members
            .get_mut(identity.member.as_str())
            .expect("it was there just now");
        let must_join =
            member.can_advance(self.assignment_epoch, &self.owners, &Sharing::Exclusive);
        if must_join {
            member.begin_rebalance(turn.now);
        }
        self.renew(turn.now, &identity.member);
        if must_join {
            Err(ErrorCode::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// An administrator also removes members of the new protocol this way, by their instance id.
    pub(super) fn classic_leave(&mut self, now: Now, leaving: LeavingMember) -> LeftMember {
        let by_instance = leaving
            .instance
            .as_ref()
            .and_then(|it| self.instances.get(it))
            .filter(|_| leaving.member.is_empty())
            .cloned();
        let id = by_instance.as_deref().unwrap_or(&leaving.member);
        let error = self
            .identify(id, leaving.instance.as_deref())
            .err()
            .or((self.kind != GroupKind::Consumer).then_some(ErrorCode::UnknownMemberId));
        if error.is_none() {
            self.remove(now, id);
        }
        LeftMember {
            member: leaving.member,
            instance: leaving.instance,
            error: error.unwrap_or(ErrorCode::None),
        }
    }
}
