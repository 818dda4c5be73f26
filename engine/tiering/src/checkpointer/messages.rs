//! The messages between the checkpointer and the cores of all nodes. Their encoding is part of the peer
//! protocol, so variants may only be added at the end.

use highwater_base::{CoreId, NodeId};
use serde::{Deserialize, Serialize};

use crate::checkpoint::PartitionCut;
use crate::format::{Flaw, require};

/// The partitions in one request, which bounds the turn that serves it.
pub const PAGE_PARTITIONS: usize = 256;
/// No request makes a core hold commits for longer.
pub const HOLD_MS_MAX: u64 = 4000;

/// One core of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub node: NodeId,
    pub core: CoreId,
}

/// A partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub topic: [u8; 16],
    pub partition: u32,
}

/// Identifies a round. A later round has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoundId {
    pub term: u32,
    /// By the controller's monotonic clock.
    pub began_ns: u64,
}

/// Pairs a response with its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub round: RoundId,
    pub call: u64,
}

/// A partition as the controller knows it. A core responds for it only if it knows the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Led {
    pub key: Key,
    pub epoch: u32,
    /// The number of its directory in the bucket. Coordinators have none.
    pub number: Option<u32>,
}

/// A log at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The start of the local log.
    pub start: i64,
    /// Its `lineage` counts only if `is_uploaded`.
    pub cut: PartitionCut,
    pub is_uploaded: bool,
}

/// The offsets of a [`Sample`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sampled {
    pub start: i64,
    /// The first offset of its open transactions, or else `end`.
    pub stable_end: i64,
    pub end: i64,
}

impl Sampled {
    pub fn new(start: i64, cut: &PartitionCut) -> Sampled {
        let firsts = cut.open.iter().map(|open| open.first_offset);
        Sampled {
            start,
            stable_end: firsts.fold(cut.end, i64::min),
            end: cut.end,
        }
    }
}

/// A sample that the bucket has to get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub led: Led,
    pub sampled: Sampled,
    /// The leader has responded [`Progress::Pending`] before. Another flush would make another object.
    pub is_flushed: bool,
}

/// How far an [`Upload`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// A transaction of the sample is still open, and only stable records are uploaded.
    Undecided,
    Pending,
    Uploaded {
        lineage: Option<u32>,
    },
    /// The leader has changed, or the log was rewritten before the bucket had the sample.
    Lost,
}

/// From the checkpointer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Decide no commit for `limit_ms`. Respond when no commit marker is under way, or after `drain_ms`.
    Hold {
        drain_ms: u64,
        limit_ms: u64,
    },
    Sample(Vec<Led>),
    /// End the hold, and report on these partitions of `__transaction_state`.
    Release(Vec<Led>),
    /// To a voter of the metadata log.
    Term,
    Upload(Vec<Upload>),
}

/// To the checkpointer. Lists are in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// With the partitions that still lack a commit marker.
    Held {
        unmarked: Vec<Key>,
    },
    Sampled(Vec<Option<Sample>>),
    /// Whether each coordinator has held its commits all the time.
    Released(Vec<bool>),
    Term(u32),
    Uploading(Vec<Progress>),
}

/// One message between two cores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Envelope {
    Request {
        core: u16,
        ticket: Ticket,
        request: Request,
    },
    /// For core 0.
    Response { ticket: Ticket, response: Response },
}

impl Envelope {
    /// The core that it is for.
    pub fn core(&self) -> CoreId {
        match self {
            Envelope::Request { core, .. } => CoreId(*core),
            Envelope::Response { .. } => CoreId(0),
        }
    }

    pub fn encode(&self, prefix: &[u8]) -> Vec<u8> {
        let mut bytes = prefix.to_vec();
        postcard::to_extend(self, &mut bytes).expect("a vector grows");
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Envelope, Flaw> {
        let envelope =
            postcard::from_bytes(bytes).or(Err(Flaw::Corrupt("it cannot be decoded")))?;
        let is_valid = match &envelope {
            Envelope::Request { request, .. } => match request {
                Request::Hold { drain_ms, limit_ms } => {
                    (*drain_ms..=HOLD_MS_MAX).contains(limit_ms)
                }
                Request::Sample(page) | Request::Release(page) => page.len() <= PAGE_PARTITIONS,
                Request::Upload(page) => page.len() <= PAGE_PARTITIONS,
                Request::Term => true,
            },
            Envelope::Response {
                response: Response::Sampled(samples),
                ..
            } => samples.iter().flatten().all(|sample| sample.cut.is_valid()),
            Envelope::Response { .. } => true,
        };
        require(is_valid, "a field is out of range").and(Ok(envelope))
    }
}
