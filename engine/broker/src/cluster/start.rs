//! What a process of a cluster knows when it starts, and the file with its last vote and the nodes that
//! keep the metadata log.
//!
//! | bytes of `vote` | what |
//! |---|---|
//! | 0..8 | `HWVOTE03`; `HWVOTE02` until the cluster has version 3 |
//! | 8..12 | CRC32C of what is behind |
//! | 12..16 | term, u32 |
//! | 16..20 | the node it voted for, i32; -1 for none |
//! | 20.. | the voters: [`VoterSet::encode`] |
//! | the last 8 | only in `HWVOTE03`: [`QuorumState::last_start`], u64 |
//!
//! Numbers are little endian. `HWVOTE01` had no voters: they were those that the cluster was formatted
//! with.

use std::net::SocketAddr;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{CoreId, DiskId, Epoch, NodeId, Now};
use highwater_cluster::Registration;
use highwater_control::{Control, Start as ControlStart};
use highwater_links::Identity;
use highwater_meta::{METADATA_PARTITION, METADATA_TOPIC_ID};
use highwater_replica::{QuorumState, Vote, Voter, VoterSet};
use highwater_replicator::{Replicator, Start};
use highwater_store::{LogId, Store};

use crate::identity::NodeIdentity;

/// A metadata log that is longer gets a snapshot and loses what is before it. These are some megabytes.
pub const METADATA_RECORDS_MAX: u64 = 10_000;
/// The file in a data directory.
pub const STATE_PATH: &str = "vote";
const MAGIC: &[u8; 8] = b"HWVOTE02";
const MAGIC_WITH_START: &[u8; 8] = b"HWVOTE03";
const FORMER_MAGIC: &[u8; 8] = b"HWVOTE01";
const FORMER_BYTES: usize = 20;
/// Longest file that is read.
const STATE_BYTES_MAX: usize = 4096;
const NOBODY: i32 = -1;

/// See the module.
#[derive(Clone, Debug)]
pub struct ClusterStart {
    /// The nodes that the cluster was formatted with, and where each listens for other nodes by now.
    pub founders: Vec<(NodeId, SocketAddr)>,
    /// Where this node does.
    pub address: SocketAddr,
    pub rack: Option<String>,
    pub disk: DiskId,
    /// How often a process has started on it.
    pub starts: u64,
    /// The last vote of a former process, and the nodes that keep the metadata log.
    pub state: QuorumState,
    /// Records of the metadata log beyond which it gets a snapshot.
    pub metadata_records_max: u64,
    /// What the process says when it has joined, and clients can connect.
    pub ready_line: String,
}

/// The bytes of the file.
#[must_use]
pub fn encode_state(state: &QuorumState) -> Vec<u8> {
    let mut body = state.vote.term.0.to_le_bytes().to_vec();
    let candidate = state.vote.candidate.map_or(NOBODY, |node| node.0);
    body.extend(candidate.to_le_bytes());
    state.voters.encode(&mut body);
    body.extend(state.last_start.iter().flat_map(|it| it.to_le_bytes()));
    let magic = state.last_start.map_or(MAGIC, |_| MAGIC_WITH_START);
    let crc = highwater_base::crc::crc32c(&body).to_le_bytes();
    [&magic[..], &crc, &body].concat()
}

/// What is on this disk, or of a fresh one: no vote, and the founders as voters.
///
/// # Errors
/// The file cannot be read, or is not what was written. A node that does not know its vote may vote twice.
pub fn read_state(
    boot: &dyn BootDisk,
    founders: &[(NodeId, SocketAddr)],
) -> Result<QuorumState, String> {
    let founder = |(node, address): &(NodeId, SocketAddr)| Voter {
        node: *node,
        disk: None,
        address: *address,
    };
    let founding = |vote| QuorumState {
        vote,
        voters: VoterSet::founding(founders.iter().map(founder).collect()),
        last_start: None,
    };
    let mut bytes = [0; STATE_BYTES_MAX];
    let got = match boot.read(STATE_PATH, 0, &mut bytes) {
        Err(DiskError::NotFound) => return Ok(founding(Vote::default())),
        got => got.map_err(|error| format!("{STATE_PATH}: {error}"))?,
    };
    let former = decode_former(&bytes[..got]).map(founding);
    former.or_else(|| decode_state(&bytes[..got])).ok_or_else(|| {
        format!(
            "the file {STATE_PATH} is damaged, and with it what this node has promised in elections, or a \
             newer version has written it; if not that, see \"A lost disk\" in docs/cluster.md"
        )
    })
}

fn decode_state(bytes: &[u8]) -> Option<QuorumState> {
    let (magic, rest) = bytes.split_first_chunk()?;
    let (crc, body) = rest.split_first_chunk()?;
    if u32::from_le_bytes(*crc) != highwater_base::crc::crc32c(body) {
        return None;
    }
    let (vote, voters) = body.split_first_chunk()?;
    let (voters, rest) = VoterSet::decode(voters)?;
    let last_start = match magic {
        MAGIC if rest.is_empty() => None,
        MAGIC_WITH_START => Some(u64::from_le_bytes(rest.try_into().ok()?)),
        _ => return None,
    };
    Some(QuorumState {
        last_start,
        vote: decode_vote(*vote),
        voters,
    })
}

