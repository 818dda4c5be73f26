//! Which requests of a connection may overtake each other.
//!
//! Kafka takes the next request of a connection when the one before it has been answered. Here they
//! are all begun as they come and only their answers are put in order, so that a pipelining producer
//! is not held up by the disk. What a client can tell the difference by is a request that reads what
//! an earlier one changes: it waits in its socket until that change is there to be seen, and what
//! comes behind it waits with it. Everything else goes on side by side.
//!
//! | state | changed by | read by |
//! |---|---|---|
//! | topics | CreateTopics, DeleteTopics, CreatePartitions, AlterConfigs, and others (1) | all (2) |
//! | records | Produce with any acks, DeleteRecords | Fetch, ListOffsets, DeleteRecords, and others (3) |
//! | groups | OffsetCommit, OffsetDelete, DeleteGroups, LeaveGroup | OffsetFetch, and others (4) |
//! | transactions | InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn | those, and others (5) |
//!
//! 1. Metadata and FindCoordinator where they create a topic; changes of ACLs, users and quotas.
//! 2. But for ApiVersions, SASL and the requests of group members.
//! 3. OffsetForLeaderEpoch, DescribeLogDirs.
//! 4. ListGroups, DescribeGroups, OffsetDelete, DeleteGroups.
//! 5. TxnOffsetCommit, DescribeTransactions, ListTransactions. EndTxn reads records and groups too.
//!
//! JoinGroup and SyncGroup change groups too, and are answered when other members have come, which may
//! be on the same connection: nothing waits for them. A Fetch that waits for records is no change.

use highwater_wire::ApiKey;

/// A kind of state that requests change and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Topics,
    Records,
    Groups,
    Transactions,
}

/// What a request changes, to be seen at the latest when it has been answered.
#[must_use]
pub fn changed_by(api_key: ApiKey) -> Option<State> {
    match api_key {
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ElectLeaders
        | ApiKey::UnregisterBroker
        | ApiKey::AlterConfigs
        | ApiKey::UpdateFeatures
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::Metadata
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials
        | ApiKey::FindCoordinator => Some(State::Topics),
        ApiKey::WriteTxnMarkers | ApiKey::Produce | ApiKey::DeleteRecords => Some(State::Records),
        ApiKey::TxnOffsetCommit
        | ApiKey::OffsetCommit
        | ApiKey::OffsetDelete
        | ApiKey::DeleteGroups
        | ApiKey::LeaveGroup => Some(State::Groups),
        ApiKey::InitProducerId
        | ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn => Some(State::Transactions),
        ApiKey::Fetch
        | ApiKey::ListOffsets
        | ApiKey::OffsetFetch
        | ApiKey::DescribeProducers
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::JoinGroup
        | ApiKey::Heartbeat
        | ApiKey::SyncGroup
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::ApiVersions
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::DescribeQuorum
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeCluster
        | ApiKey::ListConfigResources
        | ApiKey::ListPartitionReassignments
        | ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::DescribeTopicPartitions => None,
    }
}

/// What must not be changing when a request begins.
#[must_use]
pub fn read_by(api_key: ApiKey) -> &'static [State] {
    match api_key {
        ApiKey::ApiVersions
        | ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::Heartbeat
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::LeaveGroup => &[],
        ApiKey::EndTxn => &[
            State::Topics,
            State::Records,
            State::Groups,
            State::Transactions,
        ],
        ApiKey::InitProducerId
        | ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::TxnOffsetCommit
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions => &[State::Topics, State::Transactions],
        ApiKey::Fetch
        | ApiKey::ListOffsets
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeProducers
        | ApiKey::WriteTxnMarkers
        | ApiKey::DeleteRecords => &[State::Topics, State::Records],
        ApiKey::OffsetFetch
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::OffsetDelete
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::DeleteGroups => &[State::Topics, State::Groups],
        ApiKey::Produce
        | ApiKey::Metadata
        | ApiKey::OffsetCommit
        | ApiKey::FindCoordinator
        | ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::DescribeConfigs
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::CreatePartitions
        | ApiKey::DescribeCluster
        | ApiKey::ListConfigResources
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ElectLeaders
        | ApiKey::DescribeQuorum
        | ApiKey::UnregisterBroker
        | ApiKey::ListPartitionReassignments
        | ApiKey::UpdateFeatures
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials
        | ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::DescribeTopicPartitions => &[State::Topics],
    }
}

/// How many requests of a connection are changing each kind of state, and the one that waits for them.
#[derive(Debug, Default)]
pub struct RequestOrder {
    changing: [u32; 4],
    waiting_for: Option<&'static [State]>,
}

impl RequestOrder {
    /// Whether a request that reads `states` may begin. If not, [`RequestOrder::ended`] says when.
    pub fn may_begin(&mut self, states: &'static [State]) -> bool {
        let may = self.is_settled(states);
        self.waiting_for = (!may).then_some(states);
        may
    }

    /// A change is under way.
    pub fn began(&mut self, state: State) {
        self.changing[state as usize] += 1;
    }

    /// It can be seen now. True when the request that waits may begin.
    pub fn ended(&mut self, state: State) -> bool {
        let changing = &mut self.changing[state as usize];
        assert!(*changing > 0, "a change that ends has begun");
        *changing -= 1;
        let may_begin = self
            .waiting_for
            .is_some_and(|states| self.is_settled(states));
        if may_begin {
            self.waiting_for = None;
        }
        may_begin
    }

    fn is_settled(&self, states: &[State]) -> bool {
        states
            .iter()
            .all(|state| self.changing[*state as usize] == 0)
    }
}

#[cfg(test)]
mod tests;
