//! How many replicas must have a record before it is committed, and how many must be asked before one of
//! them leads: any group of the one kind has a member in common with any of the other.

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Offset};

use crate::partition::message::{Fenced, Incarnation};

/// Most consumers read from leaders. A follower that others read hears at once what is committed.
const COMMIT_NEWS_NS: u64 = 50_000_000;

/// How long an election that depends on a tail in doubt waits for the other voters.
pub const DOUBT_WAIT_NS: u64 = 10_000_000_000;

/// The replicas whose disks count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The preferred leader first.
    voters: Vec<NodeId>,
    commit_size: usize,
    /// See [`Quorum::of_metadata`].
    is_of_metadata: bool,
}

impl Quorum {
    /// A majority of the voters, and at least `min_insync` of them (Kafka's `min.insync.replicas`).
    ///
    /// # Panics
    /// When there are fewer voters than that.
    #[must_use]
    pub fn new(voters: Vec<NodeId>, min_insync: usize) -> Quorum {
        let commit_size = (voters.len() / 2 + 1).max(min_insync);
        assert!(
            commit_size <= voters.len(),
            "{} voters cannot be {commit_size} in sync",
            voters.len()
        );
        Quorum {
            voters,
            commit_size,
            is_of_metadata: false,
        }
    }

    /// The replicas of the metadata log. All other nodes follow as well, though what they have counts for
    /// nothing, and all hear at once what is committed: they wait for it.
    #[must_use]
    pub fn of_metadata(voters: Vec<NodeId>) -> Quorum {
        Quorum {
            is_of_metadata: true,
            ..Quorum::new(voters, 1)
        }
    }

    /// Whether it is that of the metadata log: see [`Quorum::of_metadata`].
    pub(crate) fn is_of_metadata(&self) -> bool {
        self.is_of_metadata
    }

    /// Whether a node has the log whatever the metadata say of it.
    pub(crate) fn has_follower(&self, node: NodeId) -> bool {
        self.is_of_metadata || self.voters.contains(&node)
    }

    /// A follower that gets no batches hears within this time what is committed.
    pub(crate) fn commit_news_ns(&self) -> u64 {
        match self.is_of_metadata {
            true => 0,
            false => COMMIT_NEWS_NS,
        }
    }

    /// The replicas whose disks count.
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// How many must have a record before it is committed.
    #[must_use]
    pub fn commit_size(&self) -> usize {
        self.commit_size
    }

    /// How many have to be fenced before one of them is made the leader.
    #[must_use]
    pub fn election_size(&self) -> usize {
        self.voters.len() - self.commit_size + 1
    }

    /// Whether these are as many voters as commit.
    pub(crate) fn is_reached_by(&self, nodes: &[NodeId]) -> bool {
        let voters = self.voters.iter().filter(|node| nodes.contains(node));
        voters.count() >= self.commit_size
    }

    /// Up to where enough voters have the log; `None` when too few have any of it.
    pub(crate) fn reached(&self, have: impl Fn(NodeId) -> Option<Offset>) -> Option<Offset> {
        let needed = self.commit_size - usize::from(mutant("P07"));
        let ends = self.voters.iter().filter_map(|it| have(*it));
        let count = |end: Offset| ends.clone().filter(|it| *it >= end).count();
        ends.clone().filter(|end| count(*end) >= needed).max()
    }
}

/// The result of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Winner {
    pub leader: Incarnation,
    /// The result depends on a tail in doubt, and a voter that has not responded may hold acknowledged
    /// records that the winner lacks.
    pub is_in_doubt: bool,
}

/// Who leads next: the one whose log reaches farthest of those that were fenced and can be followed, if
/// enough of them have no more than it has. Of equal ones the one that is preferred.
///
/// So what only a damaged log has is given up when as many voters as elect say that they never had it: it
/// was not committed (the quorum of negative acknowledgements of Alagappan et al., FAST 2018).
#[must_use]
pub fn choose_leader(quorum: &Quorum, fenced: &[Fenced]) -> Option<Winner> {
    let preference = |it: &Fenced| {
        quorum
            .voters
            .iter()
            .position(|voter| *voter == it.replica.node)
    };
    let voters = fenced.iter().filter(|it| preference(it).is_some());
    let is_complete = |it: &Fenced| it.is_complete || mutant("P10");
    let can_lead = |it: &&Fenced| is_complete(it) && (!it.has_corrupt_tail || mutant("P32"));
    let position = |it: &Fenced| (!mutant("P03")).then_some(it.position);
    let candidates = voters.clone().filter(can_lead);
    let best = candidates.max_by_key(|it| (position(it), std::cmp::Reverse(preference(it))))?;
    let has_no_more = |it: &&Fenced| {
        (is_complete(it) || mutant("P33")) && (position(it) <= position(best) || mutant("P34"))
    };
    let have_all_responded = voters.clone().count() == quorum.voters.len();
    let supporters = voters.filter(has_no_more);
    let is_certain = |it: &&Fenced| !it.is_tail_in_doubt || mutant("P45");
    let certain = supporters.clone().filter(is_certain).count();
    (supporters.count() >= quorum.election_size()).then_some(Winner {
        leader: best.replica,
        is_in_doubt: certain < quorum.election_size() && !have_all_responded,
    })
}

