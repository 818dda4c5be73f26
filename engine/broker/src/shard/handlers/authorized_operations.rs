//! The authorized operations of KIP-430: one bit for each operation.

use highwater_security::acl::{Operation, ResourceType};

use crate::core::access::Access;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// Stands where a request does not want to know.
pub(super) const NOT_REQUESTED: i32 = i32::MIN;

/// What there is to do with a topic.
pub(super) const TOPIC: i32 =
    READ | WRITE | CREATE | DELETE | ALTER | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;

/// What there is to do with the cluster.
pub(super) const CLUSTER: i32 = CREATE
    | ALTER
    | DESCRIBE
    | CLUSTER_ACTION
    | DESCRIBE_CONFIGS
    | ALTER_CONFIGS
    | IDEMPOTENT_WRITE;

/// What there is to do with a group.
pub(super) const GROUP: i32 = READ | DELETE | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;

/// The operations that the client may do on a resource, if it has asked for them.
pub(super) fn if_requested(
    is_requested: bool,
    access: Access<'_>,
    kind: ResourceType,
    name: &str,
) -> i32 {
    let possible = match kind {
        _ if !is_requested => return NOT_REQUESTED,
        ResourceType::Topic => TOPIC,
        ResourceType::Group => GROUP,
        ResourceType::Cluster if access.allows(Operation::Describe, kind, name) => CLUSTER,
        ResourceType::Cluster
        | ResourceType::TransactionalId
        | ResourceType::DelegationToken
        | ResourceType::User => 0,
    };
    let bits = Operation::ALL
        .iter()
        .map(|it| (*it, possible & 1 << *it as i32));
    bits.filter(|it| it.1 != 0 && access.allows(it.0, kind, name))
        .map(|it| it.1)
        .sum()
}

#[cfg(test)]
mod tests {
    use highwater_groups::OFFSETS_TOPIC;
    use highwater_wire::ApiKey;
    use highwater_wire::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    use highwater_wire::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    use highwater_wire::describe_topic_partitions::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    };
    use highwater_wire::metadata::{MetadataRequest, MetadataResponse};

    use super::*;
    use crate::testing::TestNode;

    // As Kafka 4.2 answers them without an authorizer.
    const OF_TOPIC: i32 = 3576;
    const OF_CLUSTER: i32 = 8096;
    const OF_GROUP: i32 = 3400;

    fn ask(node: &mut TestNode, api: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
        let client = node.connect(0);
        node.request(0, client, api, version, body);
        node.settle();
        node.answers(0, client, api, version).remove(0)
    }

    #[test]
    fn whoever_asks_for_operations_is_told_all_of_them() {
        let mut node = TestNode::new(2, &[("orders", 1)]);
        for is_asked in [true, false] {
            let or_none = |operations| if is_asked { operations } else { i32::MIN };
            let mut body = Vec::new();
            let request = MetadataRequest {
                include_cluster_authorized_operations: is_asked,
                include_topic_authorized_operations: is_asked,
                ..Default::default()
            };
            request.encode(8, &mut body).expect("encodes");
            let answer = ask(&mut node, ApiKey::Metadata, 8, &body);
            let answer = MetadataResponse::parse(8, &answer).expect("readable");
            assert_eq!(answer.cluster_authorized_operations, or_none(OF_CLUSTER));
            let topic = answer.topics.iter().next().expect("a topic");
            assert_eq!(topic.topic_authorized_operations, or_none(OF_TOPIC));

            body.clear();
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: is_asked,
                ..Default::default()
            };
            request.encode(1, &mut body).expect("encodes");
            let answer = ask(&mut node, ApiKey::DescribeCluster, 1, &body);
            let answer = DescribeClusterResponse::parse(1, &answer).expect("readable");
            assert_eq!(answer.cluster_authorized_operations, or_none(OF_CLUSTER));
        }
        let mut body = Vec::new();
        let request = DescribeTopicPartitionsRequest::default();
        request.encode(0, &mut body).expect("encodes");
        let answer = ask(&mut node, ApiKey::DescribeTopicPartitions, 0, &body);
        let answer = DescribeTopicPartitionsResponse::parse(0, &answer).expect("readable");
        let topic = answer.topics.iter().next().expect("a topic");
        assert_eq!(topic.topic_authorized_operations, OF_TOPIC);
    }

    #[test]
    fn the_operations_of_a_group_are_told_where_there_is_a_group() {
        let mut node = TestNode::new(1, &[(OFFSETS_TOPIC, 1)]);
        // Before version 6 a group that is not there is a dead one and no error.
        for (version, is_asked, told) in [
            (5, true, OF_GROUP),
            (5, false, NOT_REQUESTED),
            (6, true, NOT_REQUESTED),
        ] {
            let groups = ["readers"];
            let request = DescribeGroupsRequest {
                groups: (&groups).into(),
                include_authorized_operations: is_asked,
            };
            let mut body = Vec::new();
            request.encode(version, &mut body).expect("encodes");
            let answer = ask(&mut node, ApiKey::DescribeGroups, version, &body);
            let answer = DescribeGroupsResponse::parse(version, &answer).expect("readable");
            let group = answer.groups.iter().next().expect("a row");
            assert_eq!(group.authorized_operations, told, "version {version}");
        }
    }
}
