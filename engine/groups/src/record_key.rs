//! The record keys of `__consumer_offsets`, and their order.

use std::cmp::Ordering;
use std::sync::Arc;

/// A key of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordKey {
    Group(Arc<str>),
    /// A group of KIP-848, and the encoded key.
    Consumer(Arc<str>, Arc<[u8]>),
    Offset {
        group: Arc<str>,
        topic: Arc<str>,
        partition: i32,
    },
}

/// The keys of a commit share their names, so most comparisons need not read them.
fn compare_names(left: &Arc<str>, right: &Arc<str>) -> Ordering {
    match Arc::ptr_eq(left, right) {
        true => Ordering::Equal,
        false => left.cmp(right),
    }
}

/// By kind, and then by the fields in their order.
impl Ord for RecordKey {
    fn cmp(&self, other: &RecordKey) -> Ordering {
        use RecordKey::{Consumer, Group, Offset};
        match (self, other) {
            (Group(left), Group(right)) => left.cmp(right),
            (Consumer(left, key), Consumer(right, other)) => (left, key).cmp(&(right, other)),
            (Offset { topic: left, .. }, Offset { topic: right, .. }) => {
                compare_names(self.group(), other.group())
                    .then_with(|| compare_names(left, right))
                    .then_with(|| self.partition().cmp(&other.partition()))
            }
            (Group(_), _) | (_, Offset { .. }) => Ordering::Less,
            (_, Group(_)) | (Offset { .. }, _) => Ordering::Greater,
        }
    }
}

impl PartialOrd for RecordKey {
    fn partial_cmp(&self, other: &RecordKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl RecordKey {
    pub(crate) fn group(&self) -> &Arc<str> {
        match self {
            RecordKey::Consumer(group, _)
            | RecordKey::Group(group)
            | RecordKey::Offset { group, .. } => group,
        }
    }

    /// Whether both are offsets that share the names of their group and topic, as those of a commit do.
    pub(crate) fn is_in_run_with(&self, other: &RecordKey) -> bool {
        let (RecordKey::Offset { topic, .. }, RecordKey::Offset { topic: next, .. }) =
            (self, other)
        else {
            return false;
        };
        Arc::ptr_eq(topic, next) && Arc::ptr_eq(self.group(), other.group())
    }

    pub(crate) fn partition(&self) -> i32 {
        let RecordKey::Offset { partition, .. } = self else {
            unreachable!("a run of offsets has no other key")
        };
        *partition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_ordered_by_kind_and_fields_whether_or_not_they_share_names() {
        let (a, b) = (Arc::<str>::from("a"), Arc::<str>::from("b"));
        let offset = |group: &Arc<str>, topic: &Arc<str>, partition| RecordKey::Offset {
            group: Arc::clone(group),
            topic: Arc::clone(topic),
            partition,
        };
        let ascending = [
            RecordKey::Group("a".into()),
            RecordKey::Group("b".into()),
            RecordKey::Consumer("a".into(), [1].into()),
            RecordKey::Consumer("a".into(), [2].into()),
            RecordKey::Consumer("b".into(), [1].into()),
            offset(&a, &a, 1),
            offset(&a, &a, 2),
            offset(&"a".into(), &"a".into(), 3),
            offset(&a, &b, 0),
            offset(&b, &a, 0),
        ];

        for (i, left) in ascending.iter().enumerate() {
            for (j, right) in ascending.iter().enumerate() {
                assert_eq!(left.cmp(right), i.cmp(&j), "{left:?} and {right:?}");
            }
        }
    }
}
