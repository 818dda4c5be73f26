//! What the checkpointer and its host exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::NodeId;

use super::messages::{Key, Place, Request, Response, Ticket};
use crate::TierError;
use crate::checkpoint::Checkpoint;
use crate::host::Config;

const CALL_MS: u64 = 250;
/// [`Timing::absence_ms`] outlasts a failover, and twice the longest backoff of an upload.
const ABSENCE_MS_MIN: u64 = 5000;
const ABSENCE_CHECKS_MIN: u64 = 40;

/// The times of a checkpointer.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// From the start of one round to the start of the next.
    pub interval_ms: u64,
    /// The timeout of a call to a core.
    pub call_ms: u64,
    /// The longest pause between two polls of the uploads, and the shortest between two rounds.
    pub poll_ms: u64,
    /// The longest pause after a void round.
    pub retry_ms: u64,
    /// A partition is left out after it has been unavailable, or has not finished its upload, for so long.
    pub absence_ms: u64,
}

impl Timing {
    pub fn of(config: &Config) -> Timing {
        let absence_ms_min = ABSENCE_MS_MIN.max(ABSENCE_CHECKS_MIN * config.check_ms);
        Timing {
            interval_ms: config.interval_ms,
            call_ms: CALL_MS,
            poll_ms: config.check_ms,
            retry_ms: (config.interval_ms / 10).max(4 * config.check_ms),
            absence_ms: config.interval_ms.max(absence_ms_min),
        }
    }
}

/// The part that a partition has in a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Of `__transaction_state`.
    Coordinator,
    /// Of `__consumer_offsets`.
    Offsets,
    /// Of a tiered topic.
    Records,
}

/// One partition in a [`Survey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surveyed {
    pub key: Key,
    pub kind: Kind,
    pub leader: Option<Place>,
    pub epoch: u32,
}

/// What the metadata says, from a moment on at which the controller has applied its whole log.
///
/// Its entries may show different moments. A round relies only on those that are equal in the surveys
/// before and after its samples, and all of those held while it sampled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Every topic, with the number of its directory if it is being uploaded.
    pub topics: BTreeMap<[u8; 16], Option<u32>>,
    /// In the same order in each survey, and ascending within a topic.
    pub partitions: Vec<Surveyed>,
    /// Of the metadata log. A standalone node has none.
    pub voters: Vec<NodeId>,
    pub first_epoch: u32,
    /// A catalog of this version or a later one knows these topics.
    pub catalog_version: u64,
    /// `transaction.max.timeout.ms`
    pub transaction_ms_max: u64,
}

impl Survey {
    /// The ids and numbers of the topics that are being uploaded.
    pub(super) fn uploaded_topics(&self) -> impl Iterator<Item = ([u8; 16], u32)> {
        let topics = self.topics.iter();
        topics.filter_map(|(&id, &number)| Some((id, number?)))
    }
}

/// An input of the checkpointer.
#[derive(Debug)]
pub enum Input {
    Tick,
    /// The checkpointer may visit so many partitions, at least one.
    Slice(usize),
    Surveyed(Survey),
    Response(Ticket, Response),
    /// The result of [`Output::Load`] or [`Output::Publish`].
    Stored(Result<Option<Checkpoint>, TierError>),
}

/// What the checkpointer's host has to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Respond with [`Input::Surveyed`].
    Survey,
    /// Respond with [`Input::Slice`] in a later turn.
    Slice,
    /// The request and its response may be lost, delayed or repeated.
    Send(Place, Ticket, Request),
    /// Read the bucket's last checkpoint.
    Load,
    /// Write the checkpoint once the bucket has a catalog of this version.
    Publish {
        checkpoint: Arc<Checkpoint>,
        catalog_version: u64,
    },
    /// For the log: the new checkpoint lacks these partitions.
    LeftOut(Vec<Key>),
    /// For the log: a round has failed.
    Void { why: Void, in_a_row: u32 },
}

/// Why a round has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Void {
    #[error("a partition is unavailable, is slow to respond, or has changed its leader")]
    Unavailable(Key),
    #[error("a partition was compacted or has changed its leader before its upload")]
    NotUploaded(Key),
    #[error("the topics have changed meanwhile")]
    TopicsChanged,
    #[error("no majority has confirmed this controller")]
    Unconfirmed,
    #[error("{0}")]
    Bucket(TierError),
}
