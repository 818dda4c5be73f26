//! What the operations thread has of the process, beside what the cores answer: the way to them, and
//! the kernel's figures.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};

use highwater_base::CoreId;
use highwater_broker::memory_budget::MemoryBudget;
use highwater_broker::message::Message;
use highwater_cli_base::schemas::decoder::DecoderArguments;
use highwater_console::{Level, Policy, SsoSettings};
use highwater_meta::config::cluster::peer_address;
use highwater_meta::config::{NodeConfig, OpsLogin};
use highwater_ops::access::OpsSecurity;
use highwater_ops::figures::ProcessFigures;
use highwater_ops::{Cores, Node, OpenQuestion};
use highwater_port::ConnectionInfo;
use highwater_reactor::OutsidePost;
use highwater_security::authorizer::Subject;

use crate::console_token::ConsoleToken;
use crate::{configuration, logging};

/// The way from the operations thread to the shards.
#[derive(Clone, Debug)]
pub struct Shards {
    pub post: OutsidePost<Message>,
    pub cores: u16,
}

impl Cores for Shards {
    fn count(&self) -> u16 {
        self.cores
    }

    fn send(&self, core: u16, question: OpenQuestion) -> bool {
        let message = Message::Ops(Box::new(question));
        self.post.send(CoreId(core), message).is_ok()
    }
}

/// The kernel's figures of the process.
#[must_use]
pub fn process_figures() -> ProcessFigures {
    let used = highwater_reactor::process_use();
    let throttling = highwater_reactor::cpu_throttling();
    let drivers = highwater_reactor::drivers_in_use();
    ProcessFigures {
        resident_bytes: used.resident_bytes,
        open_descriptors: used.open_descriptors,
        descriptors_max: used.descriptors_max,
        cpu_seconds: used.cpu_seconds,
        cpu_periods: throttling.map(|it| it.periods),
        cpu_throttled_periods: throttling.map(|it| it.throttled_periods),
        cpu_throttled_seconds: throttling.map(|it| it.throttled_seconds),
        threads: used.threads,
        log_lines_lost: logging::lost_lines(),
        uses_io_uring: drivers.io_uring > 0,
        uses_epoll: drivers.epoll > 0,
    }
}

/// The endpoint's rules that follow from the settings alone. `advertised` are the hosts of the listeners.
pub(crate) fn security_of(
    config: &NodeConfig,
    advertised: impl IntoIterator<Item = String>,
) -> OpsSecurity {
    let addresses = [config.ops_listen.clone()]
        .into_iter()
        .chain(peer_address(&config.peer_address));
    let hosts = addresses
        .filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()))
        .chain(advertised)
        .chain([configuration::machine_name(), "localhost".into()])
        .chain(config.ops_hosts.clone());

    let may_enforce = config.authorization_mode != "off" || !config.listener.is_empty();
    OpsSecurity {
        waives_login: config.ops_login == OpsLogin::Waived,
        hosts: hosts.collect(),
        is_restricted: Arc::new((config.has_logins() || may_enforce).into()),
        ..OpsSecurity::default()
    }
}

/// The part of the ready line that names the endpoint, which is bound to `address`.
pub(crate) fn urls(
    config: &NodeConfig,
    address: SocketAddr,
    token: Option<&ConsoleToken>,
) -> String {
    let scheme = if config.ops_tls { "https" } else { "http" };
    let metrics = format!(", metrics on {scheme}://{address}/metrics");
    if config.ops_console == "off" {
        return metrics;
    }

    // The console does not count a URL with 0.0.0.0 as local.
    let host = match address {
        _ if !address.ip().is_unspecified() => address.ip(),
        SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    let console = SocketAddr::new(host, address.port());
    let fragment = token.map(ConsoleToken::fragment).unwrap_or_default();
    format!(", console on {scheme}://{console}/{fragment}{metrics}")
}

/// The console's requests are small, except for a drain's list of partitions.
const CONSOLE_FRAME_BYTES_MAX: usize = 32 << 20;

/// Starts the console's thread, which other nodes ask even if this one has no endpoint. The caller sets the
/// shards once they run.
pub(crate) fn start_console(
    config: &NodeConfig,
    sso: Option<Arc<SsoSettings>>,
    token: Option<&ConsoleToken>,
    node: &Arc<Node>,
    running: &Arc<OnceLock<Shards>>,
) -> io::Result<()> {
    let running = Arc::clone(running);
    let policy = Policy {
        level: match &config.ops_console[..] {
            "off" => Some(Level::Off),
            "describe" => Some(Level::Describe),
            "read" => Some(Level::Read),
            "write" => Some(Level::Write),
            _ => None,
        },
        token: token.map(ConsoleToken::secret),
    };

    highwater_console::start(
        Arc::clone(node),
        policy,
        decoder(config).map_err(io::Error::other)?,
        sso,
        Arc::new(move |subject| dial(&running, subject.clone(), CONSOLE_FRAME_BYTES_MAX)),
    )
}

/// The checked settings of the console's decoder; `None` without a source of schemas.
pub(crate) fn decoder(config: &NodeConfig) -> Result<Option<DecoderArguments>, String> {
    let path = |key, value: &str| {
        if value.is_empty() {
            String::new()
        } else {
            crate::security::path_of(config, key, value)
                .display()
                .to_string()
        }
    };
    let it = DecoderArguments {
        schema_registry_url: config.schema_registry_url.clone(),
        schema_registry_file: path("schema_registry_file", &config.schema_registry_file),
        schema_dir: path("schema_dir", &config.schema_dir),
        memory_bytes: MemoryBudget::of(config, 1).decoder_bytes as u64,
    };
    it.catalog()?;
    Ok((it.memory_bytes > 0).then_some(it))
}

/// A client connection to this node that is logged in already.
pub(crate) fn dial(
    running: &OnceLock<Shards>,
    subject: Subject,
    frame_bytes_max: usize,
) -> io::Result<UnixStream> {
    let info = ConnectionInfo {
        peer: (subject.host, 0).into(),
        ..ConnectionInfo::in_memory()
    };
    running
        .get()
        .ok_or(io::ErrorKind::NotConnected)?
        .post
        .connect(
            CoreId(0),
            info,
            frame_bytes_max,
            Message::Console(Box::new(subject)),
        )
}
