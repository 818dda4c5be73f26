//! The topics in which coordinators keep their state, one row each.

use highwater_security::acl::ResourceType;

use crate::config::NodeConfig;

/// The topic of one coordinator. It is created when the first client looks for that coordinator.
#[derive(Debug)]
pub struct InternalTopic {
    pub name: &'static str,
    /// The type of its keys in FindCoordinator, and in ACLs.
    pub key_type: i8,
    pub resource: ResourceType,
    /// For messages: the command of `highwater` that manages its keys, and what its records are.
    pub command: &'static str,
    pub content: &'static str,
    pub partitions: fn(&NodeConfig) -> u32,
    /// What nodes call the change that creates it.
    pub creation: &'static str,
}

impl PartialEq for InternalTopic {
    fn eq(&self, other: &InternalTopic) -> bool {
        self.key_type == other.key_type
    }
}

impl Eq for InternalTopic {}

pub const ALL: [&InternalTopic; 2] = [OFFSETS, TRANSACTIONS];

pub const OFFSETS: &InternalTopic = &InternalTopic {
    name: highwater_groups::OFFSETS_TOPIC,
    key_type: 0,
    resource: ResourceType::Group,
    command: "group",
    content: "offsets",
    partitions: |node| node.offsets_topic_partitions,
    creation: "CreateOffsetsTopic",
};

pub const TRANSACTIONS: &InternalTopic = &InternalTopic {
    name: highwater_transactions::STATE_TOPIC,
    key_type: 1,
    resource: ResourceType::TransactionalId,
    command: "transaction",
    content: "transactions",
    partitions: |node| node.transaction_state_log_num_partitions,
    creation: "CreateTransactionTopic",
};

/// The row of a topic, if it is internal.
#[must_use]
pub fn named(name: &str) -> Option<&'static InternalTopic> {
    ALL.into_iter().find(|it| it.name == name)
}
