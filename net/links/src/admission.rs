//! Decides which nodes with the right cluster id may be linked.
//!
//! The same id can be founded twice: by nodes formatted with different voters, or by a majority that was
//! formatted again. The metadata logs of two such histories have equal terms and offsets, so replication
//! would splice them. A node is a *member* of a history once it knows the disk of a voter, and is *new*
//! until then.
//!
//! * Two nodes that know histories are linked only if they know a disk in common ([`History`]).
//! * A new founder is linked only to founders with the same list of founders.
//! * A node is rejected if the other one has another disk on record for it.
//! * A new node remembers the first history that it meets, for as long as its process runs.
//! * Two new nodes could found a cluster. They are linked only if no history that they have met has other
//!   disks for them, and every other founder has responded without an objection or is unreachable.
//!
//! The result depends only on the two greetings, so both nodes log the same reason.
//!
//! Before all that, the host may restrict links to the present members. Other nodes then get no greeting.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_base::{DiskId, NodeId, Now};
use highwater_consensus::VoterSet;
use highwater_peer::{Hello, History};

/// A founder that is starting accepts connections before it responds, which is worth no warning.
const SILENT_MS: u64 = 5_000;
const LOST_DISK: &str = "see \"A lost disk\" in docs/operations.md";

/// Why two nodes are not linked, as one of them logs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Founders {
        peer: NodeId,
        theirs: Vec<NodeId>,
        mine: Vec<NodeId>,
    },
    History(NodeId),
    TheirDisk(NodeId),
    /// This peer has another disk on record for this node.
    MyDisk(NodeId),
    /// This peer and this node must not found the cluster again.
    Founded(NodeId),
    Waiting {
        founder: NodeId,
    },
    Silent(NodeId),
    NoMember(NodeId),
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        match self {
            Rejection::Founders { peer, theirs, mine } => write!(
                to,
                "node {} was formatted with the voters {:?} and this node with {:?}, so they reject each \
                 other. Empty the data directory of the wrong one, and format it with the same --voters or \
                 with `highwater cluster join`",
                peer.0,
                ids(theirs),
                ids(mine)
            ),
            Rejection::History(peer) => write!(
                to,
                "node {} has the same cluster id as this node but a different history, so they reject each \
                 other: the cluster was founded twice, or was recovered without one of them. Stop the \
                 nodes of the history that you do not want; see \"Two histories\" in docs/operations.md",
                peer.0
            ),
            Rejection::TheirDisk(peer) => write!(
                to,
                "node {} comes with another data directory than the one that it joined the cluster with, \
                 and lacks what it acknowledged there: start it on that one, or {LOST_DISK}",
                peer.0
            ),
            Rejection::MyDisk(peer) => write!(
                to,
                "node {} rejects this node, which joined the cluster with another data directory and lacks \
                 what it acknowledged there: start this node on that one, or {LOST_DISK}. If most voters \
                 have lost their disks, see `highwater cluster recover`",
                peer.0
            ),
            Rejection::Founded(peer) => write!(
                to,
                "this node does not found a cluster with node {}: the cluster exists already, and has \
                 another data directory on record for one of the two; {LOST_DISK}. To start an empty \
                 cluster, format all nodes with a new cluster id",
                peer.0
            ),
            Rejection::Waiting { founder } => {
                write!(
                    to,
                    "the cluster is not founded before node {} responds",
                    founder.0
                )
            }
            Rejection::Silent(peer) => write!(
                to,
                "node {} accepts connections but does not respond: it is starting or hangs. It may hold \
                 the cluster's data, so this node founds no cluster until that node responds or is stopped",
                peer.0
            ),
            Rejection::NoMember(peer) => write!(
                to,
                "node {} is no member, and cannot join while clients need credentials and peers do not; \
                 see peer_tls in docs/security.md",
                peer.0
            ),
        }
    }
}

/// What a founder knows of another founder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    /// It has not responded or has objected. The time is that of the first connection that it has accepted.
    Pending(Option<Now>),
    Unreachable,
    Agreed,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Admission {
    me: NodeId,
    disk: DiskId,
    /// The nodes that keep the cluster's metadata, each with the disk that it votes with.
    voters: Vec<(NodeId, Option<DiskId>)>,
    /// The disks of the registrations that this process has applied.
    joined: BTreeMap<NodeId, DiskId>,
    /// Only core 0 compares histories.
    origin: Option<Origin>,
    /// The registered nodes, if no others may be linked.
    pub only_members: Option<BTreeSet<NodeId>>,
}

