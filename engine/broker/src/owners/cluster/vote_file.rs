//! The file with a node's last vote and the nodes that keep the metadata log, and its spare.
//!
//! A vote counts as durable when both have it. The spare is believed when the last run that served has kept
//! it: a release without spares, or a full disk, leaves an old one.
//!
//! | bytes of `vote` | what |
//! |---|---|
//! | 0..8 | `HWVOTE03`; `HWVOTE02` until the node first asks to join |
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
use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId};
use highwater_consensus::{QuorumState, Vote, Voter, VoterSet};
use highwater_store::Superblock;
use highwater_store::spare::Spare;

/// The file in a data directory.
const STATE_PATH: &str = "vote";
const MAGIC: &[u8; 8] = b"HWVOTE02";
const MAGIC_WITH_START: &[u8; 8] = b"HWVOTE03";
const FORMER_MAGIC: &[u8; 8] = b"HWVOTE01";
const FORMER_BYTES: usize = 20;
/// Longest file that is read.
const STATE_BYTES_MAX: usize = 4096;
const NOBODY: i32 = -1;

/// The paths and bytes of the file and of its spare, as a run writes them.
pub(crate) fn files(state: &QuorumState, run: u64) -> [(String, Vec<u8>); 2] {
    let content = encode_state(state);
    [
        (STATE_PATH.to_owned(), content.clone()),
        (Spare::path_of(STATE_PATH), Spare { run, content }.encode()),
    ]
}

fn encode_state(state: &QuorumState) -> Vec<u8> {
    let mut body = state.vote.term.0.to_le_bytes().to_vec();
    let candidate = state.vote.candidate.map_or(NOBODY, |node| node.0);
    body.extend(candidate.to_le_bytes());
    state.voters.encode(&mut body);
    body.extend(state.last_start.iter().flat_map(|it| it.to_le_bytes()));
    let magic = state.last_start.map_or(MAGIC, |_| MAGIC_WITH_START);
    let crc = highwater_base::crc::crc32c(&body).to_le_bytes();
    [&magic[..], &crc, &body].concat()
}

/// What is on this disk, or of a fresh one: no vote, and the founders as voters. File and spare are
/// made equal. `superblock` has noted that this run begins; its next update says that they are there.
///
/// # Errors
/// Neither can be believed. A node that does not know its vote may vote twice.
pub fn recover_state(
    boot: &mut dyn BootDisk,
    superblock: &mut Superblock,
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
    let read = boot
        .read(STATE_PATH, 0, &mut bytes)
        .map(|got| &bytes[..got]);
    let decode = |bytes| {
        decode_former(bytes)
            .map(founding)
            .or_else(|| decode_state(bytes))
    };
    let state = match (read.map(decode), Spare::read(boot, STATE_PATH)) {
        (Ok(Some(state)), _) => state,
        (Err(DiskError::NotFound), None) if !superblock.keeps_vote || mutant("B26") => {
            let state = founding(Vote::default());
            let written = boot.write_whole(STATE_PATH, &encode_state(&state));
            written.map_err(|error| format!("{STATE_PATH}: {error}"))?;
            state
        }
        (Err(error), None) if error != DiskError::NotFound => {
            return Err(format!("{STATE_PATH}: {error}"));
        }
        (_, spare) => restore(boot, spare, superblock.served_run)?,
    };
    superblock.keeps_vote = true;
    let [_, (path, spare)] = files(&state, superblock.sequence);
    if let Err(error) = boot.write_whole(&path, &spare) {
        tracing::warn!(%error, "cannot write {path}; the next vote retries");
    }
    Ok(state)
}

