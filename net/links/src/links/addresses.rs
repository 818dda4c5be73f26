//! Where other nodes are dialled. A node's last known IP address is tried first, so a cluster works without
//! its name servers. Its host name is looked up whenever dialling fails.
//!
//! An unspecified IP address means that only the name is known. It is never dialled.

use std::net::SocketAddr;

use highwater_base::{NodeId, Now};
use highwater_port::Outbox;

use super::{Known, Links};
use crate::redial::Redial;

/// The least time between two lookups of one name.
const LOOKUP_MS: u64 = 250;

/// The name of a node, and its lookups.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// `HOST:PORT`.
    name: Option<String>,
    /// The address in the metadata.
    announced: Option<SocketAddr>,
    pub cores: u16,
    pub is_in_doubt: bool,
    /// `u64::MAX` during a lookup.
    look_up_at_ns: u64,
}

impl Host {
    fn announce(&mut self, address: SocketAddr) {
        self.announced = Some(address);
        self.is_in_doubt = address.ip().is_unspecified();
    }

    /// Of several addresses, the one that the node has announced; otherwise each in turn.
    fn choose(&self, addresses: &[SocketAddr], last: Option<SocketAddr>) -> Option<SocketAddr> {
        let next = addresses
            .iter()
            .skip_while(|it| Some(**it) != last)
            .nth(1)
            .or(addresses.first());
        self.announced
            .filter(|it| addresses.contains(it))
            .or(next.copied())
    }
}

impl Known {
    pub(super) fn move_to(&mut self, now: Now, address: SocketAddr) {
        if self.address.replace(address) != Some(address) && self.link.is_none() {
            self.redial = Redial::now(now);
        }
    }
}

impl Links {
    /// Another node listens here, with so many cores. Those that have partitions in common with this core
    /// are dialled until they are linked.
    pub fn know(&mut self, now: Now, node: NodeId, address: SocketAddr, cores: u16) {
        assert!(node != self.me.node, "a node has no link to itself");
        let host = self.hosts.entry(node).or_default();
        host.announce(address);
        host.cores = cores;
        let address = self
            .address(node)
            .filter(|_| address.ip().is_unspecified())
            .unwrap_or(address);
        self.choose_lanes(now, node, address);
    }

    /// A node has left for good: it is dialled no more, and may come back with another disk.
    pub fn forget(&mut self, node: NodeId) {
        self.admission.forget(node);
        self.hosts.remove(&node);
        let known = self
            .known
            .iter_mut()
            .filter(|known| known.target.peer.node == node);
        known.for_each(|known| known.address = None);
    }

    /// A node was configured with this `HOST:PORT`, where the host may be an IP address.
    pub fn know_name(&mut self, now: Now, node: NodeId, name: &str) {
        let host = self.hosts.entry(node).or_default();
        if let Ok(address) = name.parse() {
            if host.name.take().is_some() {
                self.redirect(now, node, address);
            }
        } else if host.name.as_deref() != Some(name) {
            (host.name, host.look_up_at_ns) = (Some(name.to_owned()), 0);
        }
    }

    /// Where a node is dialled at present.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let addresses = self.known.iter().filter(|it| it.target.peer.node == node);
        addresses
            .filter_map(|it| it.address)
            .find(|it| !it.ip().is_unspecified())
    }

    /// A node is probably here. If it is not, the greeting shows that.
    pub fn redirect(&mut self, now: Now, node: NodeId, address: SocketAddr) {
        let dialled = self
            .known
            .iter_mut()
            .filter(|it| it.target.peer.node == node && it.address.is_some());
        dialled.for_each(|it| it.move_to(now, address));
    }

    /// Dials the lanes that are due.
    pub(super) fn dial<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        for at in 0..self.known.len() {
            let known = &self.known[at];
            let is_due = known.dial_at_ns().is_some_and(|at_ns| now.reached(at_ns));
            let Some(address) = known.address.filter(|_| is_due) else {
                continue;
            };
            let target = known.target;
            let is_unresolved = address.ip().is_unspecified();
            if is_unresolved || !self.has_room_for(target) {
                self.known[at].redial.fail(now, &mut self.prng);
                self.hosts.entry(target.peer.node).or_default().is_in_doubt |= is_unresolved;
            } else {
                self.known[at].redial.due_ns = None;
                out.connect(address, target.ticket());
            }
        }
    }

    pub(super) fn look_up_names<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        for host in self
            .hosts
            .values_mut()
            .filter(|it| it.is_in_doubt && now.reached(it.look_up_at_ns))
        {
            if let Some(name) = &host.name {
                out.resolve(name.clone());
                (host.is_in_doubt, host.look_up_at_ns) = (false, u64::MAX);
            }
        }
    }

    /// A lookup has ended. If it has failed, the last known address stays.
    pub fn resolved(&mut self, now: Now, name: &str, addresses: &[SocketAddr]) {
        let waiting = self
            .hosts
            .iter()
            .filter(|it| it.1.look_up_at_ns == u64::MAX && it.1.name.as_deref() == Some(name));
        for node in Vec::from_iter(waiting.map(|it| *it.0)) {
            let (last, host) = (self.address(node), self.hosts.entry(node).or_default());
            host.look_up_at_ns = now.plus_ms(LOOKUP_MS);
            match host.choose(addresses, last) {
                Some(address) => self.redirect(now, node, address),
                None if last.is_none() => self.admission.unreachable(node),
                None => {}
            }
        }
    }
}
