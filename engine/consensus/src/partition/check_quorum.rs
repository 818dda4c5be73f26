//! A leader depends on its followers, not on the controller.
//!
//! While its node is *detached*, without contact to the controller, nobody tells a leader that it was
//! replaced. It goes on as long as enough followers are with it to commit. Otherwise it is *suspended*: its
//! host sends clients away until the followers or the controller are back. Safety does not depend on this.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;

use crate::partition::leader::Leader;
use crate::partition::replica::{Notice, Output, Replica, Role};

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct QuorumCheck {
    is_suspended: bool,
}

impl Leader {
    fn can_commit(&self, me: NodeId) -> bool {
        let follows = |node: &&NodeId| {
            let progress = self.progress(**node);
            **node == me
                || progress.is_some_and(|it| it.matched.is_some() && it.outbid_by.is_none())
        };
        let mut quorums = std::iter::once(&self.quorum).chain(self.voters.second_quorum());
        quorums.all(|it| it.voters().iter().filter(follows).count() >= it.commit_size())
    }
}

impl Replica {
    /// Suspends or resumes a leader. The host calls it after each input while its node is detached, and
    /// once when that ends.
    pub fn check_quorum(&mut self, is_detached: bool, out: &mut Vec<Output>) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        // An unclean election replaces a leader without asking its followers, and drops what it commits.
        let is_exposed = leader.voters.allow_unclean() && !mutant("P51");
        let is_suspended = is_detached && (is_exposed || !leader.can_commit(self.me.node));
        if std::mem::replace(&mut leader.quorum_check.is_suspended, is_suspended) != is_suspended {
            leader.leaving = None;
            out.push(Output::Notice(match is_suspended {
                true => Notice::Resigns(leader.epoch),
                false => Notice::Leads(leader.epoch),
            }));
        }
    }

    /// Whether this replica leads and is suspended.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.quorum_check.is_suspended)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{Epoch, Offset};

    use super::*;
    use crate::{Ack, Assignment, Incarnation, Log, Message, Quorum};

    const EPOCH: Epoch = Epoch(1);
    const LOG: Log<'static> = Log {
        first: Offset(0),
        start: Offset(0),
        committed: Offset(0),
        durable: Offset(0),
        intact: Offset(0),
        end: Offset(0),
        epochs: &[],
    };

    fn node(id: i32) -> Incarnation {
        Incarnation {
            node: NodeId(id),
            registration: 1,
        }
    }

    /// Node 1, which two followers have acknowledged.
    fn leader(allows_unclean: bool) -> Replica {
        let quorum = Quorum::new([1, 2, 3].map(NodeId).to_vec(), 1);
        let mut assignment = Assignment::new(EPOCH, Some(node(1)), quorum);
        assignment.target.allows_unclean = allows_unclean;
        let (mut replica, out) = (Replica::new(node(1), Epoch(0), &LOG, true), &mut Vec::new());
        replica.assign(0, &LOG, &assignment, out);
        let ack = Ack {
            epoch: EPOCH,
            version: 0,
            held: EPOCH,
            durable: LOG.end,
            end: LOG.end,
            resend: false,
        };
        for follower in [node(2), node(3)] {
            replica.peer_up(0, &LOG, follower, out);
            replica.receive(&LOG, follower, Message::Ack(ack), out);
        }
        replica
    }

    fn check(replica: &mut Replica, is_detached: bool) -> Vec<Output> {
        let mut out = Vec::new();
        replica.check_quorum(is_detached, &mut out);
        out
    }

    #[test]
    fn a_new_controller_hears_of_a_follower_that_has_promised_a_later_epoch() {
        let (mut replica, mut out) = (leader(false), Vec::new());
        let (epoch, promised) = (EPOCH, Epoch(2));
        replica.receive(
            &LOG,
            node(2),
            Message::Outbid { epoch, promised },
            &mut Vec::new(),
        );

        let quorum = Quorum::new([1, 2, 3].map(NodeId).to_vec(), 1);
        replica.assign(
            0,
            &LOG,
            &Assignment::new(EPOCH, Some(node(1)), quorum),
            &mut out,
        );
        assert!(
            out.contains(&Output::Notice(Notice::Abandoned { epoch, promised })),
            "{out:?}"
        );
    }

    #[test]
    fn a_detached_leader_goes_on_while_it_can_commit() {
        let mut replica = leader(false);
        replica.peer_down(NodeId(3));
        assert_eq!(check(&mut replica, true), []);
        let outbid = Message::Outbid {
            epoch: EPOCH,
            promised: Epoch(2),
        };
        replica.receive(&LOG, node(2), outbid, &mut Vec::new());
        assert_eq!(
            check(&mut replica, false),
            [],
            "the controller tells it what happens"
        );
        assert_eq!(
            check(&mut replica, true),
            [Output::Notice(Notice::Resigns(EPOCH))]
        );
        assert_eq!(check(&mut replica, true), []);
        assert_eq!(
            check(&mut replica, false),
            [Output::Notice(Notice::Leads(EPOCH))]
        );
    }

    #[test]
    fn a_detached_leader_stops_where_unclean_elections_are_enabled() {
        assert_eq!(
            check(&mut leader(true), true),
            [Output::Notice(Notice::Resigns(EPOCH))]
        );
    }
}
