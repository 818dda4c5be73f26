//! Nodes with the same cluster id are linked only if they belong to the same history.

use std::net::SocketAddr;

use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_consensus::{Voter, VoterSet};
use highwater_links::{Event, Identity, Links};
use highwater_peer::{Entry, Frame, Hello, Lane};
use highwater_port::{Command, ConnectError, ConnectFailure, ConnectionId, Outbox, SendPiece};

const NOW: Now = Now {
    monotonic_ns: 1,
    wall_ms: 0,
};
const FOUNDERS: &[i32] = &[1, 2, 3];
/// Nodes and their disks; 0 is a disk that is not known.
type Disks<'a> = &'a [(i32, u8)];
const FIRST: Disks<'_> = &[(1, 11), (2, 12), (3, 13)];

struct Node {
    id: i32,
    links: Links,
    out: Outbox<()>,
    events: Vec<Event>,
}

fn node((id, disk): (i32, u8), founders: &[i32], voters: Disks<'_>, registered: Disks<'_>) -> Node {
    let me = Identity {
        cluster: ClusterId([1; 16]),
        node: NodeId(id),
        disk: DiskId([disk; 16]),
        starts: 1,
        core: CoreId(0),
        cores: 1,
    };
    let mut links = Links::new(me, 1);
    let registered = registered
        .iter()
        .map(|it| (NodeId(it.0), DiskId([it.1; 16])));
    links.know_history(founders.iter().copied().map(NodeId), registered);
    let voter = |&(node, disk): &(i32, u8)| Voter {
        node: NodeId(node),
        disk: (disk > 0).then_some(DiskId([disk; 16])),
        address: SocketAddr::from(([10, 0, 0, node as u8], 9093)),
    };
    links.know_voters(NOW, &VoterSet::founding(voters.iter().map(voter).collect()));
    Node {
        id,
        links,
        out: Outbox::default(),
        events: Vec::new(),
    }
}

fn formatted(me: (i32, u8), founders: &[i32]) -> Node {
    let voters: Vec<(i32, u8)> = founders.iter().map(|node| (*node, 0)).collect();
    node(me, founders, &voters, &[])
}

fn member(me: (i32, u8), voters: Disks<'_>) -> Node {
    node(me, FOUNDERS, voters, &[])
}

/// Each pair of nodes has its own.
fn connection(one: i32, other: i32) -> ConnectionId {
    ConnectionId((one * other).try_into().expect("it is small"))
}

impl Node {
    fn dial(&mut self, to: i32, result: Result<ConnectionId, ConnectError>) {
        self.dial_at(NOW, to, result);
    }

    fn dial_at(&mut self, now: Now, to: i32, result: Result<ConnectionId, ConnectError>) {
        let address = SocketAddr::from(([10, 0, 0, to as u8], 9093));
        self.links.know(NOW, NodeId(to), address, 1);
        let ticket = (to as u64) << 16;
        self.links
            .connected(now, ticket, result, &mut self.out, &mut self.events);
    }

    fn finds_stopped(&mut self, to: i32) {
        let error = ConnectError {
            address: SocketAddr::from(([10, 0, 0, to as u8], 9093)),
            cause: ConnectFailure::Refused,
        };
        self.dial(to, Err(error));
    }

    /// The greeting that it has sent. Connections that it has closed end.
    fn greeting(&mut self) -> Option<Vec<u8>> {
        let mut sent = None;
        for command in self.out.take_commands() {
            match command {
                Command::Send(_, SendPiece::Bytes(bytes)) => sent = Some(bytes[4..].to_vec()),
                Command::Close(connection, _) => {
                    self.links.closed(NOW, connection, &mut self.events)
                }
                _ => {}
            }
        }
        sent
    }

    fn receive(&mut self, connection: ConnectionId, frame: &[u8]) -> bool {
        let (out, events) = (&mut self.out, &mut self.events);
        self.links
            .receive(NOW, connection, frame, out, events)
            .is_ok()
    }

    fn is_linked(&mut self, to: i32) -> bool {
        self.links.reaches(NodeId(to))
    }

    /// How many lines of its log contain this.
    fn logged(&self, text: &str) -> usize {
        let has = |event: &&Event| matches!(event, Event::Stranger(why) if why.contains(text));
        self.events.iter().filter(has).count()
    }
}

/// One node dials the other. Returns whether they are linked; both have to agree on that.
fn meet(dialler: &mut Node, acceptor: &mut Node) -> bool {
    let connection = connection(dialler.id, acceptor.id);
    dialler.dial(acceptor.id, Ok(connection));
    acceptor.links.accepted(NOW, connection);
    let is_accepted = acceptor.receive(connection, &dialler.greeting().expect("it greets"));
    let response = acceptor.greeting().expect("it responds");
    assert_eq!(dialler.receive(connection, &response), is_accepted);
    assert_eq!(dialler.greeting(), None);
    is_accepted
}

