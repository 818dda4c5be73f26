//! A connection as a service sees it: its id, its two ends, why it ended.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use highwater_base::NodeId;
use highwater_base::account::Party;

/// One connection; unique within its core while the process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// What kind of program is at the other end. Each class has bounds of its own, so that neither can
/// use up what the other needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionClass {
    /// A producer, a consumer, a tool.
    Client,
    /// Another node of the cluster.
    Peer,
}

/// The two ends of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionInfo {
    pub class: ConnectionClass,
    /// The address of the other end.
    pub peer: SocketAddr,
    pub local: SocketAddr,
    /// Index of the listener that accepted it; `None` where this node has connected.
    pub listener: Option<usize>,
    /// The node that the certificate of a peer names.
    pub certified_node: Option<NodeId>,
}

impl ConnectionInfo {
    /// The party of the connection while it has no principal.
    #[must_use]
    pub fn party(&self) -> Party {
        match self.class {
            ConnectionClass::Peer => Party::Peers,
            ConnectionClass::Client => Party::Address(self.peer.ip().to_canonical()),
        }
    }

    /// A client's connection that only exists in memory.
    #[must_use]
    pub fn in_memory() -> ConnectionInfo {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        ConnectionInfo {
            class: ConnectionClass::Client,
            peer: address,
            local: address,
            listener: Some(0),
            certified_node: None,
        }
    }
}

/// Who has logged in. The connections of one principal have one share of the node's connections and memory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal {
    pub name: Arc<str>,
    /// A super user gets a few connections even on a full node.
    pub is_super: bool,
}

/// What ends connections; those of clients are counted by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseKind {
    /// The other end closed it.
    Client,
    /// The network failed, or the machine at the other end.
    Network,
    /// TLS has failed, or only one end uses it.
    Tls,
    /// The other end speaks HTTP.
    Http,
    /// A frame's length is impossible.
    FrameLength,
    /// A request cannot be understood, or is refused as a whole.
    Request,
    /// A large frame did not arrive in time.
    Late,
    /// The client has sent no request for too long.
    Idle,
    /// A login has failed, has expired, or was not completed in time.
    Login,
    /// The client sent or read too slowly while its memory was needed.
    Stalled,
    /// Its principal or address exceeded its share of connections or memory.
    Share,
}

impl CloseKind {
    /// All of them, in the order in which they are counted.
    pub const ALL: [CloseKind; 11] = [
        CloseKind::Client,
        CloseKind::Network,
        CloseKind::Tls,
        CloseKind::Http,
        CloseKind::FrameLength,
        CloseKind::Request,
        CloseKind::Late,
        CloseKind::Idle,
        CloseKind::Login,
        CloseKind::Stalled,
        CloseKind::Share,
    ];

    /// Its name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CloseKind::Client => "client",
            CloseKind::Network => "network",
            CloseKind::Tls => "tls",
            CloseKind::Http => "http",
            CloseKind::FrameLength => "frame_length",
            CloseKind::Request => "request",
            CloseKind::Late => "late",
            CloseKind::Idle => "idle",
            CloseKind::Login => "login",
            CloseKind::Stalled => "stalled",
            CloseKind::Share => "share",
        }
    }
}

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloseReason {
    kind: CloseKind,
    words: String,
}

impl CloseReason {
    /// What is wrong with a request, in words.
    #[must_use]
    pub fn new(words: impl Into<String>) -> CloseReason {
        CloseReason::of(CloseKind::Request, words)
    }

    /// The same, of any kind.
    #[must_use]
    pub fn of(kind: CloseKind, words: impl Into<String>) -> CloseReason {
        CloseReason {
            kind,
            words: words.into(),
        }
    }

    /// What it is counted as.
    #[must_use]
    pub fn kind(&self) -> CloseKind {
        self.kind
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words)
    }
}
