//! `highwater dev`: a node for trying things out and for test suites, in a directory that goes when it
//! ends. What a killed one left behind goes with the next start.
//!
//! It is the broker that `serve` runs. With `--memory` its directory is on a file system in memory, where a
//! flush does nothing; no other code runs for that.

mod cluster;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use highwater_cli::arguments::key_value;
use rustix::process::{Signal, getpid, kill_process};

use crate::{logging, output, serve};

/// Where Linux has a file system in memory for everybody.
const MEMORY_DIRECTORY: &str = "/dev/shm";
const MEMORY_NOTICE: &str = "records are kept in memory only: acknowledged records are not \
    durable, only retention limits their size, and latencies measured here do not apply to a real \
    node";

/// Many may run at once, beside whatever they are tested with.
const SETTINGS: [(&str, &str); 9] = [
    ("ops_listen", "127.0.0.1:0"),
    ("pin_cores", "false"),
    ("idle", "sleep"),
    ("tail_cache_mb", "64"),
    ("tier_memory_mb", "32"),
    ("tier_upload_interval_ms", "2000"),
    ("log_level", "warn"),
    ("group_initial_rebalance_delay_ms", "0"),
    ("delete_retention_hours", "0"),
];
/// What saves a disk time only costs memory, and the warnings about the disk are known.
const MEMORY_SETTINGS: [(&str, &str); 4] = [
    ("allow_no_barrier", "true"),
    ("journal_bytes", "0"),
    ("topic.segment.bytes", "16777216"),
    ("log_level", "error"),
];

/// Flags of `highwater dev`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater dev
  highwater dev --nodes 3                             a cluster, on ports 9092 to 9094
  highwater dev --port 0 --print-address --memory     for a test suite: read one line, SIGTERM at the end")]
pub struct DevArgs {
    /// Address clients connect to.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    listen: String,
    /// Port on 127.0.0.1 instead; 0 picks a free one.
    #[arg(long, conflicts_with = "listen")]
    port: Option<u16>,
    /// Print nothing on standard output but HOST:PORT, as soon as clients can connect.
    #[arg(long)]
    print_address: bool,
    /// Keep everything in memory (/dev/shm). An acknowledged record is then not on disk.
    #[arg(long)]
    memory: bool,
    /// Run a cluster of so many nodes, each a process, on consecutive ports. Their addresses are printed
    /// with commas in between.
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// CPU cores to use; 0 = as many as `serve` uses.
    #[arg(long, value_name = "N", default_value_t = 1)]
    cores: usize,
    /// Any configuration key, as for `serve`. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    sets: Vec<(String, String)>,
}

/// Removes the directory when the node has ended.
#[derive(Debug)]
pub(crate) struct ThrowAway(pub PathBuf);

impl ThrowAway {
    /// Names a directory for this process, and removes those that killed processes have left.
    pub fn within(parent: &Path) -> ThrowAway {
        remove_left_behind(parent);
        ThrowAway(parent.join(format!("{DIRECTORY_PREFIX}{}", std::process::id())))
    }
}

