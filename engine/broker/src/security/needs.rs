//! The operation that each API needs on each type of resource, as in Kafka.

use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::ApiKey;

/// A type that is not listed needs the operation on the cluster. Without that, it is out of reach.
pub(super) fn needs_of(api: ApiKey) -> &'static [(ResourceType, Operation)] {
    use Operation::{
        Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
        Write,
    };
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    match api {
        ApiKey::Produce | ApiKey::AddPartitionsToTxn => &[(TransactionalId, Write), (Topic, Write)],
        ApiKey::Fetch | ApiKey::DescribeProducers => &[(Topic, Read)],
        ApiKey::Metadata
        | ApiKey::DescribeTopicPartitions
        | ApiKey::ListOffsets
        | ApiKey::OffsetForLeaderEpoch => &[(Topic, Describe)],
        ApiKey::CreateTopics => &[(Topic, Create)],
        ApiKey::DeleteTopics | ApiKey::DeleteRecords => &[(Topic, Delete)],
        ApiKey::CreatePartitions => &[(Topic, Alter)],
        ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat | ApiKey::LeaveGroup => {
            &[(Group, Read)]
        }
        ApiKey::ConsumerGroupHeartbeat => &[(Group, Read), (Topic, Describe)],
        ApiKey::OffsetCommit => &[(Group, Read), (Topic, Read)],
        ApiKey::OffsetFetch | ApiKey::ConsumerGroupDescribe => {
            &[(Group, Describe), (Topic, Describe)]
        }
        ApiKey::OffsetDelete => &[(Group, Delete), (Topic, Read)],
        ApiKey::DeleteGroups => &[(Group, Delete)],
        ApiKey::DescribeGroups | ApiKey::ListGroups => &[(Group, Describe)],
        ApiKey::FindCoordinator => &[(Group, Describe), (TransactionalId, Describe)],
        ApiKey::InitProducerId => &[(TransactionalId, Write), (Cluster, IdempotentWrite)],
        ApiKey::EndTxn => &[(TransactionalId, Write)],
        ApiKey::AddOffsetsToTxn | ApiKey::TxnOffsetCommit => {
            &[(TransactionalId, Write), (Group, Read), (Topic, Read)]
        }
        ApiKey::DescribeTransactions | ApiKey::ListTransactions => &[(TransactionalId, Describe)],
        ApiKey::DescribeConfigs => &[
            (Topic, DescribeConfigs),
            (Group, DescribeConfigs),
            (Cluster, DescribeConfigs),
        ],
        ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => &[
            (Topic, AlterConfigs),
            (Group, AlterConfigs),
            (Cluster, AlterConfigs),
        ],
        ApiKey::DescribeClientQuotas | ApiKey::ListConfigResources => &[(Cluster, DescribeConfigs)],
        ApiKey::AlterClientQuotas => &[(Cluster, AlterConfigs)],
        ApiKey::DescribeLogDirs
        | ApiKey::DescribeQuorum
        | ApiKey::ListPartitionReassignments
        | ApiKey::DescribeAcls
        | ApiKey::DescribeUserScramCredentials => &[(Cluster, Describe)],
        ApiKey::ElectLeaders
        | ApiKey::UnregisterBroker
        | ApiKey::UpdateFeatures
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::AlterPartitionReassignments
        | ApiKey::WriteTxnMarkers
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterUserScramCredentials => &[(Cluster, Alter)],
        ApiKey::ApiVersions
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::DescribeCluster => &[],
    }
}

/// An operation on the cluster that Kafka accepts in place of those of [`needs_of`].
pub(super) fn alternative_on_cluster(api: ApiKey) -> Option<Operation> {
    let alternatives = [
        (ApiKey::DeleteTopics, Operation::Delete),
        (ApiKey::ListGroups, Operation::Describe),
        (ApiKey::OffsetForLeaderEpoch, Operation::ClusterAction),
        (ApiKey::WriteTxnMarkers, Operation::ClusterAction),
    ];
    alternatives.iter().find(|it| it.0 == api).map(|it| it.1)
}
