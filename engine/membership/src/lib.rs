//! Which nodes belong to a cluster, and who leads each partition.
//!
//! ```text
//!  each node                                     the node that leads the metadata log
//!  ┌──────────┐  Register, Heartbeat                  ┌─────────────┐
//!  │ Member   ├─────────────────────────────────▶│             │
//!  ├──────────┤  Fenced, Refused, Abandoned      │ Controller ├── Record ──▶ metadata log ─┐
//!  │ replicas ├─────────────────────────────────▶│             │                            │
//!  │          │◀───────────────── Fence ─────────┤             │                            │
//!  └────▲─────┘                                  └──────▲──────┘                            │
//!       │ who leads                                     │                                   │
//!  ┌────┴────────────────────────────────────────────────┴─────┐                            │
//!  │ Cluster: the same on every node that has applied as much  │◀───────────────────────────┘
//!  └───────────────────────────────────────────────────────────┘
//! ```
//!
//! The metadata log decides, and nobody else. A [`Controller`] only proposes: what it writes names what it
//! rests on, and has no effect when that has changed. So two nodes that both take themselves for the
//! controller do no harm, and a new one needs to know nothing of what the former one did.
//!
//! Nodes hold leases. They say when to look for another leader, and never who may write. All of this is
//! sans-io: no socket, file or clock.

#![forbid(unsafe_code)]

mod cluster;
mod controller;
mod election;
mod leases;
mod member;
mod message;
mod metadata_voters;
mod placement;
mod record;
mod slots;
mod spreading;
mod sync_state;
mod timing;
pub mod version;

pub use cluster::{Change, Cluster, Node, PartitionRow};
pub use controller::{Controller, Output, Recovery};
pub use election::ElectionInDoubt;
pub use member::{Member, MemberState};
pub use message::{Fence, Order, Rejection, Report};
pub use metadata_voters::{Presence, VoterChange, next_voters};
pub use placement::{Placed, place, prefer_racks, rack_rank};
pub use record::{Record, Registration};
pub use slots::{SlotKinds, core_of_slot};
pub use spreading::CoreLoads;
pub use sync_state::SyncState;
pub use timing::Timing;
