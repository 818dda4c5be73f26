//! The simulated world: nodes made of production shards, their disks, the network and
//! clients, on one thread in virtual time.
//!
//! Every event is drawn from one seed, so a run repeats exactly. Faults happen while clients work. Then the
//! faults stop, all work has to finish, and the [`oracle`] compares what is stored with what clients were
//! told.
//!
//! | file | what |
//! |---|---|
//! | `plan` | the seed, the profile, and what is left out of a run |
//! | `shape` | what a seed decides before the run: nodes, topic, clients, which faults are allowed |
//! | `world` | the run: time, faults, directed situations, final checks |
//! | `node`, `durable` | the startup of a process; the bytes that it must not change |
//! | `corruption` | changes to the files of a disk |
//! | `client` | clients on raw connections, which pipeline requests and check each response |
//! | `programs` | clients that use the client library's driver, as applications do |
//! | `lan` | the tasks, timers and sockets of all clients |
//! | `scene` | what the world and its clients share |
//! | `oracle` | the guarantees |
//! | `counts` | what has happened, so that nothing stays untried |
//! | `parallel` | runs many plans |
//! | `shrink` | makes a failing run small |

#![forbid(unsafe_code)]

mod bucket;
mod client;
mod corruption;
pub mod counts;
mod durable;
mod lan;
mod node;
pub mod oracle;
pub mod parallel;
pub mod plan;
mod programs;
mod scene;
mod shape;
pub mod shrink;
mod stock;
pub mod world;
