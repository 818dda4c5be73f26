//! What nodes hear of each other beside their connections: who is there, whose cores stand still, and how
//! much of the metadata each has applied.
//!
//! It is SWIM (Das, Gupta and Motivala, DSN 2002) as the crate `foca` has it. A node that does not answer a
//! probe is probed through others before it is suspected, and may refute that before it is down. So gossip
//! tells a node that is gone from one that only this node cannot reach, which no connection can.
//!
//! All of it is a hint: every datagram may be lost or false. It can delay the replacement of a leader for a
//! limited time, and never causes one. Sans-io: no socket, clock or random source.
//!
//! A node without data finds its cluster through the same socket: see [`discovery`] and [`seeker`].

#![forbid(unsafe_code)]

mod datagram;
pub mod discovery;
mod gossip;
pub mod seeker;

pub use datagram::Status;
pub use gossip::{Gossip, Liveness, Rumour};
