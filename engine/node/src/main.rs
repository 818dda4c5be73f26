//! `highwater`: the broker and its tools in one binary.

#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ColorChoice, CommandFactory, Parser, Subcommand};
use clap_complete::CompleteEnv;
use clap_complete::env::Shells;
use highwater_cli_base::schemas::decoder;
use highwater_meta::config::NodeConfig;
use highwater_node::cluster_format::{self, FormatArgs, JoinArgs};
use highwater_node::cluster_recover::{self, RecoverArgs};
use highwater_node::{
    configuration, dev, doctor, log_tool, logging, mirror_tool, output, security, serve,
    startup_check, tier_tool, tune, watchdog,
};
use highwater_reactor::{Ending, Pulse};

/// Set by a shell that wants the completions of a line instead of running it.
const COMPLETE_VARIABLE: &str = "HIGHWATER_COMPLETE";

/// Counts heap allocations per thread, so that "the hot path allocates nothing" can be shown on the
/// binary that ships.
#[global_allocator]
static ALLOCATOR: highwater_reactor::CountingAllocator = highwater_reactor::CountingAllocator;

/// An event-streaming broker that speaks the Kafka protocol.
///
/// Producers append records to partitioned topics, and consumers read them back by offset. A record
/// acknowledged with acks=all is on disk, in a cluster on a majority of its replicas. Kafka clients
/// work unchanged, also with transactions, TLS and SASL.
#[derive(Debug, Parser)]
#[command(
    name = "highwater",
    version = highwater_node::version_with_commit(),
    propagate_version = true,
    arg_required_else_help = true,
    after_help = highwater_cli::HELP_EXAMPLES
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// When tables and errors have colours; `auto` means on a terminal, unless $NO_COLOR is set.
    #[arg(
        long,
        global = true,
        value_name = "WHEN",
        default_value = "auto",
        display_order = 900
    )]
    color: ColorChoice,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM, SIGHUP or Ctrl-C.
    Serve(ServeArgs),
    /// Run a throw-away node for trying things out or for tests; its data is removed when it ends.
    Dev(dev::DevArgs),
    /// Check kernel, filesystem, limits, CPU and clock, and say what to change.
    Doctor(doctor::DoctorArgs),
    /// Print the commands that tune this machine for low latency. It changes nothing itself.
    Tune(tune::TuneArgs),
    /// Create certificates, settings and a first user for a secure cluster.
    #[command(subcommand, after_help = security::init::HELP)]
    Security(security::init::SecurityCommand),
    /// Inspect the files of a stopped node, or check them for corruption.
    #[command(subcommand, after_help = log_tool::HELP)]
    Log(log_tool::LogCommand),
    /// Attach, claim, purge and verify the bucket of tiered storage.
    #[command(subcommand, after_help = tier_tool::HELP)]
    Tier(tier_tool::TierCommand),
    /// Copy topics from Kafka or another Highwater cluster, with the same offsets.
    #[command(subcommand, after_help = mirror_tool::HELP)]
    Mirror(mirror_tool::MirrorCommand),
    /// Print a configuration file that documents every key, with the defaults commented out.
    ConfigTemplate,
    /// Print a script that lets a shell complete commands, and the names of topics and groups.
    #[command(after_help = "Examples:
  source <(highwater completions bash)       in ~/.bashrc; the same for zsh, behind compinit
  highwater completions fish | source        in ~/.config/fish/config.fish")]
    Completions {
        #[arg(value_parser = ["bash", "zsh", "fish", "elvish", "powershell"])]
        shell: String,
    },
    /// Write the manual pages, one for each command, into a directory.
    #[command(after_help = "Example:\n  highwater man ~/.local/share/man/man1")]
    Man {
        /// It is created when absent.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Form a cluster, change its members, and show its status.
    #[command(subcommand, after_help = highwater_cli::HELP_CLUSTER)]
    Cluster(ClusterCommand),
    #[command(flatten)]
    Client(highwater_cli::ClientCommand),
    /// Measure a broker, this one or any that speaks the Kafka protocol: latency and throughput under
    /// a load that does not wait for it.
    #[command(subcommand, after_help = highwater_bench::HELP)]
    Bench(highwater_bench::BenchCommand),
    /// Restart the outdated pods of the Helm chart one at a time, and grow their volumes. The chart
    /// runs this in a pod of its own.
    KubernetesUpdater(highwater_kubernetes::UpdaterArgs),
    /// Decode records for a node's console.
    #[command(hide = true)]
    DecodeRecords(decoder::DecoderArguments),
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Format an empty data directory for a node of a new cluster.
    Format(FormatArgs),
    /// Format an empty data directory for a node that joins a running cluster.
    Join(JoinArgs),
    /// Make a stopped node the only node of its cluster, after most voters have lost their disks.
    #[command(after_help = cluster_recover::HELP)]
    Recover(RecoverArgs),
    /// Fill an empty cluster from the bucket of tiered storage, or copy topics as they were earlier.
    #[command(after_help = tier_tool::restore::HELP)]
    Restore(Box<tier_tool::restore::RestoreArgs>),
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
    /// Data directory; created if absent.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address clients connect to.
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// CPU cores to use, one shard each; 0 = the physical cores, less one per large NUMA node.
    #[arg(long, value_name = "N")]
    cores: Option<usize>,
    /// Identity of this node, also its Kafka broker id.
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
    /// The cluster that this node is a member of. The node then rejects an empty or foreign directory.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// The name of the cluster to form or join through --seeds.
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// Some nodes of the cluster, separated by commas, in the same order on all nodes.
    #[arg(long, value_name = "HOST[:PORT]")]
    seeds: Option<String>,
    /// Only check the configuration and the files that it names, and exit with 1 if a node would
    /// reject them. This writes nothing and opens no port.
    #[arg(long)]
    check: bool,
    /// For `highwater dev`, whose nodes must not outlive it.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    /// Any configuration key; `topic.KEY` sets a topic default. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    sets: Vec<(String, String)>,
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
    fn load(&self) -> Result<NodeConfig, String> {
        configuration::load(self.config.as_deref(), &self.pairs())
            .map_err(|error| error.to_string())
    }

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
        flag("cluster_name", self.cluster_name.clone());
        flag("seeds", self.seeds.clone());
        flag("cluster_id", self.cluster_id.clone());
        pairs
    }
}

