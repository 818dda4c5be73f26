//! The three kinds of group in which the coordinator assigns. They share their membership and records.

use crate::consumer::messages::Rejection;
use highwater_base::ErrorCode;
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
    /// The number of a key is the sum of the kinds of its group and its record. Returns both.
    pub(crate) fn split(number: i16) -> (GroupKind, i16) {
        let kind = [GroupKind::Streams, GroupKind::Share]
            .into_iter()
            .find(|it| number >= *it as i16)
            .unwrap_or_default();
        (kind, number - kind as i16)
    }

    /// The error for a request of this kind to a group of another.
    pub(crate) fn mismatch(self, found: &str) -> Rejection {
        Rejection::new(
            ErrorCode::GroupIdNotFound,
            format!("it is a {found} group, not a {} group", self.name()),
        )
    }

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
