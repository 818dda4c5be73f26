//! What one core of a node does for its cluster: the replicas of its logs, the links to the cores of
//! other nodes on which they speak, and on core 0 the control plane, which speaks on the same links.
//!
//! ```text
//!  frames, events of the store, records of the metadata, time
//!       │
//!       ▼                    ┌──────▶ Links ───────▶ frames
//!  Replicator ───────────────┼──────▶ Replicas ────▶ the store
//!       │       ▲            └──────▶ Control (core 0)
//!       │       └── Mail ── other cores of the node
//!       ▼
//!  Effects: a log is led here, something is committed, a record is to be written
//! ```
//!
//! Its host, the shard, owns the store, the image of the metadata and the clock, and lends them for each
//! call in a [`Step`]. The host appends what clients send to logs that are led here, and writes and
//! applies the records of the metadata log; everything else about replicas happens here.

#![forbid(unsafe_code)]

mod fitness;
mod in_sync;
mod isolation;
mod local;
mod producer_repair;
mod receiving;
mod repair;
mod replicator;
mod rumours;
mod settle;
mod step;
mod validation;

pub use fitness::{Ailment, Condition};
pub use highwater_gossip::{Liveness, Rumour};
pub use highwater_replication::{Bounds, Limits};
pub use repair::Repaired;
pub use replicator::{Replicator, Start};
pub use step::{Effect, Mail, Rejection, Step};

#[cfg(test)]
fn at_ms(ms: u64) -> highwater_base::Now {
    highwater_base::Now {
        monotonic_ns: ms * 1_000_000,
        wall_ms: 0,
    }
}
