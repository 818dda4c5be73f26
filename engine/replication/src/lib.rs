//! One core's part in replication: its replicas, its links to other nodes, and on core 0 the control plane.
//!
//! ```text
//!  frames, metadata records, time          ┌──▶ Links ─────────▶ frames
//!  ───────────────────────────▶ Replicator ┼──▶ Replicas ──────▶ the store
//!          ▲                      │    ▲   └──▶ ControlPlane (core 0)
//!          └── host's queue ◀─ Effect  └─ Mail from other cores
//! ```
//!
//! The host, a shard, owns the store, the metadata image and the clock, and lends them for each call in a
//! [`Step`]. It appends clients' records and metadata records itself.
//!
//! No call loops over its own consequences. It queues them as [`Effect`]s, and the host passes each to
//! [`Replicator::observe`] before it acts on it. The host empties the queue before its next input.

#![forbid(unsafe_code)]

mod control_plane;
mod disputes;
mod early_leads;
mod effect;
mod generations;
mod gossip;
mod health;
mod in_sync;
mod invariants;
mod isolation;
mod linking;
mod local;
mod observing;
mod outbox;
mod producer_repair;
mod receiving;
mod repair;
mod replicas;
mod replicator;
mod sending;
mod sweep;
mod validation;

pub use control_plane::doubts::Doubts;
pub use control_plane::{ControlPlane, ControlPlaneStart};
pub use effect::Channel;
pub use effect::{Effect, Mail, Rejection, ReplicatorJob, Step};
pub use health::{CoreHealth, HealthCondition};
pub use highwater_gossip::{Liveness, Rumour};
pub use in_sync::NodeSync;
pub use isolation::Contact;
pub use outbox::{ControlMessage, Outbox, Sent, ToSend};
pub use repair::Repaired;
pub use replicas::Replicas;
pub use replicas::batches::{Batches, CorruptBatch};
pub use replicas::throttle::{Limits, ThrottledBy};
pub use replicator::{Replicator, Start, Tuning};

#[cfg(test)]
fn at_ms(ms: u64) -> highwater_base::Now {
    highwater_base::Now {
        monotonic_ns: ms * 1_000_000,
        wall_ms: 0,
    }
}
