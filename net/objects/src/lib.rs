//! The bucket of tiered storage: S3 or a directory behind the [`highwater_tiering::Bucket`] port, and the
//! threads that run jobs on it.
#![forbid(unsafe_code)]

mod buckets;
mod credentials;
mod http;
mod location;
mod store;
#[cfg(test)]
mod tests;
mod threads;

pub use buckets::Buckets;
pub use credentials::parse_keys;
pub use location::Location;
pub use store::Objects;
pub use threads::{Deliver, Threads};
