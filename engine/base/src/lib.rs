//! The words every other crate shares: ids, offsets, time, error codes, bounds, aligned buffers,
//! the record-batch header and the Disk port.
//!
//! Depends on nothing of ours and never touches the operating system: no socket, file, thread,
//! clock or random source. `unsafe` is confined to [`buffer`].

#![deny(unsafe_code)]

pub mod account;
pub mod allowance;
pub mod batch_verifier;
pub mod buffer;
pub mod coordinator;
pub mod crc;
pub mod disk;
pub mod error_code;
pub mod gap;
pub mod ids;
pub mod limits;
mod lookup_map;
pub mod mutants;
pub mod partitioning;
pub mod prng;
pub mod record_batch;
pub mod spare_memory;
pub mod text;
pub mod time;
pub mod transaction;
pub mod volume;
pub mod zeros;

pub use buffer::{AlignedBuffer, BufferPool, BufferSlice, SharedBuffer, SharedSlice};
pub use error_code::ErrorCode;
pub use ids::{
    ClusterId, CoreId, Digest, DiskId, Epoch, GenerationId, NodeId, Offset, PartitionIndex,
    Position, ProducerId, TopicId,
};
pub use lookup_map::LookupMap;
pub use record_batch::{BatchHeader, BatchHeaderError};
pub use time::{Now, Timestamp};

/// Whether this build is optimised for speed and has no debug assertions, like `release` and `dist`.
pub const IS_OPTIMISED_BUILD: bool = cfg!(all(optimised, not(debug_assertions)));
