//! A [`Membership`] in the consumer protocol (KIP-848). Heartbeats replace joins and syncs: each says what
//! the member has, and its response what it is to have. The member epoch stands for the generation.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{ErrorCode, Now, TopicId};

use super::{Change, Membership, Stage};
use crate::MetadataCache;
use crate::calls::{ConsumerHeartbeat, ConsumerStatus};
use crate::error::{Action, BACKOFF_MIN_MS, ClientError};
use crate::group::TopicPartition;

#[derive(Debug)]
pub(super) struct Remote {
    member_id: String,
    assignor: Option<String>,
    /// The broker's interval of heartbeats, once it has named one.
    pub interval_ms: Option<u64>,
    /// Of the topics that were assigned.
    topic_ids: BTreeMap<String, TopicId>,
}

impl Membership {
    /// Switches a new member to the consumer protocol. `member_id` must be unique, and `assignor` is one
    /// of the broker's. The host then also calls [`Self::poll_consumer_heartbeat`].
    #[must_use]
    pub fn with_consumer_protocol(self, member_id: String, assignor: Option<String>) -> Membership {
        Membership {
            remote: Some(Remote {
                member_id,
                assignor,
                interval_ms: None,
                topic_ids: BTreeMap::new(),
            }),
            ..self
        }
    }

    /// In the consumer protocol: what to send instead of a [`crate::calls::LeaveGroup`].
    #[must_use]
    pub fn last_heartbeat(&self) -> Option<ConsumerHeartbeat> {
        self.consumer_heartbeat(if self.settings.instance_id.is_some() {
            -2
        } else {
            -1
        })
    }

    /// The heartbeat that is due, with its request number.
    pub fn poll_consumer_heartbeat(&mut self, now: Now) -> Option<(u64, ConsumerHeartbeat)> {
        let is_due = match self.stage {
            Stage::Joining => true,
            Stage::Stable | Stage::Settling { .. } => {
                self.generation > 0 && now.reached(self.heartbeat_at_ns)
            }
            _ => false,
        };
        if !is_due
            || !self.coordinator_known
            || self.heartbeat.is_some()
            || !now.reached(self.setback.retry_at_ns)
        {
            return None;
        }
        let (call, request) = (
            self.consumer_heartbeat(self.generation.max(0))?,
            self.number(),
        );
        (self.heartbeat, self.heartbeat_at_ns) = (Some(request), u64::MAX);
        self.sent = now;
        Some((request, call))
    }

    /// `metadata` has to name the assigned topics; until it does, the member keeps asking.
    pub fn handle_consumer_heartbeat(
        &mut self,
        now: Now,
        request: u64,
        answer: Result<ConsumerStatus, ClientError>,
        metadata: &MetadataCache,
    ) {
        if self.heartbeat.take_if(|it| *it == request).is_none() {
            // It was given up together with its coordinator.
            self.heartbeat_at_ns = 0;
            return;
        }
        match (answer, &mut self.remote) {
            (Ok(status), Some(remote)) => {
                (self.generation, self.member_id) = (status.epoch, remote.member_id.clone());
                let interval_ms = *remote.interval_ms.insert(status.interval_ms.max(1) as u64);
                self.heartbeat_at_ns = self.heartbeat_at_ns.min(now.plus_ms(interval_ms));
                self.confirm();
                if matches!(self.stage, Stage::Joining) {
                    self.stage = Stage::Stable;
                }
                if let Some(assignment) = status.assignment
                    && !self.take_assignment(&assignment, metadata)
                {
                    self.heartbeat_at_ns = self.heartbeat_at_ns.min(now.plus_ms(BACKOFF_MIN_MS));
                }
            }
            (Err(error), _)
                if self.generation < 0 && error.code() == Some(ErrorCode::GroupIdNotFound) =>
            {
                // The name belongs to another kind of group.
                self.setback.failed(now, Action::Report, error);
            }
            (Err(error), _) => {
                self.heartbeat_at_ns = 0;
                self.setback.retry_at_ns = now.plus_ms(BACKOFF_MIN_MS);
                self.member_failed(now, error);
            }
            (Ok(_), None) => {}
        }
    }

    fn consumer_heartbeat(&self, epoch: i32) -> Option<ConsumerHeartbeat> {
        let (remote, mut owned) = (self.remote.as_ref()?, BTreeMap::<_, Vec<_>>::new());
        for at in self
            .owned
            .iter()
            .chain(self.change().into_iter().flat_map(|it| &it.added))
            .filter(|_| epoch > 0)
        {
            owned
                .entry(remote.topic_ids[&at.topic])
                .or_default()
                .push(at.partition);
        }
        Some(ConsumerHeartbeat {
            group: self.settings.group.clone(),
            member_id: remote.member_id.clone(),
            epoch,
            instance_id: self.settings.instance_id.clone(),
            rebalance_timeout_ms: i32::try_from(self.settings.poll_interval_max_ms)
                .unwrap_or(i32::MAX),
            topics: self.topics.iter().cloned().collect(),
            assignor: remote.assignor.clone(),
            owned,
        })
    }

    /// False if it has to be repeated: a topic is unknown, or the caller is busy with the previous change.
    fn take_assignment(
        &mut self,
        assignment: &BTreeMap<TopicId, Vec<i32>>,
        metadata: &MetadataCache,
    ) -> bool {
        let (Stage::Stable, Some(remote)) = (&self.stage, &mut self.remote) else {
            return false;
        };
        let (mut target, mut lost) = (BTreeSet::new(), BTreeSet::new());
        for name in &self.topics {
            let ids = metadata
                .topic(name)
                .map(|it| it.id)
                .into_iter()
                .chain(remote.topic_ids.get(name).copied());
            let Some((id, numbers)) = ids.filter_map(|id| assignment.get_key_value(&id)).next()
            else {
                continue;
            };
            if remote
                .topic_ids
                .insert(name.clone(), *id)
                .is_some_and(|former| former != *id)
            {
                // The topic was created again, so its positions are void.
                lost.extend(self.owned.iter().filter(|it| it.topic == *name).cloned());
            }
            target.extend(numbers.iter().map(|it| TopicPartition::new(name, *it)));
        }
        let (kept, is_complete) = (
            &self.owned - &lost,
            target.len() == assignment.values().map(Vec::len).sum::<usize>(),
        );
        let change = Change {
            revoked: &kept - &target,
            added: &target - &kept,
            lost,
        };
        if change != Change::default() {
            self.stage = Stage::Settling { target, change };
        }
        is_complete
    }
}
