//! Finds the address at which other nodes reach this one, so that all nodes can share one configuration.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use highwater_base::Now;
use highwater_meta::config::NodeConfig;
use highwater_meta::config::cluster::{PEER_PORT, host_and_port};

use crate::boot::BootError;

const CLIENT_PORT: u16 = 9092;
const LOOK_UP_EVERY: Duration = Duration::from_millis(500);
/// A seed whose name does not resolve may be this node. After this time the node assumes that it is not.
const UNRESOLVED_MS: u64 = 10_000;
/// The same for a node that knows its address, and only looks for another spelling of it.
const ALIAS_MS: u64 = 500;
/// What Debian's `/etc/hosts` gives a machine's own name. Other hosts know its real address.
const OWN_NAME: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// Where this node listens for other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnAddress {
    /// `HOST:PORT`.
    pub name: String,
    pub bound: SocketAddr,
}

/// The default port for clients, on the host of an address for other nodes.
pub(crate) fn client_address(peer_address: &str) -> String {
    format!(
        "{}:{CLIENT_PORT}",
        peer_address
            .rsplit_once(':')
            .map_or(peer_address, |it| it.0)
    )
}

pub(crate) fn is_local(address: &SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
        && (address.ip().is_loopback()
            || source_towards(*address) == Some(address.ip())
            || !allows_foreign_binds())
}

/// Hosts with floating addresses allow a socket to be bound to any address.
fn allows_foreign_binds() -> bool {
    ["ipv4", "ipv6"].iter().any(|it| {
        std::fs::read(format!("/proc/sys/net/{it}/ip_nonlocal_bind"))
            .is_ok_and(|it| it.starts_with(b"1"))
    })
}

/// Connecting a datagram socket sends nothing.
fn source_towards(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if other.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket
        .connect(other)
        .and_then(|()| socket.local_addr())
        .ok()
        .map(|it| it.ip())
}

impl OwnAddress {
    fn new(name: &str, mut bound: SocketAddr) -> OwnAddress {
        if bound.ip() == OWN_NAME && name.parse::<SocketAddr>().is_err() {
            bound.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        OwnAddress {
            name: name.to_owned(),
            bound,
        }
    }

    /// With seeds, clients reach the node on this host too, unless that is configured otherwise.
    pub fn apply_to(&self, config: &mut NodeConfig) {
        config.peer_address.clone_from(&self.name);
        if config.seeds.is_empty() {
            return;
        }
        let is_default = !config.origins.contains_key("listen") && config.listener.is_empty();
        if is_default {
            config.listen = SocketAddr::new(self.bound.ip(), CLIENT_PORT).to_string();
        }
        let is_wildcard = config
            .listen
            .parse::<SocketAddr>()
            .is_ok_and(|it| it.ip().is_unspecified());
        if config.advertised.is_empty() && (is_default || is_wildcard) {
            config.advertised = host_and_port(&self.name).unwrap_or_default().0;
        }
    }
}

/// Keeps looking names up until it is dropped, each on a thread of its own, so that none delays another.
pub(crate) struct Locator {
    /// This node's address, if it is configured or stored.
    own: Option<String>,
    seeds: Vec<String>,
    found: Arc<Mutex<BTreeMap<String, Vec<SocketAddr>>>>,
    started: Now,
}

impl Locator {
    pub fn start(own: Option<String>, seeds: Vec<String>) -> Result<Locator, BootError> {
        let locator = Locator {
            own,
            seeds,
            found: Arc::default(),
            started: highwater_reactor::now(),
        };
        for name in locator.seeds.iter().chain(&locator.own) {
            let (name, found) = (name.clone(), Arc::downgrade(&locator.found));
            let look_up = move || loop {
                let addresses = name.to_socket_addrs().into_iter().flatten().collect();
                match found.upgrade() {
                    Some(it) => it
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(name.clone(), addresses),
                    None => return,
                };
                #[allow(clippy::disallowed_methods)] // This thread is no core.
                std::thread::sleep(LOOK_UP_EVERY);
            };
            std::thread::Builder::new()
                .name("hw-resolver".into())
                .spawn(look_up)
                .map_err(BootError::of)?;
        }
        Ok(locator)
    }

    fn addresses(&self, name: &str) -> Vec<SocketAddr> {
        let looked_up = || {
            self.found
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .get(name)
                .cloned()
        };
        name.parse()
            .map(|it| vec![it])
            .ok()
            .or_else(looked_up)
            .unwrap_or_default()
    }

    pub fn seed_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.seeds.iter().flat_map(|it| self.addresses(it))
    }

    /// Whether all seeds resolve, or were waited for long enough.
    fn knows_seeds(&self, patience_ms: u64) -> bool {
        self.seeds.iter().all(|it| !self.addresses(it).is_empty())
            || highwater_reactor::now().reached(self.started.plus_ms(patience_ms))
    }

    fn local(&self, name: &str) -> Option<OwnAddress> {
        // All nodes have to choose the same family.
        let local = self
            .addresses(name)
            .into_iter()
            .filter(is_local)
            .min_by_key(SocketAddr::is_ipv6);
        local.map(|bound| OwnAddress::new(name, bound))
    }

    /// This node's address, spelled as in the seeds if it is one of them.
    ///
    /// # Errors
    /// Why it is not known yet.
    pub fn own_address(&self) -> Result<OwnAddress, String> {
        // Before the addresses are read, because a lookup may end in between.
        let knows_seeds = self.knows_seeds(if self.own.is_some() {
            ALIAS_MS
        } else {
            UNRESOLVED_MS
        });
        let mut seeds = Vec::from_iter(self.seeds.iter().filter_map(|it| self.local(it)));
        if let Some(name) = &self.own {
            let own = self.local(name).ok_or(format!(
                "this node's address {name} does not lead to this machine; check it, or set peer_address"
            ))?;
            if !self.seeds.contains(name) && !knows_seeds {
                return Err("looking up the seeds".to_owned());
            }
            let alias = seeds
                .into_iter()
                .find(|it| it.bound == own.bound && !self.seeds.contains(name));
            return Ok(alias.unwrap_or(own));
        } else if seeds.len() > 1 {
            return Err(
                "several seeds are on this machine; set peer_address to the one of this node"
                    .to_owned(),
            );
        }
        let source = self
            .seed_addresses()
            .filter_map(source_towards)
            .min_by_key(IpAddr::is_ipv6);
        let routed = source
            .filter(|_| knows_seeds)
            .map(|ip| SocketAddr::new(ip, PEER_PORT));
        let own = seeds
            .pop()
            .or(routed.map(|it| OwnAddress::new(&it.to_string(), it)));
        own.ok_or_else(|| {
            "a seed does not resolve, or no route leads to any; check seeds, or set peer_address"
                .to_owned()
        })
    }
}
