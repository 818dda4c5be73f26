//! The three kinds of group in which the coordinator assigns. They share their membership and records.

/// The protocol of a group that is not classic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupKind {
    /// KIP-848: a partition has one owner.
    #[default]
    Consumer = 0,
    /// KIP-932: members share partitions, and nothing is revoked.
    Share = 10_000,
    /// KIP-1071: members get the tasks of a topology.
    Streams = 10_100,
}

impl GroupKind {
    /// Kafka's group type, which is also the protocol type.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            GroupKind::Consumer => "consumer",
            GroupKind::Share => "share",
            GroupKind::Streams => "streams",
        }
    }
}
