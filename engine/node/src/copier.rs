//! The threads that run the mirrors. They sleep until the cluster has one.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_broker::identity::NodeIdentity;
use highwater_client::ClientError;
use highwater_client::config::{Config, Role, Source};
use highwater_client::driver::on_tokio::{Client, Tokio, block_on};
use highwater_client::driver::{ClientSettings, Clock, addresses_of};
use highwater_meta::config::NodeConfig;
use highwater_meta::mirror::{COPIER_ID, Definition};
use highwater_mirror::Team;
use highwater_mirror::copier::Host;
use highwater_mirror::status::Summary;
use highwater_ops::node::{MirrorFigures, Node};
use highwater_security::authorizer::{NODE_PRINCIPAL, Subject};

use crate::ops::{Shards, dial};

/// Where the thread shares a processor with a core, the core goes first.
const NICENESS: i32 = 10;

/// Without `mirror_threads`, a node has one thread for so many cores, and at most so many threads.
const CORES_PER_THREAD: usize = 4;
const DEFAULT_THREADS_MAX: usize = 4;

struct ThisNode {
    team: Arc<Team>,
    thread: usize,
    config: Arc<NodeConfig>,
    is_cluster: bool,
    node: Arc<Node>,
    running: Arc<OnceLock<Shards>>,
}

fn settings(id: &str) -> ClientSettings {
    let mut settings = ClientSettings::default();
    settings.client_id = id.into();
    settings.request_timeout_ms = 15_000;
    settings.call_timeout_ms = 3000;
    settings
}

impl ThisNode {
    fn credentials(&self, mirror: &Definition) -> Result<Source, ClientError> {
        let (name, directory) = (&mirror.credentials, &self.config.mirror_dir);
        if directory.is_empty() {
            return Err(ClientError::Usage(format!(
                "node {} has no mirror_dir; set it to the directory with {name}",
                self.node_id()
            )));
        }
        let file = Source::file(
            &Path::new(&crate::security::path_of(
                &self.config,
                "mirror_dir",
                directory,
            ))
            .join(name),
            Role::Admin,
        )?
        .warning_of_unknown_keys();
        let allowed = addresses_of(file.get("bootstrap.servers").unwrap_or(&mirror.source))?;
        if addresses_of(&mirror.source)?
            .iter()
            .any(|it| !allowed.contains(it))
        {
            return Err(ClientError::Usage(format!(
                "{name} is only for its bootstrap.servers; use those as --source"
            )));
        }
        Ok(file)
    }
}

impl Host for ThisNode {
    type Runtime = Tokio;
    const INTERVAL: Duration = Duration::from_millis(500);

    fn node_id(&self) -> i32 {
        self.config.node_id
    }

    fn is_here(&self, broker: i32) -> bool {
        !self.is_cluster || broker == self.node_id()
    }

    fn team(&self) -> &Arc<Team> {
        &self.team
    }

    fn thread(&self) -> usize {
        self.thread
    }

    async fn connect(&self, id: &str) -> Result<Client, ClientError> {
        let (running, limit) = (Arc::clone(&self.running), self.config.frame_bytes_max);
        Client::connect_through(
            Box::new(move || {
                let node = Subject::new(
                    NODE_PRINCIPAL.into(),
                    Default::default(),
                    [0; 4].into(),
                    &[],
                );
                dial(&running, node, limit).map(|it| OwnedFd::from(it).into())
            }),
            settings(id),
        )
        .await
    }

    async fn connect_source(&self, mirror: &Definition) -> Result<Client, ClientError> {
        let file = (!mirror.credentials.is_empty())
            .then(|| self.credentials(mirror))
            .transpose()?;
        let mut settings = settings(COPIER_ID);
        settings.security = Config::new(Role::Admin).apply(file.as_slice())?.security;
        Client::connect(&mirror.source, settings).await
    }

    fn publish(&self, summaries: Vec<(&Definition, Summary)>) {
        if let Ok(mut all) = self.node.facts.mirrors.lock() {
            let figures = summaries
                .into_iter()
                .map(|(mirror, summary)| MirrorFigures {
                    name: mirror.name.clone(),
                    partitions: summary.partitions,
                    failing: summary.failing,
                    failing_topics: summary.failing_topics,
                    faults: summary.faults,
                    is_paused: mirror.state == highwater_meta::mirror::State::Paused,
                    lag_records: summary.lag_records,
                    lag_ms: summary.lag_ms,
                });
            *all = figures.collect();
        }
    }
}

pub(crate) fn start(
    identity: &NodeIdentity,
    is_cluster: bool,
    node: &Arc<Node>,
    running: &Arc<OnceLock<Shards>>,
) -> std::io::Result<()> {
    let config = &identity.config;
    let threads = match config.mirror_threads {
        0 => (identity.cores / CORES_PER_THREAD).clamp(1, DEFAULT_THREADS_MAX),
        count => count,
    };
    let team = Team::new(threads, config.mirror_memory_mb << 20, Clock::start());

    for thread in 0..threads {
        let has_mirrors = Arc::clone(&identity.has_mirrors);
        let host = ThisNode {
            team: Arc::clone(&team),
            thread,
            config: Arc::clone(config),
            is_cluster,
            node: Arc::clone(node),
            running: Arc::clone(running),
        };
        std::thread::Builder::new()
            .name("mirror".into())
            .spawn(move || {
                has_mirrors.wait();
                host.running.wait();
                let _ = rustix::process::nice(NICENESS);
                if let Err(error) = block_on(highwater_mirror::copier::run(host)) {
                    tracing::error!(%error, "the mirrors cannot start");
                }
            })?;
    }
    Ok(())
}
