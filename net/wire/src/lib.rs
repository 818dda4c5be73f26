//! The Kafka wire protocol without I/O: borrowed, bounded, allocation-free decoding and encoding for
//! exactly the versions that are offered.
//!
//! Message types are generated at build time from `schema/*.txt`. One type serves both directions:
//! decoding borrows from the frame, arrays are checked once and then walked in place ([`Array`]);
//! encoding takes the same type over slices. A decoder allocates nothing and never panics, whatever
//! the bytes; an array that claims more elements than the frame has bytes is refused before it is
//! walked. Policy (what to do with a message) is the broker's.
//!
//! [`fetch_response`] is written by hand, because record bytes are spliced in by the sender and never
//! pass through an encoder. [`records`], [`batch_walk`] and [`compression`] look inside record batches.
//! [`text`] mends what is not UTF-8.

#![forbid(unsafe_code)]

pub mod acks;
pub mod answer_text;
pub mod array;
pub mod batch_walk;
pub mod compression;
pub mod current_leader;
pub mod entries;
pub mod error;
pub mod fetch_response;
pub mod header;
pub mod offered;
pub mod pack;
#[cfg(feature = "patterns")]
pub mod pattern;
pub mod produce_head;
pub mod produce_request;
pub mod produce_response;
pub mod reader;
pub mod record_stream;
pub mod record_walk;
pub mod records;
pub mod stored;
pub mod text;
pub mod unpack;
pub mod writer;

mod prelude {
    pub use highwater_base::TopicId;

    pub use crate::array::{Array, Element};
    pub use crate::error::{DecodeError, EncodeError};
    pub use crate::reader::Reader;
    pub use crate::writer::{
        Fixed, TagWriter, put_array, put_bytes, put_no_tags, put_nullable_array,
        put_nullable_bytes, put_nullable_string, put_nullable_struct, put_string,
    };
}

#[allow(clippy::all, unused_imports, unused_mut)]
mod generated {
    use super::prelude;

    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

pub use acks::Acks;
pub use array::Array;
pub use error::{DecodeError, EncodeError};
pub use generated::*;
pub use reader::Reader;

/// A configuration key of brokers that is no key of Kafka's: `highwater log scrub` sets it.
pub const SCRUB_REQUESTED: &str = "log.scrub.requested.ms";
/// Another one: where a broker serves its metrics. `highwater top` reads it.
pub const OPS_LISTENER: &str = "ops.listener";
/// How the documentation of a configuration key begins that is accepted and ignored. The reason follows.
pub const NO_EFFECT: &str = "No effect: ";
/// The offsets of the group with a share group's name and this suffix say which dead letters were resent.
pub const REDRIVE_SUFFIX: &str = ".redrive";

/// The broker key that turns Highwater's balancer on or off.
pub const BALANCER_MODE: &str = "balancer.mode";
/// The broker key that takes one Highwater node out of service.
pub const NODE_MODE: &str = "node.mode";

/// The values of `action` in a PreviewDeletion request.
pub mod preview_action {
    /// Changes `settings` of the topic `name`. A null value unsets its key.
    pub const TOPIC_SETTINGS: i8 = 0;
    /// The same for the broker whose id is `name`, or for all brokers if that is empty.
    pub const BROKER_SETTINGS: i8 = 1;
    /// Deletes the topic `name`.
    pub const DELETE_TOPIC: i8 = 2;
    /// Deletes the records of the topic `name` before the offsets in `partitions`.
    pub const DELETE_RECORDS: i8 = 3;
}
