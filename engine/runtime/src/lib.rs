//! Runs shards on the reactor.
//!
//! Generic code is compiled in the crate that names its types. This crate names them for the event loop, so
//! the loop is fully optimised whatever the level of `highwater-node` is.

#![forbid(unsafe_code)]

use std::net::SocketAddr;

use highwater_base::CoreId;
use highwater_broker::message::Message;
use highwater_broker::shard::Shard;
use highwater_reactor::{Ending, HeldAddresses, OutsidePost, ReactorConfig, ReactorError};

/// Recovers the shard of a core, on that core's thread.
pub type MakeShard = Box<dyn Fn(CoreId) -> Result<Shard, String> + Send + Sync>;
/// Runs once all shards have started.
pub type OnReady<'a> = Box<dyn FnOnce(&[SocketAddr], OutsidePost<Message>) + Send + 'a>;

/// Serves until the node stops.
///
/// # Errors
/// Those of [`highwater_reactor::run`].
#[inline(never)]
pub fn run(
    config: ReactorConfig,
    addresses: HeldAddresses,
    make: MakeShard,
    ready: OnReady<'_>,
) -> Result<Ending, ReactorError> {
    highwater_reactor::run(config, addresses, make, ready)
}
