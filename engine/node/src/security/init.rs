//! `highwater security`: writes everything that a secure cluster and its first client need.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use highwater_base::NodeId;
use highwater_cli::printable;
use highwater_cli::text_file::{SETTINGS_BYTES_MAX, read_bytes};
use highwater_security::Secret;
use highwater_security::scram::{Credential, Hash, ITERATIONS};
use highwater_security::users::User;
use serde::{Deserialize, Serialize};

use super::authority::{Authority, Holder};
use super::join;
use super::placement::Placement;

/// Closes the help of the group.
pub const HELP: &str = "Examples:
  highwater security init secure
  highwater serve --config secure/node-1/highwater.toml
  highwater topic list --profile highwater

docs/security.md explains the files, and how to secure a running cluster.";

const STATE_FILE: &str = "authority.json";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// Create the CAs, each node's certificates and settings, a first user and a profile.
    #[command(after_help = "Examples:
  highwater security init secure
  highwater security init secure --node 1=10.0.0.1 --node 2=10.0.0.2 --node 3=10.0.0.3")]
    Init(InitArguments),
    /// Write the files of another node, or renew the certificates of an existing one.
    #[command(after_help = "Examples:
  highwater security node secure 4=10.0.0.4")]
    Node {
        #[command(flatten)]
        place: Place,
        /// The node's id, and the names and addresses under which clients reach it.
        #[arg(value_name = "ID=HOST[,HOST...]", value_parser = node)]
        node: Node,
    },
    /// Write a key and a certificate for a client of a listener with client_auth.
    #[command(after_help = "Examples:
  highwater security client secure billing")]
    Client {
        #[command(flatten)]
        place: Place,
        /// The user that the certificate names.
        #[arg(value_parser = name)]
        user: String,
    },
}

/// What all subcommands take.
#[derive(Debug, Args)]
pub struct Place {
    /// The directory of the CAs and all other files.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// How long certificates are valid.
    #[arg(long, value_name = "N", default_value_t = 365)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

/// Of `security init`.
#[derive(Debug, Args)]
pub struct InitArguments {
    #[command(flatten)]
    place: Place,
    /// A node's id, and the names and addresses under which clients reach it; repeat it for a cluster.
    #[arg(long, value_name = "ID=HOST[,HOST...]", default_value = "1=127.0.0.1", value_parser = node)]
    node: Vec<Node>,
    /// The name of the cluster, and of the profile.
    #[arg(long, value_name = "NAME", default_value = "highwater", value_parser = name)]
    cluster_name: String,
    /// The nodes' data_dir; nodes that share a host get data-ID below it. The default is
    /// /var/lib/highwater, or DIR/data-ID for a node on loopback.
    #[arg(long, value_name = "PATH")]
    data_dir: Option<PathBuf>,
    /// The port of the SASL_SSL listener. Each further node on the same host adds 10.
    #[arg(long, default_value_t = 9094)]
    port: u16,
    /// The first user, who is a super user.
    #[arg(long, default_value = "admin", value_parser = name)]
    user: String,
    /// Do not add a profile.
    #[arg(long)]
    no_profile: bool,
}

type Node = (i32, Vec<String>);
type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() <= 253
        && text.starts_with(|it: char| it.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
    is_valid
        .then(|| text.to_owned())
        .ok_or("a name has letters, digits, dots, dashes and underscores")
}

fn node(text: &str) -> Result<Node, &'static str> {
    let (id, hosts) = text
        .split_once('=')
        .ok_or("write it as 1=broker1.example.com,10.0.0.1")?;
    let id = id
        .parse()
        .ok()
        .filter(|id| (0..NodeId::LIMIT).contains(id))
        .ok_or("an id is 0 to 1048575")?;
    let host = |text: &str| match text.parse::<IpAddr>() {
        Ok(address) => (!address.is_unspecified()).then(|| text.to_owned()),
        Err(_) => name(text).ok(),
    };
    Ok((
        id,
        Option::from_iter(hosts.split(',').map(host))
            .ok_or("a host is a name or an address that clients can reach, without a port")?,
    ))
}

/// What later commands need. Whoever has it can issue certificates.
#[derive(Serialize, Deserialize)]
struct State {
    cluster: String,
    port: u16,
    seeds: Vec<String>,
    #[serde(default)]
    placements: Vec<Placement>,
    data_dir: Option<PathBuf>,
    clients: Authority,
    nodes: Authority,
    peer_secret: String,
    first_user: User,
}

