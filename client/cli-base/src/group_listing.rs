//! The groups of a cluster, also while some of its nodes are down.
//!
//! Each group is coordinated by the leader of a partition of `__consumer_offsets`. The list is therefore
//! complete once all of those leaders have responded, whatever the other nodes do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::calls::{DescribeCluster, FetchMetadata, ListGroups, ListedGroup, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode, ErrorKind};

use crate::CommandError;
use crate::output::counted;

/// How long to wait for the election of other coordinators.
const ELECTION_MS: u64 = 5_000;
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[derive(Debug, Default)]
pub struct Listing {
    pub groups: BTreeMap<String, ListedGroup>,
    /// Part of `__consumer_offsets` is lost, possibly with whole groups.
    pub is_damaged: bool,
    /// Why groups may be missing until a node returns, in a sentence each.
    pub gaps: Vec<String>,
}

/// The brokers that may have groups.
#[derive(Debug, PartialEq, Eq)]
struct Coordinators {
    brokers: BTreeSet<i32>,
    /// The leader of each partition of the offsets topic; empty if the user may not describe it.
    leaders: Vec<Option<i32>>,
    /// The topic does not exist, so no broker has a group.
    is_topic_absent: bool,
}

impl Coordinators {
    async fn fetch(client: &Client) -> Result<Coordinators, ClientError> {
        let topics = Some(vec![OFFSETS_TOPIC.to_owned()]);
        let metadata = client.call(Target::Any, &FetchMetadata { topics }).await?;
        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let leaders = Vec::from_iter(partitions.map(|it| it.leader));
        let elected = leaders.iter().copied().collect::<Option<BTreeSet<i32>>>();
        let all = || metadata.brokers.iter().map(|it| it.id).collect();
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        Ok(Coordinators {
            brokers: elected.filter(|it| !it.is_empty()).unwrap_or_else(all),
            leaders,
            is_topic_absent: metadata.topics.iter().any(|it| it.error_code == unknown),
        })
    }

    /// Whether the list lacks groups if this broker does not respond.
    fn needs(&self, broker: i32) -> bool {
        self.leaders.contains(&Some(broker)) || (self.leaders.is_empty() && !self.is_topic_absent)
    }
}

impl Listing {
    /// The groups in these states, or in any. During a failover it waits for the new coordinators.
    pub async fn fetch(client: &Client, states: &[String]) -> Result<Listing, ClientError> {
        let mut listing = Listing::fetch_once(client, states).await?;
        let deadline_ns = client.now().plus_ms(ELECTION_MS);
        while !listing.gaps.is_empty() && !listing.is_damaged && !client.now().reached(deadline_ns)
        {
            tokio::time::sleep(RETRY_AFTER).await;
            listing = Listing::fetch_once(client, states).await?;
        }
        Ok(listing)
    }

    /// The same without waiting.
    pub async fn fetch_once(client: &Client, states: &[String]) -> Result<Listing, ClientError> {
        client.refresh(Some(Vec::new())).await?;
        // A healthy cluster needs no look at the topic, which the audit log would record as denied for
        // most users.
        if let Ok(cluster) = client.call(Target::Any, &DescribeCluster).await
            && cluster.brokers.iter().all(|it| !it.fenced)
        {
            let all = cluster.brokers.iter().map(|it| it.id).collect();
            let listing = Listing::ask(client, states, &all, |_| true).await;
            if listing.gaps.is_empty() {
                return Ok(listing);
            }
        }
        let coordinators = Coordinators::fetch(client).await?;
        let needs = |broker| coordinators.needs(broker);
        let mut listing = Listing::ask(client, states, &coordinators.brokers, needs).await;
        let leaderless = coordinators
            .leaders
            .iter()
            .filter(|it| it.is_none())
            .count();
        if leaderless > 0 {
            listing.gaps.push(format!(
                "groups may be missing: {OFFSETS_TOPIC} has {} without a leader; see `highwater cluster \
                 status`",
                counted(leaderless as u64, "partition")
            ));
        } else if listing.gaps.is_empty() && Coordinators::fetch(client).await? != coordinators {
            listing
                .gaps
                .push("groups may be missing: their coordinators are changing".to_owned());
        }
        Ok(listing)
    }

    async fn ask(
        client: &Client,
        states: &[String],
        brokers: &BTreeSet<i32>,
        needs: impl Fn(i32) -> bool,
    ) -> Listing {
        let call = ListGroups {
            states: states.to_vec(),
        };
        let mut listing = Listing::default();
        for &broker in brokers {
            match client.call(Target::Broker(broker), &call).await {
                Ok(found) => {
                    listing.is_damaged |= !found.is_complete;
                    listing
                        .groups
                        .extend(found.groups.into_iter().map(|it| (it.group.clone(), it)));
                }
                Err(error) if error.kind() == ErrorKind::Retriable && !needs(broker) => {}
                Err(error) => listing
                    .gaps
                    .push(format!("the groups of node {broker} are missing: {error}")),
            }
        }
        listing
    }

    /// The error of a command that needs all groups.
    pub fn failure(&self) -> Option<CommandError> {
        (!self.gaps.is_empty()).then(|| CommandError::Failed(self.gaps.join("; ")))
    }
}
