//! A datagram of gossip. Numbers are little endian.
//!
//! | bytes | what |
//! |---|---|
//! | 0 | 1, the version of this layout |
//! | 1..17 | the id of the cluster |
//! | 17..21 | the node that sends it, i32 |
//! | 21..29 | up to where that has applied the metadata log, i64 |
//! | 29..31 | how many of its cores stand still, u16 |
//! | 31.. | a message of `foca`, encoded by `postcard` |

use highwater_base::{ClusterId, NodeId, Offset};

const LAYOUT: u8 = 1;

/// What a node says of itself with every datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Up to where it has applied the metadata log.
    pub applied: Offset,
    pub stalled_cores: u16,
}

pub(crate) fn encode(cluster: ClusterId, from: NodeId, status: Status, message: &[u8]) -> Vec<u8> {
    let parts: [&[u8]; 6] = [
        &[LAYOUT],
        &cluster.0,
        &from.0.to_le_bytes(),
        &status.applied.0.to_le_bytes(),
        &status.stalled_cores.to_le_bytes(),
        message,
    ];
    parts.concat()
}

/// `None` when it is of another layout or cluster, or too short.
pub(crate) fn decode(cluster: ClusterId, bytes: &[u8]) -> Option<(NodeId, Status, &[u8])> {
    let rest = bytes.strip_prefix(&[LAYOUT])?.strip_prefix(&cluster.0)?;
    let (from, rest) = rest.split_first_chunk()?;
    let (applied, rest) = rest.split_first_chunk()?;
    let (stalled_cores, message) = rest.split_first_chunk()?;
    let status = Status {
        applied: Offset(i64::from_le_bytes(*applied).max(0)),
        stalled_cores: u16::from_le_bytes(*stalled_cores),
    };
    Some((NodeId(i32::from_le_bytes(*from)), status, message))
}