fn restore(
    boot: &mut dyn BootDisk,
    spare: Option<Spare>,
    served_run: u64,
) -> Result<QuorumState, String> {
    let spare = spare.filter(|spare| spare.run >= served_run || mutant("B25"));
    let state = spare
        .and_then(|spare| decode_state(&spare.content))
        .ok_or_else(|| {
            format!(
                "the file {STATE_PATH}, which holds this node's votes, is corrupt or missing, or a \
             newer version has written it; in the first two cases see \"A lost disk\" in \
             docs/operations.md"
            )
        })?;
    let written = boot.write_whole(STATE_PATH, &encode_state(&state));
    written.map_err(|error| format!("{STATE_PATH} cannot be restored: {error}"))?;
    tracing::warn!("the file {STATE_PATH} was corrupt or missing, and is restored from its spare");
    Ok(state)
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

#[cfg(test)]
mod tests {
    use highwater_base::{ClusterId, DiskId};
    use highwater_sim_disk::SimDisk;

    use super::*;

    fn founders() -> Vec<(NodeId, SocketAddr)> {
        let node = |node| (NodeId(node), SocketAddr::from(([10, 0, 0, 1], 9093)));
        [1, 2, 3].map(node).to_vec()
    }

    /// At the start that follows a run.
    fn recover(disk: &mut SimDisk, served_run: u64) -> Result<QuorumState, String> {
        let (cluster, id) = (ClusterId([1; 16]), DiskId([2; 16]));
        let mut superblock = Superblock::format(disk, cluster, NodeId(1), id).expect("written");
        (superblock.served_run, superblock.sequence) = (served_run, served_run + 2);
        recover_state(disk, &mut superblock, &founders())
    }

    #[test]
    fn a_spare_stands_in_unless_a_run_has_served_without_it() {
        let mut whole = SimDisk::default();
        let mut state = recover(&mut whole, 0).expect("nobody voted");
        state.vote.term = Epoch(9);
        for (path, bytes) in files(&state, 5) {
            whole.write_whole(&path, &bytes).expect("written");
        }
        let [mut gone, mut damaged] = [whole.clone(), whole];
        gone.remove(STATE_PATH).expect("removed");
        damaged.damage(STATE_PATH, |bytes| bytes[13] ^= 1);
        for mut disk in [gone, damaged] {
            assert!(recover(&mut disk.clone(), 7).is_err());
            assert_eq!(recover(&mut disk, 5), Ok(state.clone()));
            disk.damage("spare/vote", |bytes| bytes[13] ^= 1);
            assert_eq!(Spare::read(&disk, STATE_PATH), None);
            assert_eq!(recover(&mut disk, 7), Ok(state.clone()));
            disk.remove(STATE_PATH).expect("removed");
            assert_eq!(recover(&mut disk, 9), Ok(state.clone()));
        }
    }

    #[test]
    fn a_vote_that_is_gone_with_its_spare_refuses_the_start() {
        let (mut disk, cluster, id) = (SimDisk::default(), ClusterId([1; 16]), DiskId([2; 16]));
        Superblock::format(&mut disk, cluster, NodeId(1), id).expect("written");
        let start = |disk: &mut SimDisk| {
            let mut superblock = Superblock::open(disk).expect("it is whole");
            let run = superblock.mark_running(disk, 0).expect("written");
            let state = recover_state(disk, &mut superblock, &founders());
            state.inspect(|_| superblock.mark_serving(disk, run, 1).expect("written"))
        };
        start(&mut disk).expect("the disk is new");
        start(&mut disk).expect("it has not voted, and knows that");
        for path in [STATE_PATH, "spare/vote"] {
            disk.remove(path).expect("removed");
        }
        for _ in 0..2 {
            assert!(
                start(&mut disk)
                    .expect_err("refused")
                    .contains("A lost disk")
            );
        }
    }

    #[test]
    fn a_vote_is_read_as_it_was_written_or_not_at_all() {
        let mut disk = SimDisk::default();
        let read = |disk: &SimDisk| recover(&mut disk.clone(), 0);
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
        let state = recover(&mut disk, 0).expect("it is whole");
        let (term, candidate) = (Epoch(7), Some(NodeId(2)));
        assert_eq!(state.vote, Vote { term, candidate });
        assert_eq!(state.voters.nodes(), [1, 2, 3].map(NodeId));
    }
}
