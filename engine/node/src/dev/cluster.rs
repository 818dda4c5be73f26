//! `highwater dev --nodes N`: each node is a `highwater serve` process, so that it can be killed to watch
//! a failover.

use std::error::Error;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use highwater_meta::config::NodeConfig;
use highwater_reactor::{hold_signals, lock_data_dir, wait_for_stop};

use super::{DevArgs, greeting};
use crate::{configuration, output};

const POLL: Duration = Duration::from_millis(20);

/// Its data is thrown away, so it needs no clean stop.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs until a signal, or until all nodes have ended.
pub(super) fn run(args: &DevArgs, config: &NodeConfig) -> Result<(), String> {
    supervise(args, config).map_err(|error| error.to_string())
}

fn supervise(args: &DevArgs, config: &NodeConfig) -> Result<(), Box<dyn Error>> {
    hold_signals();
    let _lock = lock_data_dir(&config.data_dir)?;
    let (clients, peers) = free_addresses(configuration::listen_address(config)?, args.nodes)?;
    let (mut nodes, mut readers) = (Vec::new(), Vec::new());
    for (id, (listen, peer)) in (1..).zip(clients.iter().zip(&peers)) {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "serve",
            "--end-with-parent",
            "--cluster-name",
            "dev",
            "--seeds",
            &peers.join(","),
        ]);
        command.args([
            "--node-id",
            &id.to_string(),
            "--listen",
            listen,
            "--set",
            &format!("peer_address={peer}"),
        ]);
        for (key, value) in args.pairs(&config.data_dir.join(id.to_string()), &config.tier_url) {
            command.args(["--set", &format!("{key}={value}")]);
        }
        // Like a single node, it takes no settings from the environment.
        let foreign =
            std::env::vars_os().filter(|it| !it.0.to_string_lossy().starts_with("HIGHWATER_"));
        let mut child = command
            .env_clear()
            .envs(foreign)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        nodes.push(Node(child));
        readers.push(std::thread::Builder::new().spawn(move || lines.next()?.ok())?);
    }
    let has_ended = |node: &mut Node| !matches!(node.0.try_wait(), Ok(None));
    let failure = "a node did not start; its error is above";
    while !readers.iter().all(|it| it.is_finished()) {
        if wait_for_stop(POLL) {
            return Ok(());
        } else if nodes.iter_mut().any(has_ended) {
            return Err(failure.into());
        }
    }
    let (addresses, mut text) = (clients.join(","), String::new());
    for (reader, node) in readers.into_iter().zip(&nodes) {
        text += &format!(
            "{}, process {}\n",
            reader.join().ok().flatten().ok_or(failure)?,
            node.0.id()
        );
    }
    if args.print_address {
        super::announce(&addresses)?;
    } else {
        let _ = output::print(&(text + &greeting(&clients[0], &config.data_dir)));
    }
    while !wait_for_stop(10 * POLL) {
        nodes.retain_mut(|node| !has_ended(node));
        if nodes.is_empty() {
            return Err("all nodes have ended".into());
        }
    }
    Ok(())
}

/// Addresses for clients from `first` on, and for the nodes on loopback.
fn free_addresses(first: SocketAddr, count: u16) -> io::Result<(Vec<String>, Vec<String>)> {
    let port = |at| {
        if first.port() == 0 {
            0
        } else {
            first.port().saturating_add(at)
        }
    };
    let clients = (0..count).map(|at| SocketAddr::new(first.ip(), port(at)));
    let peers = (0..count).map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let bind = |it| {
        TcpListener::bind(it).map_err(|error| {
            io::Error::other(format!(
                "cannot listen on {it}: {error}; choose another --port"
            ))
        })
    };
    let held = clients
        .chain(peers)
        .map(bind)
        .collect::<io::Result<Vec<_>>>()?;
    let mut clients = held
        .iter()
        .map(|it| Ok(it.local_addr()?.to_string()))
        .collect::<io::Result<Vec<_>>>()?;
    let peers = clients.split_off(count.into());
    Ok((clients, peers))
}
