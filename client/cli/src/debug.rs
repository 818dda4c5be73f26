//! `highwater debug bundle`: one archive for a bug report. It is needed when things are broken, so a part
//! that cannot be collected is listed in the archive and fails nothing.
//!
//! Only the sources named here are read: no records, no environment and no client settings.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Subcommand;
use flate2::Compression;
use flate2::write::GzEncoder;
use highwater_client::calls::{
    ConfigResource, DescribeCluster, DescribeConfigs, DescribedBroker, FetchMetadata, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_wire::OPS_LISTENER;
use regex::bytes::Regex;
use serde_json::{Value, json};

use crate::CommandError;
use crate::arguments::Common;
use crate::cluster::{balancer, status};
use crate::http::{OpsClient, OpsLogin};
use crate::output::{line, print_either, warn};
use crate::top::endpoint;

pub(crate) const HELP: &str = "Example:\n  highwater debug bundle --log /var/log/highwater.log";

const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// Of the end of a log.
const LOG_BYTES_MAX: u64 = 16 << 20;
/// Topics whose settings are collected.
const TOPICS_MAX: usize = 1_000;
const ROUTES: [&str; 9] = [
    "health",
    "metrics",
    "v1/node",
    "v1/config",
    "v1/cores",
    "v1/slow-requests",
    "v1/topics",
    "v1/groups",
    "v1/connections",
];
/// A key that names a secret, and its value: a quoted text, or else the rest of the line.
const SECRET: &str = concat!(
    r#"(?i-u)((?:password|secret|token|credentials?|jaas\.config)"?\s*[=:] *)"#,
    r#"("(?:\\.|[^"\\\n])*"|.*)"#
);

#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Write status, settings and metrics of all nodes, and this machine's log, to a .tar.gz file. It holds
    /// names and addresses, but no records and no secrets.
    #[command(after_help = HELP)]
    Bundle {
        #[command(flatten)]
        common: Common,
        /// The file to create.
        #[arg(
            short,
            long,
            value_name = "FILE",
            default_value = "highwater-debug.tar.gz"
        )]
        output: PathBuf,
        /// Include the end of this log instead of systemd's journal; may be repeated.
        #[arg(long, value_name = "FILE")]
        log: Vec<PathBuf>,
        #[command(flatten)]
        ops_login: OpsLogin,
    },
}

#[derive(Default)]
struct Bundle {
    files: Vec<(String, Vec<u8>)>,
    missing: Vec<String>,
}

async fn in_time<T>(
    part: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let ended = tokio::time::timeout(PART_TIMEOUT, part).await;
    ended.unwrap_or_else(|_| Err(CommandError::Failed("no response".to_owned())))
}

async fn settings(
    client: &Client,
    target: Target,
    resource: ConfigResource,
) -> Result<Value, CommandError> {
    let entries = client.call(target, &DescribeConfigs { resource }).await?;
    Ok(entries.into_iter().map(|it| (it.name, it.value)).collect())
}

async fn topics(client: &Client, missing: &mut Vec<String>) -> Result<Value, CommandError> {
    let mut topics = Vec::new();
    for topic in client
        .call(Target::Any, &FetchMetadata { topics: None })
        .await?
        .topics
    {
        let partitions = Vec::from_iter(topic.partitions.iter().map(|it| {
            json!({
                "index": it.index, "leader": it.leader, "epoch": it.leader_epoch,
                "replicas": it.replicas, "in_sync": it.in_sync,
            })
        }));
        let settings = match topics.len() < TOPICS_MAX {
            true => settings(
                client,
                Target::Any,
                ConfigResource::Topic(topic.name.clone()),
            )
            .await
            .inspect_err(|why| missing.push(format!("the settings of {}: {why}", topic.name)))
            .ok(),
            false => None,
        };
        topics.push(json!({ "name": topic.name, "partitions": partitions, "settings": settings }));
    }
    Ok(topics.into())
}

