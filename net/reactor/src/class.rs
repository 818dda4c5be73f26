//! What the connections of one class share: how many there may be in the process, and the memory
//! for their large frames on a core.
//!
//! Clients and peers have nothing of this in common. So a flood of large produce requests never
//! keeps replicas from being sent what they wait for, and a peer that comes back never finds all
//! places taken.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use highwater_port::{ClassCounts, ConnectionClass, ConnectionInfo};

use crate::config::ReactorConfig;
use crate::pending_logins::PendingLogins;
use crate::receive_budget::ReceiveBudget;

/// How many connections of each class the process has; clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenConnections {
    clients: Arc<AtomicUsize>,
    peers: Arc<AtomicUsize>,
    pending: PendingLogins,
    /// Clients by address. It is locked only to accept and to close a connection.
    by_address: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// The limit that a new connection has met: its setting, and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full(pub &'static str, pub usize);

/// Both classes on one core.
#[derive(Debug)]
pub(crate) struct Classes {
    clients: Class,
    peers: Class,
    pub pending: PendingLogins,
    by_address: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    per_address_max: usize,
}

/// One class on one core.
#[derive(Debug)]
pub(crate) struct Class {
    /// Connections of the process.
    open: Arc<AtomicUsize>,
    connections_max: usize,
    /// See [`ReactorConfig::peer_limit`].
    limit: Option<Arc<AtomicUsize>>,
    pub receive_budget: ReceiveBudget,
    counts: Cell<ClassCounts>,
}

impl Classes {
    pub fn new(config: &ReactorConfig, open: OpenConnections) -> Classes {
        Classes {
            by_address: open.by_address,
            pending: open.pending,
            per_address_max: config.connections_per_address_max,
            clients: Class::new(
                open.clients,
                config.connections_max,
                config.receive_bytes_max,
            ),
            peers: Class {
                limit: Some(Arc::clone(&config.peer_limit)),
                ..Class::new(
                    open.peers,
                    config.peer_connections_max,
                    config.peer_receive_bytes_max,
                )
            },
        }
    }

    /// Takes a place for an accepted connection. A rejection is counted.
    pub fn admit(&self, info: &ConnectionInfo) -> Result<(), Full> {
        let class = self.of(info.class);
        if !class.admit() {
            return Err(Full("connections_max", class.connections_max()));
        }
        if self.count_address(info, 1) > self.per_address_max {
            self.leave(info);
            class.count(|counts| counts.connections_refused += 1);
            return Err(Full("connections_per_address_max", self.per_address_max));
        }
        Ok(())
    }

    /// Gives the place of a connection back, on whichever core it ends.
    pub fn leave(&self, info: &ConnectionInfo) {
        self.of(info.class).leave();
        self.count_address(info, -1);
    }

    /// Returns the new number of client connections from the address; 0 for a peer.
    fn count_address(&self, info: &ConnectionInfo, change: isize) -> usize {
        if info.class == ConnectionClass::Peer {
            return 0;
        }
        let mut counts = self
            .by_address
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let address = info.peer.ip().to_canonical();
        let count = counts
            .remove(&address)
            .unwrap_or(0)
            .strict_add_signed(change);
        counts.extend((count > 0).then_some((address, count)));
        count
    }

    pub fn of(&self, class: ConnectionClass) -> &Class {
        match class {
            ConnectionClass::Client => &self.clients,
            ConnectionClass::Peer => &self.peers,
        }
    }
}

impl Class {
    fn new(open: Arc<AtomicUsize>, connections_max: usize, receive_bytes_max: usize) -> Class {
        Class {
            open,
            connections_max,
            limit: None,
            receive_budget: ReceiveBudget::new(receive_bytes_max),
            counts: Cell::default(),
        }
    }

    /// Takes a place for one more connection; false, and counted, when there is none.
    pub fn admit(&self) -> bool {
        let before = self.open.fetch_add(1, Ordering::Relaxed);
        if before < self.connections_max() {
            return true;
        }
        self.leave();
        self.count(|counts| counts.connections_refused += 1);
        false
    }

    /// Gives the place of a connection back, on whichever core that is.
    pub fn leave(&self) {
        let before = self.open.fetch_sub(1, Ordering::Relaxed);
        assert!(before > 0, "every connection that leaves was admitted");
    }

    /// Connections of the process.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub fn connections_max(&self) -> usize {
        let limit = self
            .limit
            .as_ref()
            .map_or(usize::MAX, |it| it.load(Ordering::Relaxed));
        self.connections_max.min(limit)
    }

    pub fn count(&self, add: impl FnOnce(&mut ClassCounts)) {
        let mut counts = self.counts.get();
        add(&mut counts);
        self.counts.set(counts);
    }

    pub fn counts(&self) -> ClassCounts {
        ClassCounts {
            receive_waits: self.receive_budget.waits(),
            ..self.counts.get()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_that_is_full_takes_no_place_of_the_other() {
        let config = ReactorConfig {
            connections_max: 1,
            peer_connections_max: 2,
            ..ReactorConfig::default()
        };
        let open = OpenConnections::default();
        let cores = [0, 1].map(|_| Classes::new(&config, open.clone()));
        let [clients, peers] = [ConnectionClass::Client, ConnectionClass::Peer];
        assert!(cores[0].of(clients).admit());
        assert!(!cores[1].of(clients).admit(), "all cores count together");
        assert!(cores[0].of(peers).admit() && cores[1].of(peers).admit());
        assert!(!cores[0].of(peers).admit());
        cores[1].of(clients).leave();
        assert!(cores[0].of(clients).admit());
        assert_eq!(
            (cores[0].of(clients).open(), cores[0].of(peers).open()),
            (1, 2)
        );
        let refused = cores.map(|core| core.of(clients).counts().connections_refused);
        assert_eq!(refused, [0, 1]);
    }

    #[test]
    fn the_service_moves_the_limit_of_peers_within_their_descriptors() {
        let config = ReactorConfig {
            peer_connections_max: 5,
            ..ReactorConfig::default()
        };
        let classes = Classes::new(&config, OpenConnections::default());
        let peers = classes.of(ConnectionClass::Peer);
        for (limit, open) in [(2, 2), (4, 4), (9, 5)] {
            config.peer_limit.store(limit, Ordering::Relaxed);
            while peers.admit() {}
            assert_eq!(peers.open(), open);
        }
    }
}
