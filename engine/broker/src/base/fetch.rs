//! What connections and messages hold of fetches. `parts::fetch` has the algorithm.

pub mod consumer;
pub mod mail;
pub mod pending;
pub mod session;
