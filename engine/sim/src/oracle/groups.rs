//! What must hold of consumer groups: in one generation a partition belongs to one member; and when the
//! faults have ended all members are in one generation, in which every partition belongs to somebody.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use highwater_client::group::TopicPartition;

/// Where a member is: its generation, and what it owns there.
type Standing = Option<(i32, BTreeSet<TopicPartition>)>;

/// See the module.
#[derive(Default)]
pub struct Groups {
    /// By group, generation and partition.
    owners: BTreeMap<(String, i32, TopicPartition), String>,
    /// The newest generation of which a member has its assignment.
    newest: BTreeMap<String, i32>,
    /// By group and number of the client; only stable members have one.
    standings: BTreeMap<(String, usize), Standing>,
    /// By group and number of the client: the last generation in which its member was stable.
    reached: BTreeMap<(String, usize), i32>,
}

/// Where the members are.
impl fmt::Debug for Groups {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.standings.fmt(out)
    }
}

impl Groups {
    /// A member has got its assignment.
    ///
    /// # Panics
    /// When another one owns a partition of it in the same generation.
    pub fn assigned(
        &mut self,
        group: &str,
        generation: i32,
        member: &str,
        partitions: &BTreeSet<TopicPartition>,
    ) {
        for at in partitions {
            let place = (group.to_owned(), generation, at.clone());
            let owner = self.owners.entry(place).or_insert(member.to_owned());
            assert_eq!(
                owner, member,
                "two members own {at} in generation {generation} of group {group}"
            );
        }
        let newest = self.newest.entry(group.to_owned()).or_default();
        *newest = (*newest).max(generation);
    }

    /// Whether the group has gone on from a generation: nobody may commit in it.
    #[must_use]
    pub fn is_over(&self, group: &str, generation: i32) -> bool {
        let newest = self.newest.get(group);
        newest.is_some_and(|newest| generation < *newest)
    }

    /// Where the member of a client is; `None` unless it is stable.
    ///
    /// # Panics
    /// When the client was stable in a later generation before.
    pub fn stands(&mut self, group: &str, client: usize, standing: Standing) {
        if let Some((generation, _)) = standing {
            let before = self.reached.insert((group.to_owned(), client), generation);
            assert!(
                before <= Some(generation),
                "group {group} goes back from generation {before:?} to {generation}"
            );
        }
        self.standings.insert((group.to_owned(), client), standing);
    }

    /// Whether each group is in one generation, in which every partition belongs to one member.
    #[must_use]
    pub fn are_settled(&self, partitions: usize) -> bool {
        let mut groups: BTreeMap<&str, Vec<&Standing>> = BTreeMap::new();
        for ((group, _), standing) in &self.standings {
            groups.entry(group).or_default().push(standing);
        }
        groups
            .values()
            .all(|standings| is_settled(standings, partitions))
    }
}

fn is_settled(standings: &[&Standing], partitions: usize) -> bool {
    let members: Vec<_> = standings.iter().filter_map(|it| it.as_ref()).collect();
    let generations: BTreeSet<i32> = members.iter().map(|it| it.0).collect();
    let owned: usize = members.iter().map(|it| it.1.len()).sum();
    members.len() == standings.len() && generations.len() == 1 && owned == partitions
}
