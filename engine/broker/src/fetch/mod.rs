//! Fetch: reading rounds over local and foreign partitions, long polls, sessions.
//!
//! A request becomes one [`pending::PendingFetch`]. A *round* reads every partition: those of this core at
//! once, those of other cores by message. When all have answered and there is enough (`min_bytes`),
//! an error, or no time left, the answer leaves; else the request parks, waits for its partitions'
//! high-water marks and begins another round when one moves.

pub(crate) mod answer;
mod bounds;
pub(crate) mod damage;
mod for_cores;
mod foreign_files;
pub mod nearest;
mod partition;
pub mod pending;
mod round;
pub mod session;
pub mod table;
#[cfg(test)]
mod tests;
mod waiters;
mod waiting;
