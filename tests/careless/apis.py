"""What each API can make a node hold. A new API fails the test until it is listed here.

Any API holds its request and its unread response, so `unread_responses_of_every_api` sends all.
"""

from pathlib import Path

from kit import kafka
from kit.connection import Connection
from kit.highwater import Dev
from kit.messages import SCHEMAS

from . import creating, parking, stalling, stock
from .scenario import Behaviour

# These lend records, wait, or leave state behind. Each has the scenarios that overdo it.
HOLDING: dict[str, list[Behaviour]] = {
    "AddOffsetsToTxn": [creating.groups_by_transactional_commits],
    "AddPartitionsToTxn": [creating.open_transactional_ids, creating.wide_transactions],
    "AlterShareGroupOffsets": [creating.groups_of_every_protocol],
    "ConsumerGroupHeartbeat": [creating.groups_of_every_protocol, creating.members],
    "EndTxn": [creating.aborted_transactions, creating.aborts_of_rejected_transactions],
    "Fetch": [
        stalling.frozen_consumers, stalling.paused_replays, parking.responses_behind_fetches,
        parking.tiered_records_behind_fetches, parking.fetches_that_never_have_enough,
        parking.many_wide_fetches, creating.fetch_sessions, creating.wide_fetch_sessions,
        stock.stopped_librdkafka, stock.stopped_java,
    ],
    "InitProducerId": [creating.idle_transactional_ids],
    "JoinGroup": [parking.responses_behind_rebalances, creating.groups_of_every_protocol],
    "ListOffsets": [stalling.unread_lookups_in_the_bucket],
    "OffsetCommit": [creating.groups_by_commits, creating.offsets_with_metadata],
    "Produce": [
        stalling.unfinished_requests, creating.producers, creating.producers_in_open_transactions,
    ],
    "ShareFetch": [
        stalling.frozen_workers, stalling.frozen_workers_of_a_tiered_queue,
        parking.responses_behind_share_fetches, creating.share_sessions,
        creating.unacknowledged_records, stock.stopped_librdkafka, stock.stopped_java,
    ],
    "ShareGroupHeartbeat": [creating.groups_of_every_protocol, creating.members],
    "StreamsGroupHeartbeat": [creating.groups_of_every_protocol],
    "SyncGroup": [parking.responses_behind_rebalances, creating.assignments],
    "TxnOffsetCommit": [
        creating.groups_by_transactional_commits, creating.offsets_in_open_transactions,
        creating.commits_for_many_groups, creating.abandoned_commits,
    ],
}

# These only read. `unread_large_responses` has some whose responses far exceed their requests.
READING = """
    ApiVersions ConsumerGroupDescribe DescribeAcls DescribeClientQuotas DescribeCluster
    DescribeConfigs DescribeGroups DescribeHealth DescribeLogDirs DescribeProducers DescribeQuorum
    DescribeShareGroupOffsets DescribeTopicPartitions DescribeTransactions
    DescribeUserScramCredentials FindCoordinator InspectBucket InspectRestore ListArchivedTopics
    ListConfigResources ListGroups ListPartitionReassignments ListTransactions Metadata OffsetFetch
    OffsetForLeaderEpoch PreviewDeletion ShareGroupDescribe StreamsGroupDescribe
""".split()

# These renew or release what another API has created.
RELEASING = """
    DeleteAcls DeleteGroups DeleteRecords DeleteShareGroupOffsets DeleteTopics Heartbeat LeaveGroup
    OffsetDelete ShareAcknowledge WriteTxnMarkers
""".split()

# These need the right to create or alter. What they add is the cluster's metadata, not a party's.
ADMINISTRATIVE = """
    AcceptBucketLoss AlterClientQuotas AlterConfigs AlterPartitionReassignments AlterReplicaLogDirs
    AlterUserScramCredentials AttachTopic ClaimBucket CreateAcls CreatePartitions CreateTopics
    ElectLeaders EraseCopies IncrementalAlterConfigs PurgeBucket UnregisterBroker UpdateFeatures
""".split()

# These come before there is a user. tests/security exhausts the places of pending logins.
LOGGING_IN = ["SaslAuthenticate", "SaslHandshake"]


def check_every_api_is_listed(binary: Path) -> None:
    """The schemas add the private APIs, which a node does not announce to every client."""
    with Dev(binary) as node, Connection.to(node.address) as connection:
        unknown = set(kafka.api_versions(connection)) - {it.key for it in SCHEMAS.values()}
    assert not unknown, f"the node offers APIs without a schema: {unknown}"

    listed = [*HOLDING, *READING, *RELEASING, *ADMINISTRATIVE, *LOGGING_IN]
    wrong = {name for name in (*SCHEMAS, *listed) if listed.count(name) != (name in SCHEMAS)}
    assert not wrong, f"{__file__} has to list each API once; correct {sorted(wrong)}"