/// Replaces a file atomically. Only its owner can read it. If root writes it, it belongs to the owner of
/// the file that it replaces, so that a service can read its renewed certificates.
fn write(path: &Path, text: &str) -> Outcome<()> {
    let fresh = path.with_added_extension("new");
    let attempt = || {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.with_file_name(""))?;
        // A leftover could be a link, or have another mode.
        if fresh.symlink_metadata().is_ok() {
            std::fs::remove_file(&fresh)?;
        }
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&fresh)?;
        if let Ok(old) = path.metadata()
            && rustix::process::geteuid().is_root()
        {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.write_all(text.as_bytes())
            .and_then(|()| file.sync_all())?;
        std::fs::rename(&fresh, path)
    };
    Ok(attempt().map_err(|error| format!("cannot write {}: {error}", path.display()))?)
}

impl State {
    fn new(arguments: &InitArguments, password: &str) -> Outcome<State> {
        let mut state = State {
            cluster: arguments.cluster_name.clone(),
            port: arguments.port,
            seeds: Vec::new(),
            placements: Vec::new(),
            data_dir: arguments
                .data_dir
                .as_ref()
                .map(std::path::absolute)
                .transpose()?,
            clients: Authority::new("Highwater CA")?,
            nodes: Authority::new("Highwater node CA")?,
            peer_secret: STANDARD.encode(Secret::random().expose()) + "\n",
            first_user: User {
                name: arguments.user.clone(),
                credentials: credentials_of(password),
            },
        };
        for node in &arguments.node {
            state.assign(node)?;
        }
        state.seeds = state
            .placements
            .iter()
            .take(3)
            .map(Placement::peer_address)
            .collect();
        Ok(state)
    }

    fn read(place: &Place) -> Outcome<State> {
        let path = place.directory.join(STATE_FILE);
        let state = read_bytes(&path, SETTINGS_BYTES_MAX)
            .and_then(|it| highwater_client::file::decode(&it))
            .and_then(|it| serde_json::from_str(&it).or(Err("it is corrupt".into())));
        Ok(state.map_err(|why| {
            format!(
                "cannot read {}: {why}; `highwater security init` writes it",
                path.display()
            )
        })?)
    }

    fn save(&self, place: &Place) -> Outcome<()> {
        write(
            &place.directory.join(STATE_FILE),
            &serde_json::to_string(self)?,
        )
    }

    /// A node keeps its ports unless it moves to another host.
    fn assign(&mut self, (id, hosts): &Node) -> Outcome<Placement> {
        self.placements
            .retain(|it| it.id != *id || it.host == hosts[0]);
        if let Some(known) = self.placements.iter().find(|it| it.id == *id) {
            return Ok(known.clone());
        }
        let new = Placement::new(*id, &hosts[0], self.port, &self.placements)?;
        self.placements.push(new.clone());
        Ok(new)
    }

    fn settings(&self, place: &Place, node: &Placement, hosts: &[String]) -> Outcome<String> {
        let mut membership = String::new();
        if self.seeds.len() > 1 {
            membership = format!(
                "cluster_name = {:?}\nseeds = {:?}\n",
                self.cluster, self.seeds
            );
            if node.needs_peer_address(&self.placements) {
                membership += &format!("peer_address = {:?}\n", node.peer_address());
            }
        }
        let output = std::path::absolute(&place.directory)?;
        let data_dir = node.data_dir(&self.placements, self.data_dir.as_deref(), &output);
        Ok(format!(
            include_str!("node_settings.toml"),
            id = node.id,
            data_dir = toml::Value::try_from(data_dir)?,
            membership = membership,
            user = self.first_user.name,
            hosts = hosts,
            ops = node.listen_address(node.ops_port),
            address = node.listen_address(node.port),
            host = node.host
        ))
    }

    /// Renews the certificates, and keeps every other file that exists, because it may have been edited.
    fn write_node(&mut self, place: &Place, node: &Node) -> Outcome<PathBuf> {
        let placement = self.assign(node)?;
        let directory = place.directory.join(format!("node-{}", node.0));
        if !directory.exists() {
            self.save(place)?;
        }
        write(
            &directory.join("server.pem"),
            &self
                .clients
                .issue(&Holder::Server { hosts: &node.1 }, place.days)?,
        )?;
        write(
            &directory.join("peer.pem"),
            &self.nodes.issue(
                &Holder::Node {
                    cluster: &self.cluster,
                    id: node.0,
                },
                place.days,
            )?,
        )?;
        let files = [
            ("ca.pem", &self.clients.certificate),
            ("peer-ca.pem", &self.nodes.certificate),
            ("peer.secret", &self.peer_secret),
            ("first-user.json", &serde_json::to_string(&self.first_user)?),
            (
                "highwater.toml",
                &self.settings(place, &placement, &node.1)?,
            ),
        ];
        for (name, text) in files.iter().filter(|it| !directory.join(it.0).exists()) {
            write(&directory.join(name), text)?;
        }
        Ok(directory)
    }
}

