//! Sends a request to all coordinators of groups or of transactions, also while some nodes are down.
//!
//! A coordinator is the leader of a partition of an internal topic. The responses are therefore complete
//! once all of those leaders have responded, whatever the other nodes do.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::calls::{Call, DescribeCluster, FetchMetadata, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode, ErrorKind};

use crate::CommandError;
use crate::output::counted;

/// How long to wait for the election of other coordinators.
const ELECTION_MS: u64 = 5_000;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// One kind of coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Coordinators {
    /// The topic whose leaders they are.
    pub topic: &'static str,
    /// What they coordinate, in the plural.
    pub subjects: &'static str,
}

/// What the coordinators have responded.
#[derive(Debug)]
pub struct Responses<T> {
    pub found: Vec<T>,
    /// Why some may be missing until a node returns, in a sentence each.
    pub gaps: Vec<String>,
    /// The first error code that a broker returned. It is among the gaps too.
    pub rejection: Option<ClientError>,
    /// A node is down and the user may not describe the topic, so there can be gaps that nobody reports.
    pub is_unverified: bool,
}

/// The brokers that may be coordinators.
#[derive(Debug, PartialEq, Eq)]
struct Candidates {
    brokers: BTreeSet<i32>,
    /// The leader of each partition of the topic; empty if the user may not describe it.
    leaders: Vec<Option<i32>>,
    /// The topic does not exist, so no broker coordinates anything.
    is_topic_absent: bool,
}

impl Candidates {
    async fn fetch(client: &Client, topic: &str) -> Result<Candidates, ClientError> {
        let topics = Some(vec![topic.to_owned()]);
        let metadata = client.call(Target::Any, &FetchMetadata { topics }).await?;

        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let leaders = Vec::from_iter(partitions.map(|it| it.leader));
        let elected = leaders.iter().copied().collect::<Option<BTreeSet<i32>>>();
        let all = || metadata.brokers.iter().map(|it| it.id).collect();
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        Ok(Candidates {
            brokers: elected.filter(|it| !it.is_empty()).unwrap_or_else(all),
            leaders,
            is_topic_absent: metadata.topics.iter().any(|it| it.error_code == unknown),
        })
    }

    /// Whether something is missing if this broker does not respond.
    fn needs(&self, broker: i32) -> bool {
        self.leaders.contains(&Some(broker)) || self.are_leaders_hidden()
    }

    fn are_leaders_hidden(&self) -> bool {
        self.leaders.is_empty() && !self.is_topic_absent
    }
}

impl Coordinators {
    /// During a failover it waits for the new coordinators, unless `is_final` says that this cannot help.
    pub async fn ask<C: Call>(
        self,
        client: &Client,
        call: &C,
        is_final: impl Fn(&Responses<C::Answer>) -> bool,
    ) -> Result<Responses<C::Answer>, ClientError> {
        let mut responses = self.ask_once(client, call).await?;

        // The wait begins only now, because a silent node can make the first round take as long.
        let deadline_ns = client.now().plus_ms(ELECTION_MS);
        while !responses.gaps.is_empty()
            && !is_final(&responses)
            && !client.now().reached(deadline_ns)
        {
            tokio::time::sleep(RETRY_AFTER).await;
            responses = self.ask_once(client, call).await?;
        }
        Ok(responses)
    }

    /// The same without waiting.
    pub async fn ask_once<C: Call>(
        self,
        client: &Client,
        call: &C,
    ) -> Result<Responses<C::Answer>, ClientError> {
        let Coordinators { topic, subjects } = self;
        client.refresh(Some(Vec::new())).await?;

        // A healthy cluster needs no look at the topic, which the audit log would record as denied for
        // most users.
        if let Ok(cluster) = client.call(Target::Any, &DescribeCluster).await
            && cluster.brokers.iter().all(|it| !it.fenced)
        {
            let all = cluster.brokers.iter().map(|it| it.id).collect();
            let responses = self.ask_brokers(client, call, &all, |_| true).await;
            if responses.gaps.is_empty() {
                return Ok(responses);
            }
        }

        let candidates = Candidates::fetch(client, topic).await?;
        let needs = |broker| candidates.needs(broker);
        let mut responses = self
            .ask_brokers(client, call, &candidates.brokers, needs)
            .await;
        responses.is_unverified = candidates.are_leaders_hidden();

        let leaderless = candidates.leaders.iter().filter(|it| it.is_none()).count();
        if leaderless > 0 {
            let partitions = counted(leaderless as u64, "partition");
            responses.gaps.push(format!(
                "{subjects} may be missing: {topic} has {partitions} without a leader; see `highwater \
                 cluster status`"
            ));
        } else if responses.gaps.is_empty() && Candidates::fetch(client, topic).await? != candidates
        {
            let gap = format!("{subjects} may be missing: their coordinators are changing");
            responses.gaps.push(gap);
        }
        Ok(responses)
    }

    /// Asks them all at once, because each silent one takes the whole connect timeout.
    async fn ask_brokers<C: Call>(
        self,
        client: &Client,
        call: &C,
        brokers: &BTreeSet<i32>,
        needs: impl Fn(i32) -> bool,
    ) -> Responses<C::Answer> {
        let requests = brokers
            .iter()
            .map(|it| client.call(Target::Broker(*it), call));
        let outcomes = join_all(requests).await;

        let mut responses = Responses {
            found: Vec::new(),
            gaps: Vec::new(),
            rejection: None,
            is_unverified: false,
        };
        for (&broker, outcome) in brokers.iter().zip(outcomes) {
            match outcome {
                Ok(response) => responses.found.push(response),
                Err(error) if error.kind() == ErrorKind::Retriable && !needs(broker) => {}
                Err(error) => {
                    let subjects = self.subjects;
                    let gap = format!("the {subjects} of node {broker} are missing: {error}");
                    responses.gaps.push(gap);
                    if error.code().is_some() {
                        responses.rejection.get_or_insert(error);
                    }
                }
            }
        }
        responses
    }
}

/// The error of a command that needs every coordinator's response.
pub fn failure(gaps: &[String]) -> Option<CommandError> {
    (!gaps.is_empty()).then(|| CommandError::Failed(gaps.join("; ")))
}
