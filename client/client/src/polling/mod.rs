//! A producer and a consumer that run on the caller's thread, and only while it calls `poll`.
//!
//! They are for pinned threads that never sleep. No call waits, except `poll_waiting`. Each object has its
//! own connections, so a fetch never delays a produce.
//!
//! Only a look-up of a host name, a Kerberos ticket or a token from an issuer uses another thread, which
//! ends with it. A TLS handshake and a SCRAM login take a few milliseconds of the caller's CPU.
//!
//! ```no_run
//! use highwater_client::polling::{Producer, SendError};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut producer = Producer::new("127.0.0.1:9092")?;
//! loop {
//!     match producer.claim("ticks", 8) {
//!         Ok(mut claim) => {
//!             claim.value().copy_from_slice(&42u64.to_le_bytes());
//!             claim.commit();
//!         }
//!         Err(SendError::Full | SendError::NotReady) => {}
//!         Err(error) => return Err(error.into()),
//!     }
//!     for delivery in producer.poll() {
//!         println!("record {}: {:?}", delivery.token, delivery.offset);
//!     }
//! }
//! # }
//! ```

#![deny(missing_docs)]

mod consumer;
mod executor;
mod producer;
mod sockets;

pub use consumer::Consumer;
pub use producer::{Delivery, Producer, SendError};

pub use crate::driver::Claim;

use crate::ClientError;
use crate::config::Config;
use crate::driver::any_runtime::Client;
use executor::{Executor, Polled};

/// An executor and a client for it, which connects when it is first used.
fn start(config: &Config) -> Result<(Executor, Client<Polled>), ClientError> {
    let executor = Executor::new().map_err(|error| {
        ClientError::Usage(format!(
            "cannot create an epoll descriptor: {error}; raise the limit of open files"
        ))
    })?;
    let client = Client::unconnected(&config.bootstrap_servers, config.client_settings())?;
    Ok((executor, client))
}
