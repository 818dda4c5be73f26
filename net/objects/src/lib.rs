//! The bucket of tiered storage: a cloud's object store or a directory behind the
//! [`highwater_tiering::Bucket`] port, and the threads that run jobs on it.
//!
//! ```text
//!  job ─▶ objects ─────────▶ store ─▶ object_store ─▶ responses ──────▶ http
//!         admits, retries             signs           counts, judges    paces, times out
//! ```
#![forbid(unsafe_code)]

mod buckets;
mod credentials;
mod directory;
mod failure;
mod http;
mod location;
mod objects;
mod providers;
mod responses;
mod retries;
mod store;
#[cfg(test)]
mod tests;
mod threads;
mod uploads;

pub use buckets::Buckets;
pub use location::Location;
pub use objects::Objects;
pub use providers::azure::parse_keys as parse_azure_keys;
pub use providers::s3::parse_keys;
pub use threads::{Deliver, Threads};

/// No code panics while it holds one of this crate's locks.
fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no holder has panicked")
}