impl Drop for ThrowAway {
    fn drop(&mut self) {
        // What cannot be removed is left to the system's own cleaning of temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

const DIRECTORY_PREFIX: &str = "highwater-dev-";

/// Removes the directories of nodes that ended without doing so (SIGKILL, SIGQUIT, a crash): those
/// whose lock is free. One without a lock file may be of a node that is starting.
fn remove_left_behind(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_ours = name.to_string_lossy().starts_with(DIRECTORY_PREFIX);
        if is_ours && let Ok(Some(_lock)) = highwater_reactor::lock_for_inspection(&entry.path()) {
            // Another user's stays where it is.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

impl DevArgs {
    /// Later ones win.
    fn pairs(&self, data_dir: &Path, bucket: &str) -> Vec<(String, String)> {
        let in_memory = MEMORY_SETTINGS.iter().filter(|_| self.memory);
        let fixed = SETTINGS
            .iter()
            .chain(in_memory)
            .map(|(key, value)| (*key, value.to_string()));
        let listen = self
            .port
            .map_or(self.listen.clone(), |port| format!("127.0.0.1:{port}"));
        let flags = [
            ("data_dir", data_dir.display().to_string()),
            ("listen", listen),
            ("tier_url", bucket.to_owned()),
            ("cores", self.cores.to_string()),
        ];
        let pairs = fixed
            .chain(flags)
            .map(|(key, value)| (key.to_string(), value));
        pairs.chain(self.sets.iter().cloned()).collect()
    }
}

/// The directory above the node's own.
fn parent_of(args: &DevArgs) -> Result<PathBuf, String> {
    if !args.memory {
        return Ok(std::env::temp_dir());
    }
    let path = PathBuf::from(MEMORY_DIRECTORY);
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let resolved = fs::canonicalize(&path).unwrap_or_default();
    match mounts.contains(&format!(" {} tmpfs ", resolved.display())) {
        true => Ok(path),
        false => Err(format!(
            "{MEMORY_DIRECTORY} is not a tmpfs; mount one there, or omit --memory"
        )),
    }
}

fn greeting(address: impl std::fmt::Display, data_dir: &Path) -> String {
    format!(
        "\nTry, in another terminal:\n\n  \
         highwater topic create greetings --partitions 2 --bootstrap-server {address}\n  \
         echo 'hello' | highwater produce greetings --bootstrap-server {address}\n  \
         highwater consume greetings --from-beginning --bootstrap-server {address}\n\n\
         Any Kafka client works too: bootstrap.servers={address}\n\
         Ctrl-C ends it and removes {}.\n",
        data_dir.display()
    )
}

/// Runs until SIGTERM or Ctrl-C.
///
/// # Errors
/// A start that failed, in a sentence with the remedy.
pub fn run(args: &DevArgs) -> Result<(), String> {
    let throw_away = ThrowAway::within(&parent_of(args)?);
    let bucket = throw_away.0.join(BUCKET_DIRECTORY);
    let config = crate::configuration::of_layers(
        None,
        [],
        &args.pairs(&throw_away.0, &format!("file://{}", bucket.display())),
    )
    .map_err(|error| error.to_string())?;
    if config.data_dir != throw_away.0 {
        return Err(
            "dev has a data_dir of its own; `highwater serve` runs a node on yours".to_string(),
        );
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&bucket)
        .map_err(|error| format!("cannot create {}: {error}", bucket.display()))?;
    if args.memory {
        output::complain(MEMORY_NOTICE);
    }
    if args.nodes > 1 {
        return cluster::run(args, &config);
    }
    logging::install(&config.log_level, config.log_format)?;
    let mut announced = Ok(());
    let ready = |address: SocketAddr, line: Option<&str>| match args.print_address {
        true => {
            announced = announce(&address.to_string());
            if announced.is_err() {
                let _ = kill_process(getpid(), Signal::TERM);
            }
        }
        false => {
            logging::print(&[line.unwrap_or_default(), &greeting(address, &throw_away.0)].concat())
        }
    };
    serve::serve(config, None, ready).map_err(|error| error.to_string())?;
    announced
}

/// Prints the line of `--print-address`. Without it nobody finds the nodes, so they have to stop.
fn announce(addresses: &str) -> Result<(), String> {
    writeln!(std::io::stdout(), "{addresses}")
        .map_err(|error| format!("cannot write the address: {error}"))
}

/// The bucket of tiered topics, inside the data directory.
pub(crate) const BUCKET_DIRECTORY: &str = "bucket";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_killed_node_left_goes_and_what_one_uses_stays() {
        let parent = ThrowAway(std::env::temp_dir().join(format!("dev-{}", std::process::id())));
        let path = |name: &str| parent.0.join(name);
        let lock = |name: &str| highwater_reactor::lock_data_dir(&path(name)).expect("free");
        drop(lock("highwater-dev-1"));
        let held = lock("highwater-dev-2");
        drop(lock("another-program-3"));
        fs::create_dir(path("highwater-dev-4")).expect("a node that starts");
        remove_left_behind(&parent.0);
        let there = [1, 2, 4].map(|number| path(&format!("highwater-dev-{number}")).exists());
        assert_eq!(there, [false, true, true]);
        assert!(path("another-program-3").exists());
        drop(held);
    }
}
