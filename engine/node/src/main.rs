//! `highwater`: the broker and its tools in one binary.

#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use highwater_meta::config;
use highwater_node::cluster_format::{self, FormatArgs, JoinArgs};
use highwater_node::{configuration, dev, doctor, log_tool, logging, output, serve, watchdog};
use highwater_reactor::{Ending, Pulse};

/// Counts heap allocations per thread, so that "the hot path allocates nothing" can be shown on the
/// binary that ships.
#[global_allocator]
static ALLOCATOR: highwater_reactor::CountingAllocator = highwater_reactor::CountingAllocator;

/// An event-streaming broker that speaks the Kafka protocol.
///
/// Producers append records to partitioned topics; Highwater keeps them durably (an acknowledged
/// record is on disk) and consumers read them back by offset. Any Kafka client works unchanged.
#[derive(Debug, Parser)]
#[command(
    name = "highwater",
    version = highwater_node::VERSION,
    propagate_version = true,
    arg_required_else_help = true,
    after_help = highwater_cli::HELP_EXAMPLES
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM, SIGHUP or Ctrl-C.
    Serve(ServeArgs),
    /// Run a throw-away node for trying things out; everything is gone when it ends.
    Dev(DevArgs),
    /// Check kernel, filesystem, limits, CPU and clock, and say what to change.
    Doctor(doctor::DoctorArgs),
    /// Look into the files of a stopped node: print them explained, or check them for damage.
    #[command(subcommand, after_help = log_tool::HELP)]
    Log(log_tool::LogCommand),
    /// Print the configuration file with every key, its default and what it does.
    ConfigTemplate,
    /// Print a completion script for a shell.
    Completions {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
    /// Form a cluster of several nodes, and show who is in it and how it is.
    #[command(subcommand, after_help = highwater_cli::HELP_CLUSTER)]
    Cluster(ClusterCommand),
    #[command(flatten)]
    Client(highwater_cli::ClientCommand),
    /// Measure a broker, this one or any that speaks the Kafka protocol: latency and throughput under
    /// a load that does not wait for it.
    #[command(subcommand, after_help = highwater_bench::HELP)]
    Bench(highwater_bench::BenchCommand),
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Make an empty data directory one of a cluster's nodes.
    Format(FormatArgs),
    /// The same for a node that joins a running cluster, which is asked for its id and its voters.
    Join(JoinArgs),
    /// Print an id for a new cluster.
    RandomId,
    #[command(flatten)]
    Client(highwater_cli::ClusterCommand),
}

/// Flags of `serve`; each overrides the key of the same name in the configuration.
#[derive(Debug, Args)]
struct ServeArgs {
    /// Configuration file (TOML); `highwater config-template` prints one.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory that holds everything; created when absent.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address clients connect to.
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// CPU cores to use, one shard each; 0 = all.
    #[arg(long, value_name = "N")]
    cores: Option<usize>,
    /// Identity of this node, also its Kafka broker id.
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
    /// Any configuration key; `topic.KEY` sets a topic default. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    sets: Vec<(String, String)>,
}

#[derive(Debug, Args)]
struct DevArgs {
    /// Address clients connect to.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    listen: String,
    /// CPU cores to use; 0 = all.
    #[arg(long, value_name = "N", default_value_t = 1)]
    cores: usize,
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_string(), value.trim().to_string()))
        }
        _ => Err(format!("{text:?} is not KEY=VALUE")),
    }
}

impl ServeArgs {
    fn pairs(&self) -> Vec<(String, String)> {
        let mut pairs = self.sets.clone();
        let mut flag = |key: &str, value: Option<String>| {
            if let Some(value) = value {
                pairs.push((key.to_string(), value));
            }
        };
        flag(
            "data_dir",
            self.data_dir
                .as_ref()
                .map(|path| path.display().to_string()),
        );
        flag("listen", self.listen.clone());
        flag("cores", self.cores.map(|cores| cores.to_string()));
        flag("node_id", self.node_id.map(|id| id.to_string()));
        pairs
    }
}

fn run_serve(args: &ServeArgs) -> Result<(), String> {
    let config = configuration::load(args.config.as_deref(), &args.pairs())
        .map_err(|error| error.to_string())?;
    let watchdog = watchdog::start(&config);
    logging::install(&config.log_level, config.log_format)?;
    let pulse = watchdog::or_without(watchdog);
    for name in &config.unknown_variables {
        tracing::warn!(%name, "environment variable ignored: it names no configuration key");
    }
    match serve::serve(config, pulse, |_| {}).map_err(|error| error.to_string())? {
        Ending::ForGood => Ok(()),
        Ending::ToStartAgain => {
            let Err(error) = start_again(pulse);
            Err(format!(
                "this node has to be started again, and cannot do that itself: {error}"
            ))
        }
    }
}

/// The process keeps its id: whoever looks after it notices nothing.
fn start_again(pulse: Option<Pulse>) -> std::io::Result<Infallible> {
    pulse.into_iter().for_each(Pulse::end_watchdog);
    logging::drain();
    let mut command = std::process::Command::new(std::env::current_exe()?);
    Err(command.args(std::env::args_os().skip(1)).exec())
}

/// Ends a node: what it logged is written before the process goes.
fn report(result: Result<(), String>) -> ExitCode {
    match result {
        Ok(()) => {
            logging::drain();
            ExitCode::SUCCESS
        }
        Err(error) => {
            logging::last_words(&format!("highwater: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Serve(args) => report(run_serve(&args)),
        Command::Dev(args) => report(dev::run(&args.listen, args.cores)),
        Command::Doctor(args) => doctor::run(&args),
        Command::Log(command) => log_tool::run(&command),
        Command::ConfigTemplate => output::print(config::node::DEFAULTS_TOML),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "highwater", &mut script);
            output::print(&String::from_utf8_lossy(&script))
        }
        Command::Cluster(ClusterCommand::Format(args)) => match cluster_format::format(&args) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Cluster(ClusterCommand::Join(args)) => match cluster_format::join(args) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Cluster(ClusterCommand::RandomId) => output::print(&cluster_format::random_id()),
        Command::Cluster(ClusterCommand::Client(command)) => highwater_cli::run_cluster(command),
        Command::Client(command) => highwater_cli::run(command),
        Command::Bench(command) => highwater_bench::run(command),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn options_of(command: &clap::Command, found: &mut BTreeSet<String>) {
        found.extend(
            command
                .get_opts()
                .filter_map(clap::Arg::get_long)
                .map(String::from),
        );
        for one in command.get_subcommands() {
            options_of(one, found);
        }
    }

    fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(directory).expect("a directory").flatten() {
            match entry.path().is_dir() {
                true => sources(&entry.path(), found),
                false => found.push(entry.path()),
            }
        }
    }

    /// What an error or a help text advises has to work.
    #[test]
    fn options_that_our_texts_name_exist() {
        let mut options = BTreeSet::from(["help".to_string(), "version".to_string()]);
        options_of(&Cli::command(), &mut options);
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut files = vec![root.join("README.md")];
        sources(&root.join("client/cli/src"), &mut files);
        sources(&root.join("engine/node/src/log_tool"), &mut files);
        let mut named = 0;
        for file in files {
            let text = std::fs::read_to_string(&file).expect("a text");
            for after in text.split(" --").skip(1) {
                let is_part = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '-';
                let option: String = after.chars().take_while(is_part).collect();
                let known = option.is_empty() || options.contains(&option);
                assert!(known, "{} names --{option}", file.display());
                named += 1;
            }
        }
        assert!(named > 100, "{named}");
    }
}