#[test]
fn two_of_three_founders_are_linked_once_the_third_is_unreachable() {
    let (mut one, mut two) = (formatted((1, 11), FOUNDERS), formatted((2, 12), FOUNDERS));
    one.finds_stopped(3);
    assert!(!meet(&mut one, &mut two), "node 2 has not tried node 3");
    two.finds_stopped(3);
    assert!(meet(&mut one, &mut two));
    assert_eq!(one.logged("") + two.logged(""), 0);
}

#[test]
fn three_founders_are_linked_once_all_have_responded() {
    let [mut one, mut two, mut three] = [0, 1, 2].map(|at| formatted(FIRST[at], FOUNDERS));
    assert!(!meet(&mut one, &mut two) && !meet(&mut one, &mut three));
    assert!(meet(&mut two, &mut three) && meet(&mut one, &mut two) && meet(&mut one, &mut three));
}

#[test]
fn founders_wait_for_a_founder_that_accepts_connections_and_is_silent() {
    let (mut two, mut three) = (formatted((2, 22), FOUNDERS), formatted((3, 23), FOUNDERS));
    three.finds_stopped(1);
    two.finds_stopped(1);
    // A node that is only starting may leave several connections without a response.
    for (seconds, warnings) in [(0, 0), (0, 0), (4, 0), (5, 1), (6, 1)] {
        let now = Now {
            monotonic_ns: NOW.plus_ms(seconds * 1_000),
            ..NOW
        };
        two.dial_at(now, 1, Ok(connection(1, 2)));
        two.links.closed(NOW, connection(1, 2), &mut two.events);
        assert!(!meet(&mut two, &mut three));
        let logged = two.logged("node 1 accepts connections but does not respond");
        assert_eq!(logged, warnings, "after {seconds} s");
    }
}

#[test]
fn founders_with_different_voters_reject_each_other_and_found_nothing() {
    let mut one = formatted((1, 11), &[1]);
    let (mut two, mut three) = (formatted((2, 12), FOUNDERS), formatted((3, 13), FOUNDERS));
    assert!(!meet(&mut two, &mut one) && !meet(&mut three, &mut one));
    assert_eq!(
        one.logged("node 2 was formatted with the voters [1, 2, 3] and this node with [1]"),
        1
    );
    assert_eq!(
        two.logged("node 1 was formatted with the voters [1] and this node with [1, 2, 3]"),
        1
    );
    assert!(!meet(&mut two, &mut three));
    two.finds_stopped(1);
    three.finds_stopped(1);
    assert!(meet(&mut two, &mut three), "the wrong node is stopped");
}

#[test]
fn reformatted_founders_that_have_met_the_survivor_found_nothing() {
    let mut survivor = member((1, 11), FIRST);
    let (mut two, mut three) = (formatted((2, 22), FOUNDERS), formatted((3, 23), FOUNDERS));
    two.finds_stopped(1);
    three.finds_stopped(1);
    assert!(meet(&mut two, &mut three), "the survivor is late");
    for _ in 0..2 {
        assert!(!meet(&mut survivor, &mut two));
    }
    assert!(
        !two.is_linked(3),
        "the election is not finished over the old link"
    );
    assert_eq!(two.logged("node 1 rejects this node"), 1);
    assert_eq!(
        survivor.logged("node 2 comes with another data directory"),
        1
    );
    three.links.closed(NOW, connection(2, 3), &mut three.events);
    two.finds_stopped(1);
    assert!(
        !meet(&mut three, &mut two),
        "not even when the survivor is stopped"
    );
    assert_eq!(three.logged("does not found a cluster with node 2"), 1);
}

/// Node 3 never ran in the first history and node 1 never in the second, so no disk on record differs.
#[test]
fn two_histories_with_the_same_id_and_founders_reject_each_other() {
    let mut one = member((1, 11), &[(1, 11), (2, 12), (3, 0)]);
    let mut three = member((3, 23), &[(1, 0), (2, 22), (3, 23)]);
    assert!(!meet(&mut one, &mut three) && !meet(&mut three, &mut one));
    assert_eq!(
        [one, three].map(|it| it.logged("a different history")),
        [1, 1]
    );
}

#[test]
fn a_new_node_is_linked_to_one_history_only() {
    let mut one = member((1, 11), &[(1, 11), (2, 12), (3, 0)]);
    let mut three = member((3, 23), &[(1, 0), (2, 22), (3, 23)]);
    let mut new = formatted((4, 14), FOUNDERS);
    assert!(meet(&mut new, &mut one) && !meet(&mut new, &mut three));
}

#[test]
fn a_replaced_disk_is_admitted_once_its_node_is_removed() {
    let mut three = formatted((3, 23), FOUNDERS);
    assert!(!meet(&mut three, &mut member((1, 11), FIRST)));
    assert!(meet(&mut three, &mut member((1, 11), &FIRST[..2])));
}

