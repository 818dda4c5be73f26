//! Several hosts under one leader. They exchange lines of JSON over TCP.
//!
//! Each host reads its own files and has its own credentials. The leader only tells the others when to run,
//! so it cannot make them write to any topic that their own workload does not.

#![expect(
    clippy::disallowed_methods,
    reason = "these threads make no load, so they may block"
)]

pub mod follower;
pub mod team;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use highwater_bench_report::Setting;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::crew::{Signal, ThreadReport};
use crate::worker::with_client;
use crate::workload::Workload;

pub const HOSTS_MAX: u16 = 256;
/// The longest message has the streams of one thread's producers.
const LINE_BYTES_MAX: u64 = 256 << 20;
/// Reports that may wait to be read. Each thread sends one a second.
const REPORTS_MAX: usize = 1024;
/// After this long, a silent host counts as gone.
const SILENCE: Duration = Duration::from_secs(15);

/// What has to be the same on all hosts, and how many threads one brings.
#[derive(Debug, Serialize, Deserialize)]
struct Introduction {
    settings: Vec<Setting>,
    threads: u16,
}

#[derive(Debug, Serialize, Deserialize)]
enum ToLeader {
    Hello(Introduction),
    /// It comes every second, because a host that is frozen keeps its connection.
    Alive {
        is_interrupted: bool,
    },
    /// The follower's clock.
    Pong(u64),
    Thread(ThreadReport),
}

#[derive(Debug, Serialize, Deserialize)]
enum ToFollower {
    Welcome {
        host: usize,
        hosts: usize,
    },
    Ping,
    Signal(Signal),
    /// Why the run has failed, or why the host is not taken.
    Farewell(Option<String>),
}

/// The settings in which all hosts have to agree. It asks the cluster for its id.
fn common_settings(workload: &Workload) -> Result<Vec<Setting>, String> {
    let cluster = with_client(&workload.admin, async |client| {
        Ok(client.with_metadata(|it| it.cluster_id().unwrap_or("unknown").to_owned()))
    })?;

    let mut rows = workload.rows_with_wanted_topics();
    rows.begin("", 0);
    rows.add("version", env!("CARGO_PKG_VERSION"));
    rows.add("cluster", cluster);
    rows.add("drain", workload.drain_s);
    let names: Vec<&str> = workload.topics.iter().map(|it| it.name.as_str()).collect();
    rows.add("topic names", names.join(", "));
    Ok(rows.settings)
}

/// Prepares a connection, and returns its two halves.
fn split(stream: TcpStream) -> std::io::Result<(BufReader<TcpStream>, TcpStream)> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(&stream);
    let probes = socket2::TcpKeepalive::new().with_time(SILENCE / 4);
    socket.set_tcp_keepalive(&probes.with_interval(SILENCE / 4))?;
    socket.set_tcp_user_timeout(Some(SILENCE))?;
    Ok((BufReader::new(stream.try_clone()?), stream))
}

fn send(mut stream: &TcpStream, message: &impl Serialize) -> Result<(), String> {
    let mut line = serde_json::to_vec(message).map_err(|it| it.to_string())?;
    line.push(b'\n');
    stream.write_all(&line).map_err(|it| it.to_string())
}

fn receive<T: DeserializeOwned>(input: &mut impl BufRead, bytes_max: u64) -> Result<T, String> {
    let mut line = Vec::new();
    let read = input.take(bytes_max).read_until(b'\n', &mut line);
    let failed = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::WouldBlock => "it does not respond".to_owned(),
        _ => error.to_string(),
    };
    if read.map_err(failed)? == 0 {
        return Err("it has closed the connection".to_owned());
    }
    serde_json::from_slice(&line)
        .map_err(|_| "it is not this version of `highwater bench`".to_owned())
}
