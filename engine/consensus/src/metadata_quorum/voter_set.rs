//! The nodes that keep the metadata log, and elect its leader among themselves.
//!
//! They change one at a time, so that any majority of the old ones meets any of the new ones. The leader
//! decides, and a set has its own order: the term in which it came to be and a number that counts changes.
//! Whoever has a later one votes for nobody with an earlier one. It is the protocol of Schultz, Dardik and
//! Tripakis, "Design and Analysis of a Logless Dynamic Reconfiguration Protocol" (OPODIS 2021): the set is
//! no record of the log, but lies beside the vote, and every node passes it on.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use highwater_base::{DiskId, Epoch, NodeId};

use crate::metadata_quorum::ballot::Vote;

/// Three are usual, and four for a moment.
const VOTERS_MAX: usize = 16;
/// Of a voter: node, disk, address, port, and two zeros.
const VOTER_BYTES: usize = 40;

/// Which of two sets is the later one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetVersion {
    /// Of the leader that has it. 0 as long as nobody was elected.
    pub term: Epoch,
    /// How often the voters have changed.
    pub number: u32,
}

/// One of the nodes that keep the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voter {
    pub node: NodeId,
    /// The disk that has its votes and its log: with another one it is no voter. Not known before the node
    /// has joined for the first time.
    pub disk: Option<DiskId>,
    /// Where it listens for other nodes.
    pub address: SocketAddr,
}

/// All of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterSet {
    pub version: SetVersion,
    pub voters: Vec<Voter>,
}

/// What must outlast a process that votes, written as one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    pub vote: Vote,
    pub voters: VoterSet,
    /// The last start on this disk whose process has asked to join the cluster, where that is kept.
    pub last_start: Option<u64>,
}

impl VoterSet {
    /// Those that a cluster is formatted with.
    #[must_use]
    pub fn founding(voters: Vec<Voter>) -> VoterSet {
        VoterSet {
            version: SetVersion::default(),
            voters,
        }
    }

    /// Appends it as other nodes get it, and as it lies on the disk: term, number and count, then the
    /// voters. Numbers are little endian. An unknown disk is sixteen zeros, an IPv4 address the one that
    /// IPv6 has for it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.version.term.0.to_le_bytes());
        out.extend(self.version.number.to_le_bytes());
        out.extend((self.voters.len() as u32).to_le_bytes());
        for voter in &self.voters {
            let address = match voter.address.ip() {
                IpAddr::V4(address) => address.to_ipv6_mapped(),
                IpAddr::V6(address) => address,
            };
            out.extend(voter.node.0.to_le_bytes());
            out.extend(voter.disk.unwrap_or_default().0);
            out.extend(address.octets());
            out.extend(voter.address.port().to_le_bytes());
            out.extend([0; 2]);
        }
    }

    /// Reads what [`VoterSet::encode`] has written at the front of some bytes, and returns the rest. `None`
    /// for anything else.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<(VoterSet, &[u8])> {
        let (head, rest) = bytes.split_first_chunk::<12>()?;
        let (numbers, _) = head.as_chunks::<4>();
        let [term, number, count] = [0, 1, 2].map(|at| u32::from_le_bytes(numbers[at]));
        let count = count as usize;
        let (voters, rest) = rest.split_at_checked(count.min(VOTERS_MAX + 1) * VOTER_BYTES)?;
        let (voters, _) = voters.as_chunks::<VOTER_BYTES>();
        let voters: Vec<Voter> = voters.iter().map(decode_voter).collect::<Option<_>>()?;
        let is_twice = (1..voters.len()).any(|at| {
            let same = |other: &Voter| other.node == voters[at].node;
            voters[..at].iter().any(same)
        });
        let version = SetVersion {
            term: Epoch(term),
            number,
        };
        let is_right = (1..=VOTERS_MAX).contains(&count) && !is_twice;
        is_right.then_some((VoterSet { version, voters }, rest))
    }

    /// A voter by its node.
    #[must_use]
    pub fn voter(&self, node: NodeId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.node == node)
    }

    /// Whether a node votes with this disk.
    #[must_use]
    pub fn has(&self, node: NodeId, disk: DiskId) -> bool {
        let voter = self.voter(node);
        voter.is_some_and(|voter| voter.disk.is_none_or(|known| known == disk))
    }

    /// The nodes alone.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.voters.iter().map(|voter| voter.node).collect()
    }

    /// Whether any majority of these voters meets any of the others: at most one comes or goes.
    #[must_use]
    pub fn is_next_to(&self, others: &[Voter]) -> bool {
        let has = |voters: &[Voter], one: &Voter| {
            let mut same = voters.iter().filter(|voter| voter.node == one.node);
            same.any(|voter| voter.disk == one.disk || voter.disk.is_none() || one.disk.is_none())
        };
        let gone = self.voters.iter().filter(|voter| !has(others, voter));
        let new = others.iter().filter(|voter| !has(&self.voters, voter));
        gone.count() + new.count() <= 1 && !others.is_empty()
    }
}

