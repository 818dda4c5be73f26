//! Fetch: a request costs what it returns, however many idle partitions and cores it names.
//!
//! A request becomes one [`pending::PendingFetch`], which borrows its connection's `subscription`. A
//! *round* reads the partitions that the subscription does not know to be quiet: those of this core at
//! once, and the others by message. The response leaves when there is enough (`min_bytes`), an error, or no
//! time left. Otherwise the fetch parks until `news` of a partition starts another round.
//!
//! Invariants, which `audit` checks against the logs:
//!
//! * Every read without an error leaves a watch with the log's owner (`watches`).
//! * The owner counts and sends its news before the turn ends in which the log changed, and so before any
//!   client can know of the change.
//! * A fetch first waits for the news that was counted when it arrived. So its response includes every
//!   change that was visible by then, as a read of all partitions would.

pub(crate) mod answer;
mod audit;
mod bounds;
pub(crate) mod damage;
mod for_cores;
mod foreign_files;
pub mod nearest;
mod news;
mod partition;
mod round;
pub mod subscription;
#[cfg(test)]
mod subscription_tests;
pub mod subscriptions;
pub mod table;
#[cfg(test)]
mod tests;
mod watches;

pub use round::FetchContext;