#[derive(Debug)]
struct Origin {
    /// Empty if this node is no founder.
    founders: BTreeMap<NodeId, Contact>,
    /// As `joined`, with the registrations that were applied at startup. Those may be outdated, so they
    /// only serve to recognize a history, never to reject a disk.
    registered: BTreeMap<NodeId, DiskId>,
    /// The disks of the history that this node has met while it was new.
    met: Vec<(NodeId, DiskId)>,
}

impl Admission {
    pub fn new(me: NodeId, disk: DiskId) -> Admission {
        Admission {
            me,
            disk,
            voters: Vec::new(),
            joined: BTreeMap::new(),
            origin: None,
            only_members: None,
        }
    }

    pub fn know_history(
        &mut self,
        mut founders: Vec<NodeId>,
        registered: BTreeMap<NodeId, DiskId>,
    ) {
        if !founders.contains(&self.me) {
            // `cluster join` has written the voters of that moment, which need not be the founders.
            founders.clear();
        }
        let pending = founders
            .into_iter()
            .map(|node| (node, Contact::Pending(None)));
        self.origin = Some(Origin {
            founders: pending.collect(),
            registered,
            met: Vec::new(),
        });
    }

    pub fn know_voters(&mut self, voters: &VoterSet) {
        self.voters = voters.voters.iter().map(|it| (it.node, it.disk)).collect();
    }

    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters.iter().map(|voter| voter.0)
    }

    pub fn know_disk(&mut self, node: NodeId, disk: DiskId) {
        self.joined.insert(node, disk);
        if let Some(origin) = &mut self.origin {
            origin.registered.insert(node, disk);
        }
    }

    pub fn forget(&mut self, node: NodeId) {
        self.joined.remove(&node);
        if let Some(origin) = &mut self.origin {
            origin.registered.remove(&node);
        }
    }

    fn contact(&mut self, node: NodeId) -> Option<&mut Contact> {
        self.origin.as_mut()?.founders.get_mut(&node)
    }

    /// A node has accepted a connection. Returns true if it holds up the founding, and has accepted
    /// connections for [`SILENT_MS`] without a response.
    pub fn reached(&mut self, now: Now, node: NodeId) -> bool {
        let is_new = !self.knows_history();
        let Some(contact) = self.contact(node) else {
            return false;
        };
        let since = match *contact {
            Contact::Agreed => return false,
            Contact::Pending(since) => since.unwrap_or(now),
            Contact::Unreachable => now,
        };
        *contact = Contact::Pending(Some(since));
        is_new && now.reached(since.plus_ms(SILENT_MS))
    }

    /// Whether the founding still waits for a conclusive greeting of this node.
    pub fn awaits(&mut self, node: NodeId) -> bool {
        !self.knows_history()
            && self
                .contact(node)
                .is_some_and(|it| !matches!(it, Contact::Agreed))
    }

    /// A connection to a node was refused or has timed out.
    pub fn unreachable(&mut self, node: NodeId) {
        if let Some(contact) = self.contact(node) {
            *contact = Contact::Unreachable;
        }
    }

    /// True until this node's own registration is applied. Earlier registrations may name disks that were
    /// replaced since, or disks of the history that a recovery has left.
    fn is_replaying(&self) -> bool {
        let origin = self.origin.as_ref();
        origin.is_some_and(|it| it.registered.get(&self.me) != Some(&self.disk)) && !mutant("C24")
    }

    /// The disks that a node has to have.
    pub fn recorded_disks(&self, node: NodeId) -> Vec<DiskId> {
        let joined_with = self.joined.get(&node).filter(|_| !self.is_replaying());
        let votes_with = self
            .voters
            .iter()
            .find(|it| it.0 == node)
            .and_then(|it| it.1);
        joined_with.copied().into_iter().chain(votes_with).collect()
    }

    /// The disk that a node has registered with.
    fn registered(&self, node: NodeId) -> Option<DiskId> {
        let registered = self.origin.as_ref()?.registered.get(&node);
        registered.copied().filter(|_| !self.is_replaying())
    }

    fn voter_disks(&self) -> impl Iterator<Item = (NodeId, DiskId)> + '_ {
        let voters = self.voters.iter();
        voters.filter_map(|(node, disk)| Some((*node, disk.or_else(|| self.registered(*node))?)))
    }

    fn is_member(&self) -> bool {
        self.voter_disks().next().is_some()
    }

    /// Whether this node is a member of a history or has met one.
    pub fn knows_history(&self) -> bool {
        self.is_member() || self.origin.as_ref().is_some_and(|it| !it.met.is_empty())
    }

    /// For the greeting to a node.
    pub fn history(&self, to: NodeId) -> Option<History> {
        let (origin, is_member) = (self.origin.as_ref()?, self.is_member());
        let disks = match is_member {
            true => {
                let theirs = self.registered(to).map(|disk| (to, disk));
                self.voter_disks()
                    .chain([(self.me, self.disk)])
                    .chain(theirs)
                    .collect()
            }
            false => origin.met.clone(),
        };
        let mut others = origin
            .founders
            .iter()
            .filter(|it| ![self.me, to].contains(it.0));
        let pending = others.find(|it| matches!(it.1, Contact::Pending(_)));
        Some(History {
            founders: origin.founders.keys().copied().collect(),
            disks,
            is_member,
            waits_for: pending.map(|it| *it.0).filter(|_| !is_member),
        })
    }

    /// Whether links are restricted to members, and the sender of this greeting is none.
    ///
    /// This node may have missed a registration, and needs its controller to learn of it. So a voter counts
    /// as a member too, unless it is a founder that has never joined.
    pub fn excludes(&self, theirs: &Hello) -> bool {
        let has_joined = theirs.history.as_ref().is_some_and(|it| it.is_member);
        let is_voter = has_joined && self.voters().any(|voter| voter == theirs.node);
        let members = self.only_members.as_ref();
        members.is_some_and(|it| !it.contains(&theirs.node)) && !is_voter && !mutant("A87")
    }

    /// Compares the greetings, and remembers what the other one shows. `is_conclusive`: the other node
    /// admits this one if the comparison does.
    pub fn admit(
        &mut self,
        mine: &Hello,
        theirs: &Hello,
        is_conclusive: bool,
    ) -> Result<(), Rejection> {
        let result = compare(mine, theirs);
        let is_foreign = matches!(
            result,
            Err(Rejection::Founders { .. } | Rejection::History(_))
        );
        if let Some(contact) = self.contact(theirs.node).filter(|_| is_conclusive) {
            *contact = match is_foreign {
                true => Contact::Pending(None),
                false => Contact::Agreed,
            };
        }
        let is_new = !self.is_member();
        if let Some((origin, history)) = self.origin.as_mut().zip(theirs.history.as_ref())
            && is_new
            && history.is_member
            && !is_foreign
            && !mutant("C22")
        {
            origin.met.clone_from(&history.disks);
        }
        result
    }
}