fn log_warnings(config: &NodeConfig) {
    for name in &config.unknown_variables {
        tracing::warn!(%name, "environment variable ignored: it names no configuration key");
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
}

fn check_configuration(args: &ServeArgs) -> Result<(), String> {
    let config = args.load()?;
    logging::install(&config.log_level, config.log_format)?;
    log_warnings(&config);
    startup_check::check(&config).map_err(|error| error.to_string())?;
    logging::print("The configuration is valid.\n");
    Ok(())
}

fn run_serve(args: &ServeArgs) -> Result<(), String> {
    if args.end_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
            .map_err(|error| error.to_string())?;
    }
    let config = args.load()?;
    let watchdog = watchdog::start(&config);
    logging::install(&config.log_level, config.log_format)?;
    let pulse = watchdog::or_without(watchdog);
    log_warnings(&config);
    let data_dir = config.data_dir.clone();
    let ready = |_, line: Option<&str>| {
        tune::warn_without_lazytime(&data_dir);
        line.into_iter().for_each(logging::print);
    };
    match serve::serve(config, pulse, ready).map_err(|error| error.to_string())? {
        Ending::ForGood => Ok(()),
        Ending::ToStartAgain => {
            let Err(error) = start_again(pulse);
            Err(format!(
                "this node must restart and cannot restart itself: {error}"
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

fn completions(shell: &str) -> Result<String, String> {
    let (shells, name) = (Shells::builtins(), "highwater");
    let completer = shells
        .completer(shell)
        .ok_or(format!("{shell} has no completion"))?;
    let mut script = Vec::new();
    let written = completer.write_registration(COMPLETE_VARIABLE, name, name, name, &mut script);
    written.map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}

fn write_manual(directory: &Path) -> Result<(), String> {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory));
    written.map_err(|error| format!("cannot write into {}: {error}", directory.display()))
}

fn main() -> ExitCode {
    // Read first: the completer removes the variable before it builds the command.
    let shell = PathBuf::from(std::env::var_os(COMPLETE_VARIABLE).unwrap_or_default());
    let completed = || highwater_cli::completion::with_live_names(Cli::command(), &shell);
    CompleteEnv::with_factory(completed)
        .var(COMPLETE_VARIABLE)
        .complete();
    let cli: Cli = highwater_cli::parse_arguments();
    highwater_cli::set_color(cli.color);
    if let Err(error) = highwater_reactor::reject_writes_to_closed_output() {
        return report(Err(format!("standard output is closed: {error}")));
    }

    match cli.command {
        Command::Serve(args) if args.check => report(check_configuration(&args)),
        Command::Serve(args) => report(run_serve(&args)),
        Command::DecodeRecords(args) => {
            highwater_reactor::close_inherited_descriptors();
            report(decoder::serve(&args).map_err(|it| it.to_string()))
        }
        Command::Dev(args) => report(dev::run(&args)),
        Command::Doctor(args) => doctor::run(&args),
        Command::Tune(args) => match tune::script(&args) {
            Ok(script) => output::print(&script),
            Err(error) => report(Err(error)),
        },
        Command::Security(command) => match security::init::run(&command) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Log(command) => log_tool::run(&command),
        Command::Mirror(command) => mirror_tool::run(command),
        Command::Tier(command) => tier_tool::run(&command),
        Command::Cluster(ClusterCommand::Restore(args)) => tier_tool::restore::run(&args),
        Command::ConfigTemplate => output::print(&output::config_template::render()),
        Command::Completions { shell } => match completions(&shell) {
            Ok(script) => output::print(&script),
            Err(error) => report(Err(error)),
        },
        Command::Man { directory } => report(write_manual(&directory)),
        Command::Cluster(ClusterCommand::Format(args)) => match cluster_format::format(&args) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Cluster(ClusterCommand::Join(args)) => match cluster_format::join(args) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Cluster(ClusterCommand::Recover(args)) => match cluster_recover::recover(&args) {
            Ok(done) => output::print(&done),
            Err(error) => report(Err(error.to_string())),
        },
        Command::Cluster(ClusterCommand::RandomId) => {
            output::print(&format!("{}\n", cluster_format::random_id()))
        }
        Command::Cluster(ClusterCommand::Client(command)) => highwater_cli::run_cluster(command),
        Command::Client(command) => highwater_cli::run(command),
        Command::Bench(command) => highwater_bench::run(command),
        Command::KubernetesUpdater(args) => report(highwater_kubernetes::run(&args)),
    }
}

#[cfg(test)]
mod help_tests;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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

    #[test]
    fn the_parser_is_consistent() {
        Cli::command().debug_assert();
    }

    /// What an error or a help text advises has to work.
    #[test]
    fn options_that_our_texts_name_exist() {
        let mut options = BTreeSet::from(["help".to_string(), "version".to_string()]);
        options_of(&Cli::command(), &mut options);
        // The README also names options of cargo.
        options.extend(["git", "locked"].map(String::from));
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut files = vec![root.join("README.md")];
        sources(&root.join("client/cli/src"), &mut files);
        sources(&root.join("client/cli-base/src"), &mut files);
        sources(&root.join("engine/node/src/log_tool"), &mut files);
        let mut named = 0;
        for file in files {
            let text = std::fs::read_to_string(&file).expect("a text");
            for after in text.split(" --").skip(1) {
                let is_part = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '-';
                let option: String = after.chars().take_while(is_part).collect();
                // Dashes alone are a separator, or the rule of a table.
                let known = option.chars().all(|it| it == '-') || options.contains(&option);
                assert!(known, "{} names --{option}", file.display());
                named += 1;
            }
        }
        assert!(named > 100, "{named}");
    }
}
