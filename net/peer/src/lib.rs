//! What nodes send each other: one frame for everything that a turn has for another node, whatever
//! partitions it is of.
//!
//! ```text
//!  0  u32  length of what follows, big endian, as in front of every frame of the Kafka protocol
//!  4  u32  CRC32C of the entries
//!  8  u32  bytes of the entries
//! 12       entries: a kind (u8) and its fields
//!          record batches that entries tell of, back to back, each with its own CRC
//! ```
//!
//! All other numbers are little endian. A single record of 1 KiB costs 34 bytes beside itself.
//!
//! | kind | entry | fields |
//! |---|---|---|
//! | 1 | lead | alias u32, topic id 16, partition i32, epoch u32, `first`, `end`, `committed`, epochs |
//! | 2 | acknowledgement | alias u32, epoch u32, held u32, durable i64, end i64, resend u8 |
//! | 3 | commit | alias u32, upto i64, log start i64 |
//! | 4 | outbid | alias u32, epoch u32, promised u32 |
//! | 5 | batches | alias u32, bytes u32, committed i32 |
//! | 6 | fence | number u32, then topic id 16, partition i32, epoch u32 of each |
//! | 7 | fenced | topic id 16, partition i32, epoch u32, node i32, registration u64, position, state u8 |
//! | 8, 9 | refused, abandoned | topic id 16, partition i32, epoch u32, promised u32 |
//! | 10 | ballot | its kind u8, term u32, then by kind a position, a time u64, the version of the voters |
//! | 11 | table | bytes u32, a flatbuffer: `schema/control.fbs` |
//! | 12, 13 | request, reply | ticket u64, bytes u32, what the hosts of the two nodes understand |
//! | 14 | confirm | alias u32, round u64 |
//! | 15 | confirmed | alias u32, epoch u32, round u64 |
//! | 16 | in sync | u8: whether the sender's replicas have all that their leaders had when they came |
//! | 17, 18 | ask, answer | question u64: whether the other node is there, and that it is |
//! | 20 | propose | topic id 16, partition i32, node i32, registration u64, epoch u32, a quorum |
//! | 21 | voters | who keeps the metadata log: `highwater_consensus::VoterSet::encode` |
//! | 22 | missing | topic id 16, partition i32, offset i64: the sender's log is damaged from there on |
//! | 23 | found | topic id 16, partition i32, offset i64, u8: 0 where it is damaged as well, bytes u32 |
//! | 24 | digest | topic id 16, partition i32, from i64, to i64, checksum u32 |
//! | 25 | first offset | offset i64, then a *batches* entry that begins there |
//! | 26 | corrupt | topic id 16, partition i32, offset i64 of a corrupt batch |
//! | 27 | producers request | topic id 16, partition i32, the leader's first offset i64 |
//! | 28 | producers | the same, then bytes u32: the producer state before that offset |
//! | 29 | sync state | two lists, each a number u32, then topic id 16, partition i32 |
//! | 30 | detached | u8, whether the sender has lost contact with the controller |
//! | 31 | generation | topic id 16, partition i32, a status |
//! | 32 | producers at base | the same, then bytes u32: the producer state there |
//! | 33 | piece request | topic id 16, partition i32, a piece |
//! | 34 | piece | the same, u8: 0 sent, 1 busy, 2 absent, 3 corrupt, then bytes u32 |
//! | 35 | call | bytes u32, a call to a leader or its reply, for any core |
//!
//! A *generation* is a base i64, a counter u32 and a nonce u32. A *status* is a generation, an epoch u32,
//! the log start i64, the aged base i64 and flags u8. A *piece* is a generation, a file's base offset i64
//! (-1 for the manifest), a position u32 and a length u32; its bytes follow the entries, as batches do.
//!
//! A *position* is an epoch u32 and an end i64, a *version* a term u32 and a number u32. A connection
//! begins with one table from each side, a [`Hello`].
//!
//! The *state* of a fenced log is 0 in doubt, 1 whole, 2 with a damaged tail.
//!
//! The three offsets of a *lead* are i64. Its epochs are their number (u32), then epoch u32 and first
//! offset i64 of each.
//!
//! An *alias* stands for a partition for as long as the connection lasts. The leader gives it with a
//! *lead*, ascending from 0, and what it sends under it is of the epoch of the last one. The committed end
//! of *batches* counts from the offset of their first record.

#![deny(unsafe_code)]

mod control;
#[allow(
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    missing_docs,
    unsafe_code,
    unused,
    deprecated
)]
mod control_generated;
mod election;
mod fields;
mod frame;
mod generation;
mod hello;
mod lane;
mod partition_map;

pub use frame::{Entries, Entry, Frame};
pub use generation::{GenerationEntry, GenerationStatus, PieceName, Refusal};
pub use hello::{Hello, History, PROTOCOL, Stranger};
pub use lane::Lane;
pub use partition_map::PartitionMap;

/// Bytes in front of the entries.
pub const HEADER_BYTES: usize = 12;
/// The largest first frame of a connection, which holds a [`Hello`].
pub const GREETING_BYTES_MAX: usize = 16 << 10;
/// A larger frame is rejected. It holds the largest batch that any `frame_bytes_max` admits, behind others.
pub const FRAME_BYTES_MAX: usize = (1 << 30) + (4 << 20);

/// A frame that no node sends. The connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the frame ends within {0}")]
    Truncated(&'static str),
    #[error("the CRC of the entries is {said:#010x}, their bytes give {found:#010x}")]
    Crc { said: u32, found: u32 },
    #[error("an entry has the unknown kind {0}")]
    Kind(u8),
    #[error("alias {0} stands for no partition, or for another one")]
    Alias(u32),
    #[error("a table is none of those in schema/control.fbs")]
    Table,
    #[error("a quorum of {0} among {1} voters, or one that is named twice")]
    Quorum(usize, usize),
    #[error("a list of {0} partitions is too long, or not sorted")]
    List(usize),
    #[error("{0} bytes of batches belong to no entry")]
    Surplus(usize),
}
