//! The connections of one core to cores of the other nodes in its cluster: who dials whom, when again, and
//! which of two connections counts.
//!
//! ```text
//!  due ──dial──▶ under way ──connected──▶ greeting ──their Hello──▶ linked
//!   ▲                │                       │                        │
//!   └── later ───────┴──── refused, lost ────┴──────── lost ──────────┘
//! ```
//! On nodes with equally many cores each core is linked to its equal. Where there are more on one of
//! them, it is linked to all those that have partitions in common with it ([`Links::know`]). A node
//! listens at one address for all of its cores; the greeting says which one is meant.
//!
//! Two cores 0 have two links. The *control lane* carries heartbeats, votes and metadata, so that they
//! never wait behind records. The *data lane* is dialled once the control lane is up.
//!
//! Both ends dial, because only who dials learns that nobody listens any more, which is the fastest sign
//! that a process has ended. So two connections may come about. If their greetings cross, both ends keep
//! the one that the node with the lower id has dialled. Of two that the same node has dialled they keep the
//! later one, and a process that has started since replaces all that was before it.
//!
//! A link that breaks and one that is replaced are the same to the host: what was sent on it may not have
//! arrived, and on the next one everything begins anew ([`highwater_peer::Lane`]). Whoever has nothing to
//! say sends an empty frame now and then; a link on which no byte arrives for too long is closed, and
//! dialled until the node answers. A frame never arrives after one that was sent later to the same lane.
//!
//! Nodes are linked only if they belong to the same history of the cluster: see `admission`. A node
//! with older data is not linked to nodes that could still serve with that data: see `links::versions`.

#![forbid(unsafe_code)]

mod admission;
mod link;
mod links;
mod redial;

pub use link::{Backlog, Delivery, Link, RECEIPT};
pub use links::{Event, Identity, Links, Peer, Process, Received, Shortage};