/// Java reads properties as Latin-1 with escapes.
fn escape_property(value: &str) -> String {
    String::from_iter(value.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    }))
}

/// Returns the file for Java, which `highwater` reads too.
fn write_client_settings(
    directory: &Path,
    state: &State,
    password: &str,
    servers: &str,
) -> Outcome<PathBuf> {
    let (directory, user) = (std::path::absolute(directory)?, &state.first_user.name);
    let (authority, java) = (
        directory.join("ca.pem"),
        directory.join(format!("{user}.properties")),
    );
    write(&authority, &state.clients.certificate)?;
    let common = format!(
        "bootstrap.servers={servers}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n"
    );
    write(
        &directory.join(format!("{user}.kcat.conf")),
        &format!(
            "{common}sasl.username={user}\nsasl.password={password}\nssl.ca.location={}\n",
            authority.display()
        ),
    )?;
    write(
        &java,
        &format!(
            "{common}sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\nssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n",
            escape_property(&authority.to_string_lossy())
        ),
    )?;
    Ok(java)
}

fn init(arguments: &InitArguments) -> Outcome<String> {
    let InitArguments {
        place,
        node: nodes,
        cluster_name: cluster,
        user,
        no_profile,
        ..
    } = arguments;
    let (directory, shown) = (&place.directory, place.directory.to_string_lossy());
    if directory.read_dir().is_ok_and(|mut it| it.next().is_some()) {
        return Err(format!(
            "{shown} is not empty; choose another directory, or run `highwater security node`"
        )
        .into());
    }
    if BTreeSet::from_iter(nodes.iter().map(|it| it.0)).len() < nodes.len() {
        return Err("two nodes have the same id".into());
    }
    let password = highwater_cli::random_password();
    let mut state = State::new(arguments, &password)?;
    let quoted = |path: &Path| shlex::try_quote(&path.to_string_lossy()).map(String::from);
    let mut text = format!(
        "Wrote {shown}. {STATE_FILE} has the keys of the CAs; no node needs it.\n\n\
         Give each node its directory, and start it:\n"
    );
    for node in nodes {
        text += &format!(
            "  highwater serve --config {}\n",
            quoted(&state.write_node(place, node)?.join("highwater.toml"))?
        );
    }
    if state.data_dir.is_some() || !state.placements.iter().any(Placement::is_loopback) {
        text += "\nOr give the files of a new node to the packaged service:\n  \
                 install -o highwater -m 600 node-ID/* /etc/highwater/\n";
    }
    let servers =
        Vec::from_iter(state.placements.iter().map(|it| join(&it.host, it.port))).join(",");
    let file = write_client_settings(directory, &state, &password, &servers)?;
    let mut flag = format!("--command-config {}", quoted(&file)?);
    match (!no_profile).then(|| highwater_cli::add_profile(cluster, servers, file)) {
        Some(Ok(true)) => flag = format!("--profile {cluster}"),
        Some(Ok(false)) => {
            text += &format!("\nThe profile {cluster} exists, and was not changed.\n")
        }
        Some(Err(why)) => text += &format!("\nNo profile was added: {why}\n"),
        None => {}
    }
    Ok(text
        + &format!(
            "\nThen connect as {user}:\n  highwater topic list {flag}\n\n\
             The password is in {user}.properties for Java, and in {user}.kcat.conf for librdkafka.\n"
        ))
}

/// Returns what to print.
///
/// # Errors
/// A file cannot be read or written, or would be overwritten.
pub fn run(command: &SecurityCommand) -> Outcome<String> {
    let path = match command {
        SecurityCommand::Init(arguments) => return Ok(printable::lines(&init(arguments)?).into()),
        SecurityCommand::Node { place, node } => State::read(place)?.write_node(place, node)?,
        SecurityCommand::Client { place, user } => {
            let path = place.directory.join(format!("clients/{user}.pem"));
            write(
                &path,
                &State::read(place)?
                    .clients
                    .issue(&Holder::Client { user }, place.days)?,
            )?;
            path
        }
    };
    Ok(format!(
        "Wrote {}\n",
        printable::line(&path.to_string_lossy())
    ))
}

pub(super) fn credentials_of(password: &str) -> Vec<Credential> {
    let credential = |hash| {
        Credential::of_password(
            hash,
            &Secret::new(password),
            Secret::random().expose(),
            *ITERATIONS.start(),
        )
    };
    Hash::ALL.map(credential).into()
}
