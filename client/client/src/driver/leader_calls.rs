//! Calls at whoever leads a partition, or has another office that goes to somebody else when its holder is
//! lost.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;

use super::client::{Client, RETRY_BACKOFF};
use super::runtime::Runtime;
use super::signal::unless;
use crate::calls::{Call, FetchRecordTime, ListOffsets, OffsetSpec, RecordTime, Target};
use crate::error::ClientError;

impl<R: Runtime> Client<R> {
    /// After an error that may pass when another broker takes the place of one that was lost: waits a
    /// little, and learns who that is.
    ///
    /// # Errors
    /// The same error, when it is another one, time is up, or there are no other brokers.
    pub(super) async fn outlive(
        &self,
        error: ClientError,
        topics: Vec<String>,
        deadline_ns: u64,
    ) -> Result<(), ClientError> {
        let may_pass = match &error {
            ClientError::Connect { .. } | ClientError::UnknownBroker { .. } => {
                self.with_metadata(|metadata| metadata.brokers().count() > 1)
            }
            ClientError::Disconnected { .. } => true,
            error => error.code() == Some(ErrorCode::NotLeaderOrFollower),
        };
        if !may_pass || self.now().reached(deadline_ns) {
            return Err(error);
        }
        R::sleep(RETRY_BACKOFF).await;
        self.refresh(Some(topics)).await.map_err(|_| error)
    }

    /// Runs a call at the leader of a partition, again after leadership moved.
    ///
    /// # Errors
    /// The last failure.
    pub async fn call_leader<C: Call>(
        &self,
        topic: &str,
        partition: i32,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        self.limited(self.follow_leader(topic, partition, call))
            .await
    }

    async fn follow_leader<C: Call>(
        &self,
        topic: &str,
        partition: i32,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let deadline_ns = self.call_deadline_ns();
        self.topic_partitions(topic).await?;
        // Nothing else would renew metadata from a time without a leader.
        if self.with_metadata(|it| it.leader(topic, partition).is_err()) {
            self.refresh(Some(vec![topic.to_owned()])).await?;
        }
        loop {
            let leader = self.with_metadata(|metadata| metadata.leader(topic, partition));
            let result = match leader {
                Ok((leader, _)) => {
                    self.call_while_leading(leader, (topic, &[partition]), call)
                        .await
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    let topics = vec![topic.to_string()];
                    self.outlive(error, topics, deadline_ns).await?;
                }
            }
        }
    }

    /// Runs a call at a leader, unless that is down or silent and another broker takes over a partition.
    async fn call_while_leading<C: Call>(
        &self,
        leader: i32,
        (topic, partitions): (&str, &[i32]),
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let has_moved = |partition: &i32| {
            let current = self.with_metadata(|metadata| metadata.leader(topic, *partition));
            current.is_ok_and(|(current, _)| current != leader)
        };
        let replaced = async {
            loop {
                let seen = self.inner.changed.seen();
                let responds = self
                    .open_link(leader)
                    .is_some_and(|link| !link.is_overdue());
                if !responds && partitions.iter().any(has_moved) && !mutant("U22") {
                    return;
                }
                self.inner.changed.changed_since(seen).await;
            }
        };

        let answer = unless(replaced, Box::pin(self.call(Target::Broker(leader), call))).await;
        answer.unwrap_or_else(|| {
            Err(ClientError::Disconnected {
                address: format!("broker {leader}"),
                reason: "another broker has taken over".to_owned(),
            })
        })
    }

    /// The timestamp of the first record at or behind an offset, in milliseconds since 1970; `None` where
    /// there is none, or it is lost or has no timestamp.
    ///
    /// # Errors
    /// The partition does not exist, or its leader cannot be reached.
    pub async fn record_timestamp(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<Option<i64>, ClientError> {
        let mut call = FetchRecordTime {
            topic: topic.to_string(),
            partition,
            offset,
        };
        loop {
            match self.call_leader(topic, partition, &call).await? {
                RecordTime::At(timestamp) => return Ok(Some(timestamp)),
                RecordTime::Behind(next) => call.offset = next,
                RecordTime::Unknown => return Ok(None),
            }
        }
    }

    /// Looks up one offset of every partition of a topic, at their leaders.
    ///
    /// # Errors
    /// The topic does not exist, or a leader cannot be reached.
    pub async fn list_offsets(
        &self,
        topic: &str,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, Result<Option<i64>, ClientError>>, ClientError> {
        self.limited(self.list_all_offsets(topic, spec)).await
    }

    async fn list_all_offsets(
        &self,
        topic: &str,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, Result<Option<i64>, ClientError>>, ClientError> {
        let deadline_ns = self.call_deadline_ns();
        let count = self.topic_partitions(topic).await?;
        let (mut offsets, mut left) = (BTreeMap::new(), (0..count).collect::<Vec<i32>>());
        while !left.is_empty() {
            let mut missed = None;
            for (partition, offset) in self.list_offsets_once(topic, spec, &left).await {
                if let Err(error) = &offset {
                    missed = Some(error.clone());
                }
                offsets.insert(partition, offset);
            }
            let Some(error) = missed else { break };
            left.retain(|partition| offsets[partition].is_err());
            let is_lost = matches!(error, ClientError::Connect { .. });
            let topics = vec![topic.to_string()];
            match self.outlive(error, topics, deadline_ns).await {
                Err(error) if is_lost => return Err(error),
                Err(_) => break,
                Ok(()) => {}
            }
        }
        Ok(offsets)
    }

    /// The same of some partitions, each where it is led now.
    async fn list_offsets_once(
        &self,
        topic: &str,
        spec: OffsetSpec,
        partitions: &[i32],
    ) -> Vec<(i32, Result<Option<i64>, ClientError>)> {
        let mut offsets = Vec::new();
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            match self.with_metadata(|metadata| metadata.leader(topic, *partition)) {
                Ok((leader, _)) => by_leader.entry(leader).or_default().push(*partition),
                Err(error) => offsets.push((*partition, Err(error))),
            }
        }
        for (leader, partitions) in by_leader {
            let call = ListOffsets {
                topic: topic.to_string(),
                partitions: partitions.clone(),
                spec,
            };
            match self
                .call_while_leading(leader, (topic, &partitions), &call)
                .await
            {
                Ok(found) => offsets.extend(found.into_iter().map(|it| (it.partition, it.offset))),
                Err(error) => {
                    let failed = partitions.into_iter();
                    offsets.extend(failed.map(|partition| (partition, Err(error.clone()))));
                }
            }
        }
        offsets
    }
}