fn end_of(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    if let Some(skipped) = file.metadata()?.len().checked_sub(LOG_BYTES_MAX) {
        file.seek(SeekFrom::Start(skipped))?;
    }
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn output_of(program: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
    Command::new(program)
        .args(arguments)
        .output()
        .map(|it| [it.stdout, it.stderr].concat())
}

impl Bundle {
    fn add(&mut self, name: &str, content: Result<Vec<u8>, impl std::fmt::Display>) {
        match content {
            Ok(bytes) => self.files.push((name.to_owned(), bytes)),
            Err(why) => self.missing.push(format!("{name}: {why}")),
        }
    }

    fn add_json(&mut self, name: &str, content: Result<Value, CommandError>) {
        self.add(name, content.map(|it| format!("{it:#}\n").into_bytes()));
    }

    fn add_machine(&mut self, logs: &[PathBuf]) {
        self.add(
            "local/highwater-version",
            std::env::current_exe().and_then(|it| output_of(&it, &["--version"])),
        );
        for name in ["version", "cpuinfo", "meminfo", "loadavg", "diskstats"] {
            self.add(
                &format!("local/{name}"),
                end_of(&Path::new("/proc").join(name)),
            );
        }
        for (number, path) in (1..).zip(logs) {
            self.add(&format!("local/log-{number}"), end_of(path));
        }
        if logs.is_empty() {
            self.add(
                "local/journal",
                output_of(Path::new("journalctl"), &["-u", "highwater", "-n", "20000"]),
            );
        }
    }

    async fn add_cluster(
        &mut self,
        common: &Common,
        ops_login: &OpsLogin,
    ) -> Result<(), CommandError> {
        let client = common.connect.connect().await?;
        let mut agent = ops_login.client(client.security())?;
        self.add_json(
            "status.json",
            in_time(status::look(&client))
                .await
                .map(|mut it| it.documents.remove(0)),
        );
        self.add_json(
            "balancer.json",
            in_time(balancer::whole_report(&client))
                .await
                .map(|it| json!(it)),
        );
        let topics = in_time(topics(&client, &mut self.missing)).await;
        self.add_json("topics.json", topics);
        client.refresh(Some(Vec::new())).await?;
        for node in client.call(Target::Any, &DescribeCluster).await?.brokers {
            match node.fenced {
                true => self.missing.push(format!("node-{}: it is down", node.id)),
                false => self.add_node(&client, &mut agent, &node).await,
            }
        }
        Ok(())
    }

    async fn add_node(&mut self, client: &Client, agent: &mut OpsClient, node: &DescribedBroker) {
        let settings = in_time(settings(
            client,
            Target::Broker(node.id),
            ConfigResource::Broker(node.id),
        ))
        .await;
        let address = settings
            .as_ref()
            .ok()
            .and_then(|it| agent.add_advertised(it[OPS_LISTENER].as_str()?, &node.host));
        self.add_json(&format!("node-{}/settings.json", node.id), settings);
        let found = address
            .ok_or("it advertises no ops_listen".to_owned())
            .and_then(|address| {
                // A loopback address of another machine leads to the node on this one.
                let there: endpoint::Node = endpoint::get(agent, &address, "/v1/node")?;
                if there.facts.node_id == node.id {
                    Ok(address)
                } else {
                    Err(format!("{address} is another node"))
                }
            });
        let address = match found {
            Ok(address) => address,
            Err(why) => {
                let id = node.id;
                return self.missing.push(format!(
                    "node-{id}: its ops_listen is unreachable from here: {why}"
                ));
            }
        };
        for route in ROUTES {
            self.add(
                &format!("node-{}/{route}", node.id),
                agent.get(&address, &format!("/{route}")).map(|it| it.1),
            );
        }
    }

    fn write(&self, file: File) -> io::Result<()> {
        let (secret, created) = (Regex::new(SECRET).expect("it is valid"), file.metadata()?);
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        for (name, bytes) in self
            .files
            .iter()
            .chain([&("missing".to_owned(), self.missing.join("\n").into_bytes())])
        {
            let (bytes, mut header) = (
                secret.replace_all(bytes, &b"${1}\"(removed)\""[..]),
                tar::Header::new_gnu(),
            );
            header.set_metadata(&created);
            header.set_size(bytes.len() as u64);
            archive.append_data(&mut header, format!("highwater-debug/{name}"), &bytes[..])?;
        }
        archive.into_inner()?.finish().map(drop)
    }
}

pub(crate) async fn run(
    DebugCommand::Bundle {
        common,
        output,
        log,
        ops_login,
    }: DebugCommand,
) -> Result<(), CommandError> {
    for path in &log {
        File::open(path).map_err(|error| {
            CommandError::Usage(format!("cannot read --log {}: {error}", path.display()))
        })?;
    }

    let failed = |error| {
        CommandError::Failed(format!(
            "cannot create {}: {error}; choose another --output",
            output.display()
        ))
    };
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&output)
        .map_err(failed)?;
    let mut bundle = Bundle::default();
    bundle.add_machine(&log);
    if let Err(why) = bundle.add_cluster(&common, &ops_login).await {
        bundle.missing.push(format!("the cluster: {why}"));
    }
    bundle.write(file).map_err(failed)?;
    bundle
        .missing
        .iter()
        .for_each(|it| warn(&format!("not collected: {it}")));
    let text = line(&format!(
        "Wrote {}. It names hosts, topics, groups and clients.",
        output.display()
    ));
    Ok(print_either(
        common.json,
        &json!({ "file": output.to_string_lossy(), "missing": bundle.missing }),
        &text,
    )?)
}