fn decode_voter(bytes: &[u8; VOTER_BYTES]) -> Option<Voter> {
    let (node, rest) = bytes.split_first_chunk()?;
    let (disk, rest) = rest.split_first_chunk()?;
    let (address, rest) = rest.split_first_chunk::<16>()?;
    let node = i32::from_le_bytes(*node);
    let address = Ipv6Addr::from(*address).to_canonical();
    let port = u16::from_le_bytes([rest[0], rest[1]]);
    (0..NodeId::LIMIT).contains(&node).then(|| Voter {
        node: NodeId(node),
        disk: Some(DiskId(*disk)).filter(|disk| *disk != DiskId::default()),
        address: SocketAddr::new(address, port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(node: i32, disk: Option<u8>) -> Voter {
        Voter {
            node: NodeId(node),
            disk: disk.map(|disk| DiskId([disk; 16])),
            address: SocketAddr::from(([10, 0, 0, node as u8], 9093)),
        }
    }

    #[test]
    fn one_voter_comes_or_goes_at_a_time() {
        let [one, two, three] = [1, 2, 3].map(|node| voter(node, Some(1)));
        let set = VoterSet::founding(vec![one, two]);
        assert!(set.is_next_to(&[one, two, three]));
        assert!(set.is_next_to(&[two]));
        assert!(set.is_next_to(&[two, one]));
        assert!(!set.is_next_to(&[two, three]));
        let other_disk = voter(2, Some(2));
        assert!(!set.is_next_to(&[one, other_disk]), "it has other records");
        let founding = VoterSet::founding(vec![voter(1, None), voter(2, None)]);
        assert!(
            founding.is_next_to(&[one, two]),
            "their disks are known now"
        );
        let alone = VoterSet::founding(vec![one]);
        assert!(!alone.is_next_to(&[]));
    }

    #[test]
    fn a_set_is_read_as_it_was_written_or_not_at_all() {
        let mut set = VoterSet::founding(vec![voter(1, Some(1)), voter(2, None)]);
        set.version.number = 70_000;
        set.voters[1].address = "[fe80::1]:9093".parse().expect("an address");
        let mut bytes = Vec::new();
        set.encode(&mut bytes);
        bytes.push(9);
        assert_eq!(VoterSet::decode(&bytes), Some((set.clone(), &[9][..])));
        for length in 0..bytes.len() - 1 {
            assert_eq!(VoterSet::decode(&bytes[..length]), None, "{length} bytes");
        }
        let refuse = |voters: Vec<Voter>| {
            let mut bytes = Vec::new();
            VoterSet::founding(voters).encode(&mut bytes);
            assert_eq!(VoterSet::decode(&bytes), None);
        };
        refuse(vec![voter(1, None), voter(1, Some(2))]);
        refuse(Vec::new());
        refuse((0..17).map(|node| voter(node, None)).collect());
        refuse(vec![voter(-1, None)]);
    }

    #[test]
    fn a_node_votes_with_its_disk_only() {
        let set = VoterSet::founding(vec![voter(1, Some(1)), voter(2, None)]);
        let has = |node, disk| set.has(NodeId(node), DiskId([disk; 16]));
        assert!(has(1, 1) && !has(1, 2) && has(2, 2) && !has(3, 1));
    }
}
