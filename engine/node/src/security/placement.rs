//! The addresses and the data directory that `highwater security` gives to a node.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use highwater_meta::config::cluster::PEER_PORT;
use serde::{Deserialize, Serialize};

use super::join;

const OPS_PORT: u16 = 9644;
/// Between the ports of two nodes on one host.
const PORT_STEP: usize = 10;
/// The only directory that the packaged service can write.
const SERVICE_DATA_DIR: &str = "/var/lib/highwater";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Placement {
    pub id: i32,
    pub host: String,
    pub port: u16,
    peer_port: u16,
    pub ops_port: u16,
}

/// One spelling for each host.
fn canonical(host: &str) -> &str {
    if host == "localhost" {
        "127.0.0.1"
    } else {
        host
    }
}

impl Placement {
    /// Takes the first ports that none of `others` has on this host. `port` is the first one for clients.
    pub fn new(id: i32, host: &str, port: u16, others: &[Placement]) -> Result<Placement, String> {
        let neighbors = others
            .iter()
            .filter(|it| canonical(&it.host) == canonical(host));
        let mut taken =
            Vec::from_iter(neighbors.flat_map(|it| [it.port, it.peer_port, it.ops_port]));
        let mut take = |first: u16| {
            let free = (first..=u16::MAX)
                .step_by(PORT_STEP)
                .find(|it| !taken.contains(it));
            taken.extend(free);
            free.ok_or(format!(
                "no port is left for node {id} on {host}; choose a lower --port"
            ))
        };
        Ok(Placement {
            id,
            host: host.into(),
            port: take(port)?,
            peer_port: take(PEER_PORT)?,
            ops_port: take(OPS_PORT)?,
        })
    }

    pub fn is_loopback(&self) -> bool {
        canonical(&self.host)
            .parse()
            .is_ok_and(|it: IpAddr| it.is_loopback())
    }

    fn shares_host(&self, all: &[Placement]) -> bool {
        all.iter()
            .any(|it| it.id != self.id && canonical(&it.host) == canonical(&self.host))
    }

    /// Otherwise the node finds its address by itself, also where clients know it by a foreign one.
    pub fn needs_peer_address(&self, all: &[Placement]) -> bool {
        self.is_loopback() || self.shares_host(all) || self.peer_port != PEER_PORT
    }

    pub fn peer_address(&self) -> String {
        join(&self.host, self.peer_port)
    }

    pub fn listen_address(&self, port: u16) -> String {
        let any = if self.host.contains(':') {
            "::"
        } else {
            "0.0.0.0"
        };
        join(
            if self.is_loopback() {
                canonical(&self.host)
            } else {
                any
            },
            port,
        )
    }

    /// `chosen` is `--data-dir`. Without it, a node on loopback keeps its data in `output`, the directory
    /// of the generated files, so that any user can start it.
    pub fn data_dir(&self, all: &[Placement], chosen: Option<&Path>, output: &Path) -> PathBuf {
        let own = format!("data-{}", self.id);
        let base = match chosen {
            None if self.is_loopback() => return output.join(own),
            None => Path::new(SERVICE_DATA_DIR),
            Some(path) => path,
        };
        let is_shared = self.shares_host(all) || self.is_loopback() && all.len() > 1;
        if is_shared {
            base.join(own)
        } else {
            base.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(hosts: &[&str], port: u16) -> Vec<Placement> {
        let mut all = Vec::new();
        for (host, id) in hosts.iter().zip(1..) {
            all.push(Placement::new(id, host, port, &all).expect("ports are left"));
        }
        all
    }

    #[test]
    fn only_nodes_on_one_host_get_other_ports_and_directories() {
        let all = place(&["a", "b", "b", "localhost", "127.0.0.1"], 9094);
        let expected = [
            (9094, false, "/var/lib/highwater"),
            (9094, true, "/var/lib/highwater/data-2"),
            (9104, true, "/var/lib/highwater/data-3"),
            (9094, true, "/out/data-4"),
            (9104, true, "/out/data-5"),
        ];
        for (node, (port, needs_peer_address, data_dir)) in all.iter().zip(expected) {
            assert_eq!(
                (node.port, node.needs_peer_address(&all)),
                (port, needs_peer_address)
            );
            assert_eq!(
                node.data_dir(&all, None, Path::new("/out")),
                Path::new(data_dir)
            );
        }
    }

    #[test]
    fn the_port_for_peers_yields_to_that_for_clients() {
        let all = place(&["a"], PEER_PORT);
        assert_eq!(all[0].peer_address(), "a:9103");
        assert!(all[0].needs_peer_address(&all));
    }
}
