//! Partitions that go to other brokers (KIP-455), and replicas that are to lead them (KIP-460).

use highwater_base::ErrorCode;
use highwater_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use highwater_wire::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopicPartitions,
};
use highwater_wire::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, CHANGE_TIMEOUT_MS, Call};
use crate::error::ClientError;

/// Where a partition is to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    /// The preferred leader first. `None` ends a move: the partition stays where it was.
    pub brokers: Option<Vec<i32>>,
}

/// Moves partitions. The answer says that it is decided, for each in the same order;
/// [`ListReassignments`] says when it is over.
#[derive(Clone, Debug, Default)]
pub struct ReassignPartitions {
    pub partitions: Vec<Reassignment>,
}

/// The same without pinning the partitions, so that Highwater's balancer may move them again.
#[derive(Clone, Debug, Default)]
pub struct RebalancePartitions {
    pub moves: ReassignPartitions,
    /// Also removes the pins that they have.
    pub unpins: bool,
}

/// Values of Highwater's tagged field `pinning`.
const PIN: i8 = 0;
const KEEP: i8 = 1;
const UNPIN: i8 = 2;

impl Call for RebalancePartitions {
    const API: ApiKey = ApiKey::AlterPartitionReassignments;
    type Answer = Vec<Result<(), ClientError>>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.moves
            .encode_with(if self.unpins { UNPIN } else { KEEP }, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        self.moves.decode(version, body)
    }
}

impl ReassignPartitions {
    fn encode_with(&self, pinning: i8, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let wanted = self.partitions.iter().map(|wanted| {
            [ReassignablePartition {
                partition_index: wanted.partition,
                replicas: wanted.brokers.as_deref().map(Array::from),
            }]
        });
        let wanted: Vec<[ReassignablePartition<'_>; 1]> = wanted.collect();
        let topics = self.partitions.iter().zip(&wanted);
        let topics = topics.map(|(of, partitions)| ReassignableTopic {
            name: &of.topic,
            partitions: Array::from(&partitions[..]),
        });
        let topics: Vec<ReassignableTopic<'_>> = topics.collect();
        AlterPartitionReassignmentsRequest {
            pinning,
            timeout_ms: CHANGE_TIMEOUT_MS,
            allow_replication_factor_change: true,
            topics: Array::from(&topics),
        }
        .encode(version, out)
    }
}

impl Call for ReassignPartitions {
    const API: ApiKey = ApiKey::AlterPartitionReassignments;
    type Answer = Vec<Result<(), ClientError>>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode_with(PIN, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = AlterPartitionReassignmentsResponse::parse(version, body)?;
        ClientError::check(
            "the reassignment",
            response.error_code,
            response.error_message,
        )?;
        let results = self.partitions.iter().map(|wanted| {
            let subject = format!("{}-{}", wanted.topic, wanted.partition);
            let topics = response
                .responses
                .iter()
                .filter(|it| it.name == wanted.topic);
            let mut partitions = topics.flat_map(|topic| topic.partitions.iter());
            let found = partitions.find(|it| it.partition_index == wanted.partition);
            let found = found.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
            Ok(ClientError::check(
                &subject,
                found.error_code,
                found.error_message,
            ))
        });
        results.collect()
    }
}

/// A partition on its way to other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    pub topic: String,
    pub partition: i32,
    /// All that have it at the moment.
    pub brokers: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// Asks which partitions are being moved.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListReassignments;

impl Call for ListReassignments {
    const API: ApiKey = ApiKey::ListPartitionReassignments;
    type Answer = Vec<OngoingReassignment>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        ListPartitionReassignmentsRequest {
            timeout_ms: CHANGE_TIMEOUT_MS,
            topics: None,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ListPartitionReassignmentsResponse::parse(version, body)?;
        ClientError::check(
            "the list of reassignments",
            response.error_code,
            response.error_message,
        )?;
        let mut all = Vec::new();
        for topic in response.topics.iter() {
            all.extend(topic.partitions.iter().map(|it| OngoingReassignment {
                topic: topic.name.to_owned(),
                partition: it.partition_index,
                brokers: it.replicas.iter().collect(),
                adding: it.adding_replicas.iter().collect(),
                removing: it.removing_replicas.iter().collect(),
            }));
        }
        Ok(all)
    }
}

/// Lets the preferred replica of every partition lead it, where another one does: how many those are.
#[derive(Clone, Copy, Debug, Default)]
pub struct ElectPreferredLeaders;

impl Call for ElectPreferredLeaders {
    const API: ApiKey = ApiKey::ElectLeaders;
    type Answer = usize;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        ElectLeadersRequest {
            timeout_ms: CHANGE_TIMEOUT_MS,
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<usize, AnswerError> {
        let response = ElectLeadersResponse::parse(version, body)?;
        ClientError::check("the election", response.error_code, None)?;
        let topics = response.replica_election_results.iter();
        let partitions = topics.flat_map(|topic| topic.partition_result.iter());
        Ok(partitions.filter(|it| it.error_code == 0).count())
    }
}

/// Gives those of some partitions of a topic a leader that have none, though committed records may be
/// lost by it. The answer is how many had none.
#[derive(Clone, Debug)]
pub struct ElectUncleanLeaders {
    pub topic: String,
    pub partitions: Vec<i32>,
}

impl Call for ElectUncleanLeaders {
    const API: ApiKey = ApiKey::ElectLeaders;
    type Answer = usize;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        const UNCLEAN: i8 = 1;
        let topics = vec![ElectLeadersTopicPartitions {
            topic: &self.topic,
            partitions: Array::from(&self.partitions),
        }];
        ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(Array::from(&topics)),
            timeout_ms: CHANGE_TIMEOUT_MS,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<usize, AnswerError> {
        let response = ElectLeadersResponse::parse(version, body)?;
        ClientError::check("the election", response.error_code, None)?;
        let topics = response.replica_election_results.iter();
        let results = topics.flat_map(|topic| topic.partition_result.iter());
        let mut begun = 0;
        for result in results.filter(|it| it.error_code != ErrorCode::ElectionNotNeeded.code()) {
            ClientError::check("the election", result.error_code, result.error_message)?;
            begun += 1;
        }
        Ok(begun)
    }
}
