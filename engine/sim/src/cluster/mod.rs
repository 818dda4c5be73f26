//! Three nodes of production shards, the network between them, and clients with the driver that programs
//! use, in virtual time.
//!
//! | file | what |
//! |---|---|
//! | `world` | what happens, what goes wrong, and how a run ends |
//! | `profile`, `counts` | what a run has most of, and what it has had |
//! | `node` | a data directory, and how a process starts on it |
//! | `lan` | the client driver's runtime: its sockets, its time, its tasks |
//! | `guests` | what clients do |
//! | `deleter` | a client that deletes records, which have to stay deleted |
//! | `mover` | an operator who moves partitions |
//! | `replacer` | an operator of a node whose disk is gone |
//! | `rot` | bits that flip on a disk |
//! | `promises` | what clients were told, and what has to hold of it |

pub mod counts;
mod deleter;
mod guests;
mod lan;
mod mover;
mod node;
pub mod profile;
mod promises;
mod replacer;
mod rot;
pub mod world;
