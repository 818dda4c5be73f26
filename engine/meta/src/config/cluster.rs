//! The node keys that concern a cluster.

use std::net::{IpAddr, SocketAddr};

use super::node::{ConfigError, NodeConfig, wrong};
use super::{advertised, balancer};

/// Where a node listens for other nodes, unless its address has a port.
pub const PEER_PORT: u16 = 9093;
const SEEDS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const ADDRESS_ALLOWED: &str = "HOST or HOST:PORT at which other nodes can reach a node";

/// An address for other nodes as `HOST:PORT`, in the one spelling in which nodes compare it.
#[must_use]
pub fn peer_address(text: &str) -> Option<String> {
    let (host, port) = advertised::parse(text.trim())?;
    let port = port.unwrap_or(PEER_PORT);
    Some(match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{}:{port}", host.to_ascii_lowercase()),
    })
}

/// The host, without brackets, and the port of an address for other nodes.
#[must_use]
pub fn host_and_port(address: &str) -> Option<(String, u16)> {
    advertised::parse(address).map(|(host, port)| (host, port.unwrap_or(PEER_PORT)))
}

impl NodeConfig {
    /// The seeds, as [`peer_address`] spells them.
    #[must_use]
    pub fn seed_addresses(&self) -> Vec<String> {
        self.seeds
            .iter()
            .filter_map(|it| peer_address(it))
            .collect()
    }

    pub(super) fn check_cluster(&self) -> Result<(), ConfigError> {
        let (timeout_ms, election_ms) = (self.node_timeout_ms, self.controller_election_timeout_ms);
        if !(400..=60_000).contains(&timeout_ms) {
            return wrong("node_timeout_ms", timeout_ms, "400 to 60000");
        }
        if !(150..=30_000).contains(&election_ms) {
            return wrong(
                "controller_election_timeout_ms",
                election_ms,
                "150 to 30000",
            );
        }
        if !(1..=1024).contains(&self.replication_window_mb) {
            return wrong(
                "replication_window_mb",
                self.replication_window_mb,
                "1 to 1024",
            );
        }
        if !balancer::MODES.contains(&&self.balancer_mode[..]) {
            return wrong("balancer_mode", &self.balancer_mode[..], "auto, on or off");
        }
        if !(100..=3_600_000).contains(&self.balancer_delay_ms) {
            return wrong(
                "balancer_delay_ms",
                self.balancer_delay_ms,
                "100 to 3600000",
            );
        }
        if !balancer::MODES.contains(&&self.healing_mode[..]) {
            return wrong("healing_mode", &self.healing_mode[..], "auto, on or off");
        }
        if !balancer::HEALING_DELAYS_MS.contains(&self.healing_delay_ms) {
            return wrong(
                "healing_delay_ms",
                self.healing_delay_ms,
                "1000 to 31536000000",
            );
        }
        if self.balancer_bytes_per_second == 0 {
            return wrong("balancer_bytes_per_second", 0, "1 or more");
        }
        self.check_discovery()
    }

    fn check_discovery(&self) -> Result<(), ConfigError> {
        let (name, seeds) = (&self.cluster_name[..], self.seed_addresses());
        if name.len() > NAME_BYTES_MAX
            || !name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
        {
            return wrong(
                "cluster_name",
                name,
                "up to 64 of the characters a-z A-Z 0-9 . _ -",
            );
        }
        if let Some(seed) = self.seeds.iter().find(|it| peer_address(it).is_none()) {
            return wrong("seeds", &seed[..], ADDRESS_ALLOWED);
        }
        if seeds.len() > SEEDS_MAX || (0..seeds.len()).any(|at| seeds[..at].contains(&seeds[at])) {
            return wrong("seeds", seeds, "a list of up to 16 different addresses");
        }
        if !self.peer_address.is_empty() && peer_address(&self.peer_address).is_none() {
            return wrong("peer_address", &self.peer_address[..], ADDRESS_ALLOWED);
        }
        match (name.is_empty(), seeds.is_empty()) {
            (true, false) => wrong("cluster_name", name, "a name, because seeds is set"),
            (false, true) => wrong(
                "seeds",
                seeds,
                "at least one address, because cluster_name is set",
            ),
            (true, true) | (false, false) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(name: &str, seeds: &str) -> Result<Vec<String>, String> {
        let sets = [
            ("cluster_name".into(), name.into()),
            ("seeds".into(), seeds.into()),
        ];
        NodeConfig::load(None, [], &sets)
            .map(|it| it.seed_addresses())
            .map_err(|it| it.to_string())
    }

    #[test]
    fn seeds_get_one_spelling_and_unusable_ones_are_rejected() {
        assert_eq!(
            load("a", "N1, n2:7,0::1").expect("valid"),
            ["n1:9093", "n2:7", "[::1]:9093"]
        );
        for seeds in ["", "n1,N1:9093", "0.0.0.0", "n1:0", "1@n1:9093", "n1;n2"] {
            assert!(load("a", seeds).expect_err(seeds).starts_with("seeds is"));
        }
        for name in ["", "a b"] {
            assert!(
                load(name, "n1")
                    .expect_err(name)
                    .starts_with("cluster_name is")
            );
        }
    }
}
