//! Machines in memory that run the services of `net/port`, on one thread, in virtual time: their cores,
//! the disk that each has, and the network between them. Everything is drawn from one seed.
//!
//! | file | what |
//! |---|---|
//! | `machines` | turns of the cores, mail between them, what goes wrong with a machine |
//! | `network` | connections: bytes keep their order, ends learn by themselves what happened |
//! | `queue` | disk requests of a process that are under way |
//!
//! *Guests* take part in the network alone: whoever runs the machines speaks for them.
//!
//! What a service is, how its process starts, and what has to hold is the business of the test.

#![forbid(unsafe_code)]

pub mod clock;
mod machines;
pub mod network;
pub mod queue;

pub use machines::{Machines, Place, Usage, last_turn};
