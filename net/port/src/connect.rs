//! How a connection that a service wanted did not come about.

use std::net::SocketAddr;

/// An address that could not be connected to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to {address}: {cause}")]
pub struct ConnectError {
    pub address: SocketAddr,
    pub cause: ConnectFailure,
}

/// Why a connection was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectFailure {
    /// The machine is there, and no program listens at the port.
    #[error("connection refused")]
    Refused,
    /// No route leads to the machine, or a router reports that it is gone.
    #[error("host or network unreachable")]
    Unreachable,
    /// No reply came within the time limit.
    #[error("no reply within {limit_ms} ms")]
    TimedOut { limit_ms: u64 },
    /// This node has as many connections to peers, or is making as many at once, as it may.
    #[error("{limit} connections to peers are open or being opened, and no more are allowed")]
    TooMany { limit: usize },
    /// Any other error, in the system's words.
    #[error("{0}")]
    System(String),
}