fn compare(mine: &Hello, theirs: &Hello) -> Result<(), Rejection> {
    let peer = theirs.node;
    let histories = mine.history.as_ref().zip(theirs.history.as_ref());
    if let Some((my, their)) = histories {
        // Between members the history decides: in older data, their founders may differ.
        let is_any_new = !my.is_member || !their.is_member;
        let are_founders = !my.founders.is_empty() && !their.founders.is_empty();
        if is_any_new && are_founders && my.founders != their.founders && !mutant("C20") {
            let (theirs, mine) = (their.founders.clone(), my.founders.clone());
            return Err(Rejection::Founders { peer, theirs, mine });
        }
        let are_known = !my.disks.is_empty() && !their.disks.is_empty();
        if are_known && !my.disks.iter().any(|it| their.disks.contains(it)) && !mutant("C21") {
            return Err(Rejection::History(peer));
        }
    }
    if theirs.recorded_disks.iter().any(|disk| *disk != mine.disk) {
        return Err(Rejection::MyDisk(peer));
    }
    if mine.recorded_disks.iter().any(|disk| *disk != theirs.disk) {
        return Err(Rejection::TheirDisk(peer));
    }
    let Some((my, their)) = histories.filter(|it| !it.0.is_member && !it.1.is_member) else {
        return Ok(());
    };
    let is_replaced = |(node, disk): &(NodeId, DiskId)| {
        [mine, theirs]
            .iter()
            .any(|it| it.node == *node && it.disk != *disk)
    };
    if my.disks.iter().chain(&their.disks).any(is_replaced) {
        return Err(Rejection::Founded(peer));
    }
    match my.waits_for.or(their.waits_for).filter(|_| !mutant("C23")) {
        Some(founder) => Err(Rejection::Waiting { founder }),
        None => Ok(()),
    }
}