fn decode_former(bytes: &[u8]) -> Option<Vote> {
    let bytes: &[u8; FORMER_BYTES] = bytes.try_into().ok()?;
    let (body, crc) = bytes.split_last_chunk()?;
    let is_whole = u32::from_le_bytes(*crc) == highwater_base::crc::crc32c(body);
    let vote = body.strip_prefix(FORMER_MAGIC).filter(|_| is_whole)?;
    Some(decode_vote(vote.try_into().ok()?))
}

fn decode_vote(bytes: [u8; 8]) -> Vote {
    let [a, b, c, d, rest @ ..] = bytes;
    let candidate = i32::from_le_bytes(rest);
    Vote {
        term: Epoch(u32::from_le_bytes([a, b, c, d])),
        candidate: (candidate != NOBODY).then_some(NodeId(candidate)),
    }
}

impl ClusterStart {
    /// The replicator of a core; `metadata` is core 0's log with whether it has all that it ever
    /// acknowledged.
    pub fn replicator(
        &self,
        now: Now,
        (core, node): (CoreId, &NodeIdentity),
        store: &Store,
        metadata: Option<(LogId, bool)>,
        seed: u64,
    ) -> Replicator {
        let me = NodeId(node.config.node_id);
        let identity = Identity {
            cluster: node.cluster_id,
            node: me,
            disk: self.disk,
            starts: self.starts,
            core,
            cores: node.cores as u16,
        };
        let control = metadata.map(|(log, vouches)| {
            let start = ControlStart {
                registration: Registration {
                    node: me,
                    disk: self.disk,
                    starts: self.starts,
                    cores: node.cores as u16,
                    rack: self.rack.clone(),
                    address: self.address,
                    client_address: node.advertised.clone(),
                },
                state: self.state.clone(),
                vouches,
                election: highwater_replica::Timing::default(),
                coordination: highwater_cluster::Timing::default(),
                seed,
            };
            Control::new(now, store, log, start)
        });
        let mut replicator = Replicator::new(Start {
            identity,
            metadata: (METADATA_TOPIC_ID, METADATA_PARTITION),
            control,
            seed,
        });
        if core == CoreId(0) {
            let mut voters = self.state.voters.clone();
            for voter in &mut voters.voters {
                // The name of a host may stand for another address by now.
                let founder = self.founders.iter().find(|it| it.0 == voter.node);
                voter.address = founder.map_or(voter.address, |founder| founder.1);
            }
            replicator.know_voters(now, &voters);
        }
        replicator
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_disk::SimDisk;

    use super::*;

    fn founders() -> Vec<(NodeId, SocketAddr)> {
        let node = |node| (NodeId(node), SocketAddr::from(([10, 0, 0, 1], 9093)));
        [1, 2, 3].map(node).to_vec()
    }

    #[test]
    fn a_vote_is_read_as_it_was_written_or_not_at_all() {
        let mut disk = SimDisk::default();
        let read = |disk: &SimDisk| read_state(disk, &founders());
        let mut state = read(&disk).expect("nobody voted");
        assert_eq!(state.vote, Vote::default());
        state.voters.voters.pop();
        for candidate in [None, Some(NodeId(3))] {
            let term = Epoch(70_000);
            state.vote = Vote { term, candidate };
            disk.write_whole(STATE_PATH, &encode_state(&state))
                .expect("written");
            assert_eq!(read(&disk), Ok(state.clone()));
        }
        let whole = encode_state(&state);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 4;
            disk.write_whole(STATE_PATH, &damaged).expect("written");
            assert!(read(&disk).is_err(), "byte {at}");
        }
        for length in [0, 20, whole.len() - 1, whole.len() + 1] {
            let mut cut = whole.clone();
            cut.resize(length, 0);
            disk.write_whole(STATE_PATH, &cut).expect("written");
            assert!(read(&disk).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_vote_of_a_former_version_is_with_the_founders() {
        let mut disk = SimDisk::default();
        let mut bytes = b"HWVOTE01".to_vec();
        bytes.extend(7_u32.to_le_bytes());
        bytes.extend(2_i32.to_le_bytes());
        bytes.extend(highwater_base::crc::crc32c(&bytes).to_le_bytes());
        disk.write_whole(STATE_PATH, &bytes).expect("written");
        let state = read_state(&disk, &founders()).expect("it is whole");
        let (term, candidate) = (Epoch(7), Some(NodeId(2)));
        assert_eq!(state.vote, Vote { term, candidate });
        assert_eq!(state.voters.nodes(), [1, 2, 3].map(NodeId));
    }
}
