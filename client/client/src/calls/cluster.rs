//! The brokers of a cluster and its controller; brokers that have left.

use highwater_wire::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use highwater_wire::describe_quorum::{
    DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumResponse, DescribeQuorumTopic,
};
use highwater_wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call, owned};
use crate::error::ClientError;

/// Requests the brokers of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeCluster;

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedBroker {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    /// Registered, but not serving.
    pub fenced: bool,
    /// Since when the broker that answers cannot reach it, in milliseconds since 1970. Only Highwater
    /// tells.
    pub gone_since_ms: Option<i64>,
}

/// The cluster and its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    pub cluster_id: String,
    /// The broker that takes changes.
    pub controller_id: Option<i32>,
    /// Ascending by id.
    pub brokers: Vec<DescribedBroker>,
    /// The ids of the brokers that lack the listener of this connection. Only Highwater reports them.
    pub unlisted: Vec<i32>,
}

impl Call for DescribeCluster {
    const API: ApiKey = ApiKey::DescribeCluster;
    type Answer = ClusterDescription;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeClusterRequest {
            endpoint_type: 1,
            include_fenced_brokers: true,
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<ClusterDescription, AnswerError> {
        let response = DescribeClusterResponse::parse(version, body)?;
        ClientError::check("cluster", response.error_code, response.error_message)?;
        let brokers = response.brokers.iter().map(|broker| DescribedBroker {
            id: broker.broker_id,
            host: broker.host.to_string(),
            port: broker.port,
            rack: owned(broker.rack),
            fenced: broker.is_fenced,
            gone_since_ms: Some(broker.gone_since_ms).filter(|since_ms| *since_ms >= 0),
        });
        let mut brokers: Vec<DescribedBroker> = brokers.collect();
        brokers.sort_by_key(|broker| broker.id);
        Ok(ClusterDescription {
            cluster_id: response.cluster_id.to_string(),
            controller_id: Some(response.controller_id).filter(|id| *id >= 0),
            brokers,
            unlisted: response.unlisted_brokers.iter().collect(),
        })
    }
}

/// Requests the nodes that keep the cluster's metadata: each one's id, and the host and port at which other
/// nodes reach it (KIP-853).
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeVoters;

impl Call for DescribeVoters {
    const API: ApiKey = ApiKey::DescribeQuorum;
    type Answer = Vec<(i32, String, u16)>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let partitions = vec![DescribeQuorumPartition { partition_index: 0 }];
        let topics = vec![DescribeQuorumTopic {
            topic_name: "__cluster_metadata",
            partitions: Array::from(&partitions),
        }];
        DescribeQuorumRequest {
            topics: Array::from(&topics),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeQuorumResponse::parse(version, body)?;
        ClientError::check("the voters", response.error_code, response.error_message)?;
        let voters = response.nodes.iter().filter_map(|node| {
            let listener = node.listeners.iter().next()?;
            Some((node.node_id, listener.host.to_owned(), listener.port))
        });
        Ok(voters.collect())
    }
}

/// Requests how much of the metadata log each voter has.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeVoterProgress;

/// The metadata log as the controller sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterProgress {
    /// The end of its committed records.
    pub committed: i64,
    /// Each voter's id and the end of its log, or -1 if that is unknown.
    pub ends: Vec<(i32, i64)>,
}

impl Call for DescribeVoterProgress {
    const API: ApiKey = ApiKey::DescribeQuorum;
    type Answer = VoterProgress;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeVoters.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeQuorumResponse::parse(version, body)?;
        ClientError::check("the voters", response.error_code, response.error_message)?;

        let mut progress = VoterProgress::default();
        for log in response.topics.iter().flat_map(|it| it.partitions.iter()) {
            ClientError::check("the voters", log.error_code, log.error_message)?;
            progress.committed = log.high_watermark;
            let voters = log.current_voters.iter();
            progress.ends = voters
                .map(|it| (it.replica_id, it.log_end_offset))
                .collect();
        }
        Ok(progress)
    }
}

/// Requests the elections of the last day that the current controller ended without all voters although
/// they depended on a replica that had stopped uncleanly. Only Highwater reports them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListElectionsInDoubt;

/// An election whose winner may lack acknowledged records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionInDoubt {
    /// `__cluster_metadata` for the election of the controller.
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: i32,
    /// In milliseconds since 1970.
    pub at_ms: i64,
    /// The voters that did not take part.
    pub absent: Vec<i32>,
}

impl Call for ListElectionsInDoubt {
    const API: ApiKey = ApiKey::DescribeQuorum;
    /// Newest first.
    type Answer = Vec<ElectionInDoubt>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeVoters.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeQuorumResponse::parse(version, body)?;
        ClientError::check("the elections", response.error_code, response.error_message)?;
        let elections = response
            .elections_in_doubt
            .iter()
            .map(|it| ElectionInDoubt {
                topic: it.elected_topic.to_owned(),
                partition: it.elected_partition,
                leader_epoch: it.elected_epoch,
                at_ms: it.elected_at_ms,
                absent: it.absent_voters.iter().collect(),
            });
        Ok(elections.collect())
    }
}

/// Requests the state of Highwater's balancer.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeBalancer {
    /// Also a page of partitions, from this topic id and index on.
    pub page: Option<([u8; 16], i32)>,
}

impl Call for DescribeBalancer {
    const API: ApiKey = ApiKey::DescribeQuorum;
    /// JSON; empty if the broker has no balancer.
    type Answer = Vec<u8>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let query = self
            .page
            .map(|(topic, index)| format!("[{topic:?},{index}]"));
        DescribeQuorumRequest {
            balancer_query: query.as_deref().unwrap_or("null"),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<u8>, AnswerError> {
        let response = DescribeQuorumResponse::parse(version, body)?;
        ClientError::check("the balancer", response.error_code, response.error_message)?;
        Ok(response.balancer_report.to_vec())
    }
}

/// Takes a broker that has left for good off the list.
#[derive(Clone, Copy, Debug)]
pub struct UnregisterBroker {
    pub broker: i32,
}

impl Call for UnregisterBroker {
    const API: ApiKey = ApiKey::UnregisterBroker;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        UnregisterBrokerRequest {
            broker_id: self.broker,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = UnregisterBrokerResponse::parse(version, body)?;
        let subject = format!("broker {}", self.broker);
        ClientError::check(&subject, response.error_code, response.error_message)?;
        Ok(())
    }
}