#[cfg(test)]
mod tests {
    use highwater_base::{Epoch, Position};

    use super::*;

    fn quorum(voters: i32, min_insync: usize) -> Quorum {
        Quorum::new((1..=voters).map(NodeId).collect(), min_insync)
    }

    #[test]
    fn a_group_that_commits_meets_any_group_that_elects() {
        for voters in 1..=7 {
            for min_insync in 1..=voters as usize {
                let quorum = quorum(voters, min_insync);
                assert!(quorum.commit_size >= min_insync);
                assert!(quorum.commit_size + quorum.election_size() > voters as usize);
            }
        }
    }

    #[test]
    fn what_enough_voters_have_is_reached() {
        let reached = |ends: [Option<i64>; 3], min_insync| {
            let have = |node: NodeId| ends[node.0 as usize - 1].map(Offset);
            quorum(3, min_insync).reached(have).map(|end| end.0)
        };
        assert_eq!(reached([Some(9), Some(4), Some(7)], 1), Some(7));
        assert_eq!(reached([Some(9), Some(4), Some(7)], 3), Some(4));
        assert_eq!(reached([None, Some(4), None], 1), None);
    }

    fn fenced(node: i32, epoch: u32, end: i64, is_complete: bool) -> Fenced {
        Fenced {
            epoch: Epoch(9),
            replica: Incarnation {
                node: NodeId(node),
                registration: 1,
            },
            position: Position {
                epoch: Epoch(epoch),
                end: Offset(end),
            },
            is_complete,
            has_corrupt_tail: false,
            is_tail_in_doubt: false,
        }
    }

    fn leader(fenced: &[Fenced]) -> Option<i32> {
        Some(choose_leader(&quorum(3, 1), fenced)?.leader.node.0)
    }

    #[test]
    fn a_damaged_tail_is_given_up_only_when_enough_voters_never_had_it() {
        let damaged = Fenced {
            has_corrupt_tail: true,
            ..fenced(1, 4, 90, true)
        };
        assert_eq!(
            leader(&[damaged, fenced(2, 4, 90, true)]),
            Some(2),
            "it has a copy"
        );
        let shorter = fenced(2, 4, 80, true);
        assert_eq!(leader(&[damaged, shorter]), None, "the third may have it");
        assert_eq!(leader(&[damaged, shorter, fenced(3, 4, 70, true)]), Some(2));
        let doubtful = fenced(3, 4, 70, false);
        assert_eq!(
            leader(&[damaged, shorter, doubtful]),
            None,
            "the third may have had it"
        );
    }

    #[test]
    fn the_longest_log_leads_and_the_later_epoch_is_longer() {
        assert_eq!(leader(&[fenced(1, 4, 90, true)]), None, "one of three");
        let two = [fenced(1, 4, 90, true), fenced(3, 5, 2, true)];
        assert_eq!(leader(&two), Some(3));
        let equal = [fenced(3, 5, 2, true), fenced(2, 5, 2, true)];
        assert_eq!(leader(&equal), Some(2), "the preferred one");
        let doubtful = [fenced(1, 4, 90, true), fenced(3, 5, 2, false)];
        assert_eq!(leader(&doubtful), None);
    }

    #[test]
    fn a_tail_in_doubt_needs_a_certain_quorum_or_all_voters() {
        let crashed = |node, end| Fenced {
            is_tail_in_doubt: true,
            ..fenced(node, 4, end, true)
        };
        let clean = |node, end| fenced(node, 4, end, true);
        let elect = |voters, fenced: &[Fenced]| {
            let winner = choose_leader(&quorum(voters, 1), fenced).expect("a quorum responded");
            (winner.leader.node.0, winner.is_in_doubt)
        };
        assert_eq!(elect(3, &[crashed(2, 8), clean(3, 5)]), (2, true));
        let all = [crashed(1, 9), crashed(2, 8), crashed(3, 5)];
        assert_eq!(elect(3, &all), (1, false));
        assert_eq!(elect(5, &all), (1, true));
        let most = [crashed(1, 9), clean(2, 8), clean(3, 5), clean(4, 5)];
        assert_eq!(elect(5, &most), (1, false));
        assert_eq!(elect(1, &[crashed(1, 9)]), (1, false));
    }
}
