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
use crate::places::{PlaceLimits, Places, spare_places};
use crate::receive_budget::{RESERVE_SHARES, ReceiveBudget};

/// How many connections of each class the process has; clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenConnections {
    clients: Arc<AtomicUsize>,
    peers: Arc<AtomicUsize>,
    client_places: Places,
    peer_places: Places,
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
    pub places: Places,
    pub place_limits: PlaceLimits,
    pub receive_budget: ReceiveBudget,
    counts: Cell<ClassCounts>,
}

impl Classes {
    pub fn new(config: &ReactorConfig, open: OpenConnections) -> Classes {
        let place_limits = PlaceLimits {
            connections_max: config.connections_max,
            per_principal_max: config.connections_per_principal_max,
            pending_max: config.security.pending_max,
            pending_per_address_max: config.security.pending_per_address_max,
        };
        Classes {
            by_address: open.by_address,
            per_address_max: config.connections_per_address_max,
            clients: Class {
                open: open.clients,
                connections_max: config.connections_max,
                limit: None,
                places: open.client_places,
                place_limits,
                receive_budget: ReceiveBudget::new(
                    config.receive_bytes_max,
                    config.receive_bytes_max / RESERVE_SHARES,
                ),
                counts: Cell::default(),
            },
            peers: Class {
                open: open.peers,
                connections_max: config.peer_connections_max,
                limit: Some(Arc::clone(&config.peer_limit)),
                places: open.peer_places,
                // Only the handshakes of peers are displaced.
                place_limits: PlaceLimits {
                    connections_max: usize::MAX,
                    ..place_limits
                },
                receive_budget: ReceiveBudget::new(config.peer_receive_bytes_max, 0),
                counts: Cell::default(),
            },
        }
    }

    /// Counts an accepted connection, or its rejection. Which clients stay is decided by `places`.
    pub fn admit(&self, info: &ConnectionInfo) -> Result<(), Full> {
        let class = self.of(info.class);
        let spare = match info.class {
            ConnectionClass::Client => 2 * spare_places(class.connections_max),
            ConnectionClass::Peer => 0,
        };
        if !class.admit_beyond(spare) {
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
    /// Takes a place for one more connection; false, and counted, when there is none.
    pub fn admit(&self) -> bool {
        self.admit_beyond(0)
    }

    fn admit_beyond(&self, spare: usize) -> bool {
        let before = self.open.fetch_add(1, Ordering::Relaxed);
        if before < self.connections_max().saturating_add(spare) {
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
