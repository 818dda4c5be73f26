//! The entries of a mirror's *account*: what a switch to the copy would lose or change.

use highwater_wire::answer_text::shortened;
use serde::{Deserialize, Serialize};

/// The entries of one [`Report`].
pub const ENTRIES_MAX: usize = 100;
/// Stands for a node in the report that a promotion or a failover leaves behind.
pub const SWITCH: i32 = -1;

/// What an entry is about. Its name in lower case is an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// Selected topics and partitions that have no copy.
    Topics,
    /// The beginnings of the logs.
    History,
    Groups,
    /// Of topics and of groups.
    Settings,
    /// ACLs, roles, users and quotas.
    Rights,
    /// The ends of the logs.
    #[serde(other)]
    Records,
}

/// How much an entry matters, the worst last. Its name in lower case is an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Weight {
    /// A difference that is intended, or that no mirror can avoid.
    Note,
    /// It ends by itself, once the applications have left the source.
    Pending,
    /// It needs an operator.
    #[serde(other)]
    Fault,
}

/// One thing that a switch would lose or change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    pub subject: Subject,
    pub weight: Weight,
    /// The entry says what could not be found out.
    pub is_unknown: bool,
    /// `None` if any topic may be affected.
    pub topic: Option<String>,
    pub group: Option<String>,
    /// The cause and the remedy. It repeats neither the topic nor the group.
    pub text: String,
}

impl Entry {
    /// An entry that names no topic or group.
    pub fn new(subject: Subject, weight: Weight, text: impl Into<String>) -> Entry {
        Entry {
            subject,
            weight,
            is_unknown: false,
            topic: None,
            group: None,
            text: text.into(),
        }
    }

    #[must_use]
    pub fn of_topic(mut self, topic: &str) -> Entry {
        self.topic = Some(topic.to_owned());
        self
    }

    #[must_use]
    pub fn of_group(mut self, group: &str) -> Entry {
        self.group = Some(group.to_owned());
        self
    }

    #[must_use]
    pub fn unknown(mut self) -> Entry {
        self.is_unknown = true;
        self
    }
}

/// The entries of one node about one mirror. Only the controller's memory has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub mirror: String,
    /// Or [`SWITCH`].
    pub node: i32,
    pub at_ms: i64,
    /// When the node last compared the topics of both clusters; only the controller does.
    pub topics_ms: Option<i64>,
    /// When it last compared the groups that it coordinates.
    pub groups_ms: Option<i64>,
    pub entries: Vec<Entry>,
}

/// The worst entries, within the limits of a [`Report`]. The last one stands for all that do not fit.
#[must_use]
pub fn limited(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by(|one, other| other.weight.cmp(&one.weight).then_with(|| one.cmp(other)));
    entries.dedup();
    if entries.len() > ENTRIES_MAX {
        let rest = entries.split_off(ENTRIES_MAX - 1);
        let text = format!("{} further entries are not listed", rest.len());
        entries.push(Entry::new(rest[0].subject, rest[0].weight, text).unknown());
    }

    let shorten = |entry: Entry| Entry {
        topic: entry.topic.map(shortened),
        group: entry.group.map(shortened),
        text: shortened(entry.text),
        ..entry
    };
    entries.into_iter().map(shorten).collect()
}

/// How the beginning of a copy compares with that of its original.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum History {
    /// They begin at the same offset, or differ only in records that retention is about to delete.
    Same,
    /// The copy is about to delete what the source has deleted.
    Purging,
    /// The mirror's owner may not delete that.
    Denied,
    /// The copy keeps that, because of its own retention or its floor.
    Longer,
    /// A limit of the copy has deleted records that the source still has.
    Shorter,
    /// Somebody has deleted such records.
    Incomplete,
    #[default]
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_do_not_fit_keep_their_weight_and_concern_every_topic() {
        let entry =
            |weight, at: usize| Entry::new(Subject::Groups, weight, "x").of_topic(&at.to_string());
        let notes = (0..10).map(|at| entry(Weight::Note, at));
        let faults = (0..ENTRIES_MAX).map(|at| entry(Weight::Fault, at));

        let kept = limited(notes.chain(faults).collect());
        assert_eq!(kept.len(), ENTRIES_MAX);
        assert!(kept.iter().all(|it| it.weight == Weight::Fault));
        assert_eq!(kept.iter().filter(|it| it.topic.is_none()).count(), 1);
        assert_eq!(limited(kept.clone()).len(), ENTRIES_MAX);
    }

    #[test]
    fn a_weight_of_a_later_release_is_a_fault() {
        assert_eq!(
            serde_json::from_str::<Weight>("\"new\"").unwrap(),
            Weight::Fault
        );
    }
}
