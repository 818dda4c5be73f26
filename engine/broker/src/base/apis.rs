//! The Kafka APIs, one row each. `net/wire/schema` has their messages and versions.

use highwater_base::ErrorCode;
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::{ApiKey, EncodeError};

use crate::base::request_order::State;

/// Passes the table to a macro. A row has the API's function in `handlers`, and the fields of [`Api`].
/// Only `handlers` resolves the function, so that lower layers can use the rest.
#[rustfmt::skip]
macro_rules! with_apis {
    ($user:ident) => { $user! {
        AcceptBucketLoss: archive::accept_bucket_loss {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        AddOffsetsToTxn: add_offsets_to_txn::handle {
            reads [Topics, Transactions] changes [Transactions]
            needs [Write TransactionalId, Read Group, Read Topic] response Small
        }
        AddPartitionsToTxn: add_partitions_to_txn::handle {
            reads [Topics, Transactions] changes [Transactions] needs [Write TransactionalId, Write Topic]
            response Small
        }
        AlterClientQuotas: client_quotas::handle_alter {
            reads [Topics] changes [Topics] needs [AlterConfigs Cluster]
        }
        AlterConfigs: alter_configs::handle {
            reads [Topics] changes [Topics]
            needs [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster]
        }
        AlterPartitionReassignments: partition_reassignments::handle_alter {
            reads [Topics] changes [Topics] needs [Alter Cluster]
            denied InHandler alter_partition_reassignments::AlterPartitionReassignmentsResponse
        }
        AlterReplicaLogDirs: alter_replica_log_dirs::handle {
            reads [Topics] changes [] needs [Alter Cluster]
        }
        AlterShareGroupOffsets: share_offsets::handle_alter {
            reads [Topics, Groups] changes [Groups] needs [Read Group, Read Topic]
        }
        AlterUserScramCredentials: scram_credentials::handle_alter {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        ApiVersions: api_versions::handle {
            reads [] changes [] needs [] response Small
        }
        AttachTopic: archive::attach_topic {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        ClaimBucket: archive::claim_bucket {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        ConsumerGroupDescribe: consumer_group_describe::handle {
            reads [Topics, Groups] changes [] needs [Describe Group, Describe Topic]
            response Description
        }
        ConsumerGroupHeartbeat: consumer_group_heartbeat::handle {
            reads [] changes [] needs [Read Group, Describe Topic]
            response Small
        }
        CreateAcls: acls::handle_create {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        CreatePartitions: create_partitions::handle {
            reads [Topics] changes [Topics] needs [Alter Topic]
        }
        CreateTopics: create_topics::handle {
            reads [Topics] changes [Topics] needs [Create Topic]
        }
        DeleteAcls: acls::handle_delete {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        DeleteGroups: delete_groups::handle {
            reads [Topics, Groups] changes [Topics] needs [Delete Group]
        }
        DeleteRecords: delete_records::handle {
            reads [Topics, Records] changes [Records] needs [Delete Topic]
        }
        DeleteShareGroupOffsets: share_offsets::handle_delete {
            reads [Topics, Groups] changes [Groups] needs [Delete Group, Read Topic]
        }
        DeleteTopics: delete_topics::handle {
            reads [Topics] changes [Topics] needs [Delete Topic] or [Delete Cluster]
        }
        DescribeAcls: acls::handle_describe {
            reads [Topics] changes [] needs [Describe Cluster]
            denied AtAdmission describe_acls::DescribeAclsResponse
        }
        DescribeClientQuotas: client_quotas::handle_describe {
            reads [Topics] changes [] needs [DescribeConfigs Cluster]
            denied AtAdmission describe_client_quotas::DescribeClientQuotasResponse
        }
        DescribeCluster: describe_cluster::handle {
            reads [Topics] changes [] needs []
        }
        DescribeConfigs: describe_configs::handle {
            reads [Topics] changes []
            needs [DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster]
        }
        DescribeGroups: describe_groups::handle {
            reads [Topics, Groups] changes [] needs [Describe Group] response Description
        }
        DescribeHealth: describe_health::handle {
            reads [Topics] changes [] needs [Describe Cluster, Describe Topic, Describe Group]
        }
        DescribeLogDirs: describe_log_dirs::handle {
            reads [Topics, Records] changes [] needs [Describe Cluster]
            denied AtAdmission describe_log_dirs::DescribeLogDirsResponse response Listing
        }
        DescribeProducers: describe_producers::handle {
            reads [Topics, Records] changes [] needs [Read Topic] response Description
        }
        DescribeQuorum: describe_quorum::handle {
            reads [Topics] changes [] needs [Describe Cluster]
            denied AtAdmission describe_quorum::DescribeQuorumResponse
        }
        DescribeShareGroupOffsets: share_offsets::handle_describe {
            reads [Topics, Groups] changes [Groups] needs [Describe Group, Describe Topic]
            response Description
        }
        DescribeTopicPartitions: describe_topic_partitions::handle {
            reads [Topics] changes [] needs [Describe Topic]
        }
        DescribeTransactions: describe_transactions::handle {
            reads [Topics, Transactions] changes [] needs [Describe TransactionalId]
            response Description
        }
        DescribeUserScramCredentials: scram_credentials::handle_describe {
            reads [Topics] changes [] needs [Describe Cluster]
            denied AtAdmission describe_user_scram_credentials::DescribeUserScramCredentialsResponse
        }
        ElectLeaders: elect_leaders::handle {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        EndTxn: end_txn::handle {
            reads [Topics, Records, Groups, Transactions] changes [Transactions]
            needs [Write TransactionalId] response Small
        }
        EraseCopies: erase_copies::handle {
            reads [Topics] changes [] needs [Alter Cluster]
        }
        Fetch: fetch::handle {
            reads [Topics, Records] changes [] needs [Read Topic]
        }
        FindCoordinator: find_coordinator::handle {
            reads [Topics] changes [Topics] needs [Describe Group, Describe TransactionalId]
            response Small
        }
        Heartbeat: heartbeat::handle {
            reads [] changes [] needs [Read Group] response Small
        }
        IncrementalAlterConfigs: alter_configs::handle_incremental {
            reads [Topics] changes [Topics]
            needs [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster]
        }
        InitProducerId: init_producer_id::handle {
            reads [Topics, Transactions] changes [Transactions]
            needs [Write TransactionalId, IdempotentWrite Cluster] response Small
        }
        InspectBucket: inspect_bucket::handle {
            reads [Topics] changes [] needs [Describe Cluster]
            denied AtAdmission inspect_bucket::InspectBucketResponse
        }
        InspectRestore: inspect_restore::handle {
            reads [Topics] changes [] needs [Alter Cluster]
            denied AtAdmission inspect_restore::InspectRestoreResponse
        }
        JoinGroup: join_group::handle {
            reads [] changes [] needs [Read Group]
        }
        LeaveGroup: leave_group::handle {
            reads [] changes [Groups] needs [Read Group] response Small
        }
        ListArchivedTopics: list_archived_topics::handle {
            reads [Topics] changes [] needs [Alter Cluster] response Listing
        }
        ListConfigResources: list_config_resources::handle {
            reads [Topics] changes [] needs [DescribeConfigs Cluster]
            denied AtAdmission list_config_resources::ListConfigResourcesResponse
        }
        ListGroups: list_groups::handle {
            reads [Topics, Groups] changes [] needs [Describe Group] or [Describe Cluster]
            response Listing
        }
        ListOffsets: list_offsets::handle {
            reads [Topics, Records] changes [] needs [Describe Topic]
        }
        ListPartitionReassignments: partition_reassignments::handle_list {
            reads [Topics] changes [] needs [Describe Cluster]
            denied AtAdmission list_partition_reassignments::ListPartitionReassignmentsResponse
        }
        ListTransactions: list_transactions::handle {
            reads [Topics, Transactions] changes [] needs [Describe TransactionalId]
            response Listing
        }
        Metadata: metadata::handle {
            reads [Topics] changes [Topics] needs [Describe Topic]
        }
        OffsetCommit: offset_commit::handle {
            reads [Topics] changes [Groups] needs [Read Group, Read Topic] response Small
        }
        OffsetDelete: offset_delete::handle {
            reads [Topics, Groups] changes [Groups] needs [Delete Group, Read Topic]
        }
        OffsetFetch: offset_fetch::handle {
            reads [Topics, Groups] changes [] needs [Describe Group, Describe Topic] response Description
        }
        OffsetForLeaderEpoch: offset_for_leader_epoch::handle {
            reads [Topics, Records] changes [] needs [Describe Topic] or [ClusterAction Cluster]
        }
        PreviewDeletion: preview_deletion::handle {
            reads [Topics, Records] changes [] needs [Describe Topic]
        }
        Produce: produce::handle {
            reads [Topics] changes [Records] needs [Write TransactionalId, Write Topic]
            response Small
        }
        PurgeBucket: archive::purge_bucket {
            reads [Topics] changes [Topics] needs [Alter Cluster]
        }
        SaslAuthenticate: sasl::handle_authenticate {
            reads [] changes [] needs [] response Small
        }
        SaslHandshake: sasl::handle_handshake {
            reads [] changes [] needs [] response Small
        }
        ShareAcknowledge: share_fetch::handle_acknowledge {
            reads [Topics] changes [] needs [Read Group, Read Topic] response Small
        }
        ShareFetch: share_fetch::handle {
            reads [Topics] changes [] needs [Read Group, Read Topic]
        }
        ShareGroupDescribe: share_group_describe::handle {
            reads [Topics, Groups] changes [] needs [Describe Group, Describe Topic]
            response Description
        }
        ShareGroupHeartbeat: share_group_heartbeat::handle {
            reads [] changes [] needs [Read Group, Describe Topic] response Small
        }
        StreamsGroupDescribe: streams_group_describe::handle {
            reads [Topics, Groups] changes [] needs [Describe Group, Describe Topic]
            response Description
        }
        StreamsGroupHeartbeat: streams_group_heartbeat::handle {
            reads [] changes [] needs [Read Group, Describe Topic] response Small
        }
        SyncGroup: sync_group::handle {
            reads [] changes [] needs [Read Group]
        }
        TxnOffsetCommit: txn_offset_commit::handle {
            reads [Topics, Transactions] changes [Groups]
            needs [Write TransactionalId, Read Group, Read Topic] response Small
        }
        UnregisterBroker: unregister_broker::handle {
            reads [Topics] changes [Topics] needs [Alter Cluster]
            denied InHandler unregister_broker::UnregisterBrokerResponse
        }
        UpdateFeatures: update_features::handle {
            reads [Topics] changes [Topics] needs [Alter Cluster]
            denied InHandler update_features::UpdateFeaturesResponse
        }
        WriteTxnMarkers: write_txn_markers::handle {
            reads [Topics, Records] changes [Records] needs [Alter Cluster] or [ClusterAction Cluster]
        }
    } };
}
pub(crate) use with_apis;

/// The rules for the requests of one API.
pub(crate) struct Api {
    /// A request waits while an earlier one of its connection changes any of this.
    pub reads: &'static [State],
    /// The state in which a request's change is visible by the time of its response.
    pub changes: Option<State>,
    /// The rights, as in Kafka. A type of resource that is not listed needs the operation that is listed
    /// for the cluster. Without one, it is out of reach.
    pub needs: &'static [(ResourceType, Operation)],
    /// An operation on the cluster that Kafka accepts in place of `needs`.
    pub or_on_cluster: Option<Operation>,
    /// `None` if the response has no error code for a whole request. The handler then denies each entry.
    pub denial: Option<Denial>,
    /// `None` if the response is made at once, repeats the request, or has a limit of its own.
    pub response: Option<ResponseSize>,
}

/// What the size of a response depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseSize {
    /// The request. A party without room for responses is still served.
    Small,
    /// The state of the objects that the request names, which other cores may have.
    Description,
    /// All objects of one kind.
    Listing,
}

/// The response to a request that lacks its right on the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Denial {
    pub check: Check,
    pub encode: fn(i16, &mut Vec<u8>) -> Result<(), EncodeError>,
}

/// Where the right on the cluster is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    AtAdmission,
    /// The handler calls `is_change_denied`, because the audit log needs the decoded request.
    InHandler,
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! define_rules {
    ($($key:ident: $_handler:path {
        reads [$($read:ident),*] changes [$($changed:ident)?] needs [$($operation:ident $resource:ident),*]
        $(or [$alternative:ident Cluster])?
        $(denied $check:ident $module:ident::$response:ident)? $(response $size:ident)?
    })*) => {
        impl Api {
            /// The row of an API.
            #[inline]
            pub fn of(key: ApiKey) -> &'static Api {
                match key {
                    $(ApiKey::$key => const { &Api {
                        reads: &[$(State::$read),*],
                        changes: optional!($(State::$changed)?),
                        needs: &[$((ResourceType::$resource, Operation::$operation)),*],
                        or_on_cluster: optional!($(Operation::$alternative)?),
                        response: optional!($(ResponseSize::$size)?),
                        denial: optional!($(Denial {
                            check: Check::$check,
                            encode: |version, bytes| highwater_wire::$module::$response {
                                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                                ..Default::default()
                            }.encode(version, bytes),
                        })?),
                    } },)*
                }
            }
        }
    };
}
with_apis!(define_rules);
