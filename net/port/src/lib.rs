//! The port between a state machine and the machine it runs on: inputs are calls of a [`Service`],
//! what it wants done is in an [`Outbox`], facts about the surroundings are data.
//!
//! No socket, file, thread or clock is here. `net/reactor` carries an outbox out with io_uring;
//! tests and simulations run services in a [`MemoryHost`]. Of Kafka the port knows only that a file
//! range holds record batches.

#![forbid(unsafe_code)]

mod bill;
mod connect;
mod connection;
mod frame;
mod gauges;
mod machine;
mod memory_host;
mod outbox;
mod service;

pub use bill::{Bill, CHARGED_BYTES_MIN, Footprint};
pub use connect::{ConnectError, ConnectFailure};
pub use connection::{
    CloseKind, CloseReason, ConnectionClass, ConnectionId, ConnectionInfo, Principal,
};
pub use frame::{Diversion, Frame, FrameVerdict};
pub use gauges::{BoundCounts, ClassCounts, CoreCounts, CoreGauges};
pub use highwater_base::volume::{VolumeGauge, VolumeSpace};
pub use machine::MemoryLimit;
pub use memory_host::{Input, MemoryHost};
pub use outbox::{Command, DATAGRAM_BYTES_MAX, Outbox, SendPiece};
pub use service::{Service, UserSignal};
