//! Calls about groups from outside, each at the broker that knows the group.

use std::cell::Cell;
use std::collections::BTreeMap;

use highwater_base::ErrorCode;

use super::client::{Client, RETRY_BACKOFF};
use super::coordinators::{Coordinators, Responses};
use super::runtime::Runtime;
use crate::calls::{
    AfterFailure, Attempts, Call, Coordinator, DescribeConsumerGroup, DescribeGroup,
    DescribeShareGroup, DescribeStreamsGroup, DescribedGroup, FindCoordinator,
    FindTransactionCoordinator, GroupList, ListGroups, ListedGroup, OffsetSpec, ResetShareOffsets,
};
use crate::error::{ClientError, Request};
use crate::group::TopicPartition;

impl<R: Runtime> Client<R> {
    /// Runs a call at a group's coordinator; again, where that moves, loads or restarts.
    ///
    /// # Errors
    /// The last failure.
    pub async fn call_coordinator<C: Call>(
        &self,
        group: &str,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        self.call_found(
            &FindCoordinator {
                group: group.to_owned(),
            },
            &Cell::new(None),
            call,
        )
        .await
    }

    /// The same for the coordinator of a transactional id.
    ///
    /// # Errors
    /// As [`Self::call_coordinator`].
    pub async fn call_transaction_coordinator<C: Call>(
        &self,
        id: &str,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        self.call_found(
            &FindTransactionCoordinator { id: id.to_owned() },
            &Cell::new(None),
            call,
        )
        .await
    }

    /// Describes a group of any kind.
    ///
    /// # Errors
    /// As [`Self::call_coordinator`].
    pub async fn describe_group(&self, id: &str) -> Result<DescribedGroup, ClientError> {
        let group = || id.to_owned();
        if let Some(found) = self
            .describe_as(id, &DescribeConsumerGroup { group: group() })
            .await?
        {
            return Ok(found);
        }
        let classic = self
            .call_coordinator(id, &DescribeGroup { group: group() })
            .await?;
        if !classic.is_dead() {
            return Ok(classic);
        }
        if let Some(found) = self
            .describe_as(id, &DescribeShareGroup { group: group() })
            .await?
        {
            return Ok(found);
        }
        Ok(self
            .describe_as(id, &DescribeStreamsGroup { group: group() })
            .await?
            .unwrap_or(classic))
    }

    /// `None` also if the brokers have no such kind of group.
    async fn describe_as<C: Call<Answer = Option<DescribedGroup>>>(
        &self,
        id: &str,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        if self.any_link().await?.version(C::API, i16::MAX).is_err() {
            return Ok(None);
        }
        self.call_coordinator(id, call).await
    }

    /// Creates a share group that starts at this position of each partition, unless the group exists.
    ///
    /// # Errors
    /// As [`Self::call_coordinator`], or a topic does not exist.
    pub async fn create_share_group(
        &self,
        group: &str,
        topics: &[String],
        start: OffsetSpec,
    ) -> Result<(), ClientError> {
        let mut call = ResetShareOffsets {
            group: group.to_owned(),
            offsets: BTreeMap::new(),
        };
        for topic in topics {
            for (number, offset) in self.list_offsets(topic, start).await? {
                call.offsets
                    .extend(offset?.map(|it| (TopicPartition::new(topic, number), it)));
            }
        }
        if !self.describe_group(group).await?.is_dead() {
            return Ok(());
        }
        match self.call_coordinator(group, &call).await {
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => Ok(()),
            result => result,
        }
    }

    /// `known` keeps the coordinator from one successful call to the next.
    pub(super) async fn call_found<C: Call>(
        &self,
        find: &impl Call<Answer = Coordinator>,
        known: &Cell<Option<i32>>,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let deadline_ns = self.call_deadline_ns();
        let mut attempts = Attempts::of(Request::CoordinatorCall);
        self.limited(async {
            loop {
                let error = match self.call_coordinator_once(find, known, call).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                };
                match attempts.failed(call, error) {
                    AfterFailure::Done(answer) => return Ok(answer),
                    AfterFailure::Repeat(_) if !self.now().reached(deadline_ns) => {}
                    AfterFailure::Repeat(error) | AfterFailure::GiveUp(error) => return Err(error),
                }
                R::sleep(RETRY_BACKOFF).await;
            }
        })
        .await
    }

    async fn call_coordinator_once<C: Call>(
        &self,
        find: &impl Call<Answer = Coordinator>,
        known: &Cell<Option<i32>>,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let id = match known.take() {
            Some(id) => id,
            None => self.ask_any(find).await?.id,
        };
        if self.with_metadata(|metadata| metadata.broker(id).is_none()) {
            self.refresh(Some(Vec::new())).await?;
        }
        let link = self.link(id).await?;
        self.call_on(&link, call)
            .await
            .inspect(|_| known.set(Some(id)))
    }

    /// The groups of all coordinators, by name. During a failover it waits for the new coordinators.
    ///
    /// # Errors
    /// A coordinator does not answer or lacks groups: a list without them would be wrong.
    pub async fn list_groups(
        &self,
        states: &[String],
    ) -> Result<BTreeMap<String, ListedGroup>, ClientError> {
        let call = ListGroups {
            states: states.to_vec(),
        };
        let is_final = |it: &Responses<GroupList>| it.loss().is_some() || it.rejection().is_some();
        let responses = Coordinators::GROUPS.ask(self, &call, is_final).await?;
        if let Some(error) = responses.errors().next() {
            return Err(error);
        }

        let groups = responses
            .found
            .into_iter()
            .flat_map(|(_, list)| list.groups);
        Ok(groups.map(|it| (it.group.clone(), it)).collect())
    }
}

impl Responses<GroupList> {
    /// An error if part of `__consumer_offsets` is lost, possibly with whole groups.
    #[must_use]
    pub fn loss(&self) -> Option<ClientError> {
        let is_lost = self.found.iter().any(|(_, list)| !list.is_complete);
        is_lost.then(|| ClientError::Broker {
            subject: "the list of groups".to_string(),
            code: ErrorCode::KafkaStorageError,
            detail: None,
        })
    }

    /// Every reason why there may be more groups.
    pub fn errors(&self) -> impl Iterator<Item = ClientError> {
        let of_gaps = self.gaps.iter().map(|gap| gap.error().clone());
        self.loss().into_iter().chain(of_gaps)
    }
}