#[test]
fn a_node_that_missed_the_replacement_of_all_voters_is_recognized_by_its_registration() {
    let present = [(5, 15), (6, 16), (7, 17)];
    let mut voter = node((5, 15), &[1, 2, 4], &present, &[(4, 14), (5, 15)]);
    assert!(meet(
        &mut node((4, 14), FOUNDERS, FIRST, &[(4, 14)]),
        &mut voter
    ));
}

/// Node 1 was recovered. Node 4 joins, and replays registrations from before that.
#[test]
fn registrations_from_before_a_recovery_do_not_admit_an_old_disk() {
    let mut joining = node((4, 24), &[1], &[(1, 21)], FIRST);
    joining.links.know_disk(NodeId(1), DiskId([11; 16]));
    assert!(!meet(&mut joining, &mut member((3, 13), FIRST)));
    assert!(meet(
        &mut joining,
        &mut node((1, 21), &[1], &[(1, 21)], &[])
    ));
}

/// The versions that release 0.3.0 accepts at cluster version 5.
const OLDER_RELEASE: (u16, u16) = (5, 5);
/// Those of release 0.4.0: before `cluster upgrade`, after it, and on an empty disk.
const NOT_UPGRADED: (u16, u16) = (5, 6);
const UPGRADED: (u16, u16) = (6, 6);
const EMPTY: (u16, u16) = (2, 6);

/// A node that accepts these versions dials another. Returns whether it is admitted.
fn dials_with(protocol: (u16, u16), mut dialler: Node, acceptor: &mut Node) -> bool {
    let connection = connection(dialler.id, acceptor.id);
    dialler.dial(acceptor.id, Ok(connection));
    let (sent, mut lane) = (dialler.greeting().expect("it greets"), Lane::default());
    let Ok(Some(Entry::Hello(hello))) = lane.decode(&sent).and_then(|mut it| it.take_next()) else {
        panic!("it is a greeting");
    };

    let (mut frame, mut bytes) = (Frame::default(), Vec::new());
    frame.hello(&Hello { protocol, ..hello });
    frame.finish(&mut bytes);
    acceptor.links.accepted(NOW, connection);
    acceptor.receive(connection, &bytes[4..])
}

fn member_at(version: u16) -> Node {
    let mut node = member((1, 11), FIRST);
    node.links.require_version(version);
    node
}

#[test]
fn a_node_of_an_older_release_is_rejected_with_the_remedy() {
    for version in [5, 6] {
        let mut one = member_at(version);
        assert!(!dials_with(OLDER_RELEASE, member((2, 12), FIRST), &mut one));
        assert_eq!(one.logged("node 2 runs an older release"), 1);
        assert_eq!(one.logged("stop all nodes"), 1);
        assert_eq!(one.events.len(), 1, "the host hears of no link");
        assert_eq!(one.links.older_peer_ns(), Some(NOW.monotonic_ns));
        assert!(one.greeting().is_some(), "node 2 can log the reason too");
    }
}

#[test]
fn a_cluster_that_was_not_upgraded_is_rejected_with_the_remedy() {
    for mut one in [member_at(5), formatted((1, 11), FOUNDERS)] {
        assert!(!dials_with(NOT_UPGRADED, member((2, 12), FIRST), &mut one));
        assert_eq!(one.logged("run `highwater cluster upgrade`"), 1);
        assert_eq!(one.events.len(), 1, "the host hears of no link");
        assert_eq!(one.links.older_peer_ns(), Some(NOW.monotonic_ns));
        assert_eq!(one.greeting(), None, "node 2 would take it for a link");
    }
}

#[test]
fn the_last_release_is_linked_once_either_node_knows_of_the_upgrade() {
    for (version, theirs) in [(5, UPGRADED), (6, UPGRADED), (6, NOT_UPGRADED), (6, EMPTY)] {
        let mut one = member_at(version);
        let is_linked = dials_with(theirs, member((2, 12), FIRST), &mut one);
        assert!(is_linked, "version {version} and {theirs:?}");
        assert_eq!(one.links.older_peer_ns(), None);
    }
}

#[test]
fn founders_of_this_release_and_the_last_are_linked() {
    let mut one = formatted((1, 11), &[1, 2]);
    assert!(dials_with(EMPTY, formatted((2, 12), &[1, 2]), &mut one));
}

#[test]
fn a_greeting_with_the_own_id_or_an_impossible_one_is_rejected() {
    for (id, why) in [
        (1, "uses this node's id 1"),
        (NodeId::LIMIT, "no node can be"),
    ] {
        let (mut one, mut other) = (member((1, 11), FIRST), formatted((id, 11), &[id]));
        let (ticket, connection) = (1 << 16, connection(1, 1));
        other.links.connected(
            NOW,
            ticket,
            Ok(connection),
            &mut other.out,
            &mut other.events,
        );
        one.links.accepted(NOW, connection);
        assert!(!one.receive(connection, &other.greeting().expect("it greets")));
        assert_eq!(one.logged(why), 1);
    }
}
