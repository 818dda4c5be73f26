//! The client commands of the `highwater` binary: topics, configuration, cluster, groups, produce,
//! consume, top, profiles. `docs/cli.md` is their guide, `docs/cli.schema.json` describes their JSON.
//!
//! People get aligned tables, programs get JSON with `--json`; errors are one sentence on stderr with
//! what to do about it. Exit codes: 0 done, 1 failed, 2 wrong usage, 3 nothing there, 130 interrupted. A
//! reader that closes our output early (`| head`) is not an error. Commands run on tokio, so that they
//! also work where the kernel refuses an io_uring, as containers often do.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

mod acl;
mod cluster;
pub mod completion;
mod config;
mod corruption;
mod debug;
mod erasure;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod group;
mod health;
pub mod http;
mod loss;
pub mod node_actions;
mod partition;
mod paths;
mod quota;
mod role;
mod scrub;
pub mod tier;
mod top;
mod topic;
mod transaction;
mod user;

use std::io;
use std::process::ExitCode;

use clap::Subcommand;
use highwater_cli_base::{
    CommandError, confirmation, consume, interrupt, moment, names, offsets, output, produce,
    profile, progress, watch,
};
use highwater_client::ClientError;
use highwater_client::driver::on_tokio;

pub use cluster::{ClusterCommand, HELP_CLUSTER, RunningCluster};
pub use confirmation::{Execution, Preview};
pub use highwater_cli_base::{arguments, printable, text_file};
pub use output::{has_color, set_color};
pub use paths::parse_arguments;
pub use profile::add_profile;
pub use scrub::ScrubArguments;
pub use user::random_password;
pub use watch::Watch;

/// Closes the help of the whole program: the first steps, and what holds for every command.
pub const HELP_EXAMPLES: &str = "First steps:
  highwater dev                                            start a temporary broker
  highwater topic create greetings --partitions 3
  echo hello | highwater produce greetings
  highwater consume greetings --from-beginning --exit-at-end
  highwater top                                            live throughput and latency

Commands find the broker by --bootstrap-server, $HIGHWATER_BOOTSTRAP_SERVER or `highwater profile`.
Exit codes: 0 success, 1 failure, 2 usage error, 3 nothing found, 130 interrupted.";

const HELP_TOPIC: &str = "Examples:
  highwater topic create orders --partitions 6
  highwater topic describe orders
  highwater config set orders retention.ms=86400000    changes what create --config set";

const HELP_CONFIG: &str = "Examples:
  highwater config describe orders --all               every key, its value and its source
  highwater config set orders retention.ms=86400000
  highwater config unset orders retention.ms";

const HELP_PARTITION: &str = "Examples:
  highwater partition balance --dry-run                plan a reassignment after adding a broker
  highwater partition move orders 0 --to 4,2,3";

const HELP_GROUP: &str = "Examples:
  highwater group list
  highwater group describe billing                     offsets, lag and members
  highwater group reset-offsets billing --topic orders --to-earliest --execute";

/// The commands that talk to a broker.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List, create, describe, grow and delete topics.
    #[command(subcommand, after_help = HELP_TOPIC)]
    Topic(topic::TopicCommand),
    /// Show and change the configuration of topics and of running brokers.
    #[command(subcommand, after_help = HELP_CONFIG)]
    Config(config::ConfigCommand),
    /// Reassign partitions, balance replicas and elect leaders.
    #[command(subcommand, after_help = HELP_PARTITION)]
    Partition(partition::PartitionCommand),
    /// Show consumer groups and their lag, reset their offsets, delete them.
    #[command(subcommand, after_help = HELP_GROUP)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions.
    #[command(subcommand, after_help = transaction::HELP)]
    Transaction(transaction::TransactionCommand),
    /// List, create and delete users, and change their passwords.
    #[command(subcommand, after_help = user::HELP)]
    User(user::UserCommand),
    /// List, create and delete ACLs, and explain a verdict.
    #[command(subcommand, after_help = acl::HELP)]
    Acl(acl::AclCommand),
    /// List roles, and add and remove their members.
    #[command(subcommand, after_help = role::HELP)]
    Role(role::RoleCommand),
    /// Show and change the quotas of users, client ids and addresses.
    #[command(subcommand, after_help = quota::HELP)]
    Quota(quota::QuotaCommand),
    /// Write records: lines, whole files, JSON, or the batches of another topic.
    Produce(Box<produce::ProduceArguments>),
    /// Read records and print them: values, any format, JSON, or their batches.
    Consume(Box<consume::ConsumeArguments>),
    /// Monitor a node or a cluster: throughput, produce latency by stage, lag, clients.
    Top(top::TopArguments),
    /// Collect diagnostics for a bug report.
    #[command(subcommand, after_help = debug::HELP)]
    Debug(debug::DebugCommand),
    /// Save cluster addresses as named profiles, and select the default one.
    #[command(subcommand, after_help = profile::HELP)]
    Profile(profile::ProfileCommand),
}

/// Runs a command to its end. Prints its own errors.
pub fn run(command: ClientCommand) -> ExitCode {
    end(on_tokio::block_on(async {
        match command {
            ClientCommand::Topic(command) => topic::run(command).await,
            ClientCommand::Transaction(command) => transaction::run(command).await,
            ClientCommand::User(command) => user::run(command).await,
            ClientCommand::Acl(command) => acl::run(command).await,
            ClientCommand::Role(command) => role::run(command).await,
            ClientCommand::Quota(command) => quota::run(command).await,
            ClientCommand::Config(command) => config::run(command).await,
            ClientCommand::Partition(command) => partition::run(command).await,
            ClientCommand::Group(command) => group::run(command).await,
            ClientCommand::Produce(arguments) => produce::run(*arguments).await,
            ClientCommand::Consume(arguments) => consume::run(&arguments).await,
            ClientCommand::Top(arguments) => top::run(arguments).await,
            ClientCommand::Debug(command) => debug::run(command).await,
            ClientCommand::Profile(command) => profile::run(command).await,
        }
    }))
}

/// Runs a command about the cluster; those about its files stand beside them.
pub fn run_cluster(command: ClusterCommand) -> ExitCode {
    end(on_tokio::block_on(cluster::run(command)))
}

/// Runs `log scrub`, which stands among the commands about files.
pub fn run_scrub(arguments: &ScrubArguments) -> ExitCode {
    end(on_tokio::block_on(scrub::run(arguments)))
}

/// Prints why a command failed, if it did.
pub fn end(ended: io::Result<Result<(), CommandError>>) -> ExitCode {
    let error = match ended {
        Ok(Ok(())) => return ExitCode::SUCCESS,
        Ok(Err(CommandError::Output(error))) if error.kind() == io::ErrorKind::BrokenPipe => {
            return ExitCode::SUCCESS;
        }
        Ok(Err(CommandError::Shown)) => return ExitCode::FAILURE,
        Ok(Err(error)) => error,
        Err(error) => CommandError::Failed(format!("cannot start the I/O runtime: {error}")),
    };
    output::complain(&error);
    match error {
        CommandError::Usage(_) | CommandError::Client(ClientError::Usage(_)) => ExitCode::from(2),
        CommandError::Nothing(_) => ExitCode::from(3),
        CommandError::Interrupted(_) => ExitCode::from(130),
        CommandError::Client(_)
        | CommandError::Failed(_)
        | CommandError::Shown
        | CommandError::Output(_) => ExitCode::FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct Program {
        #[command(subcommand)]
        _command: Command,
    }

    /// As the program has them.
    #[derive(Debug, Subcommand)]
    enum Command {
        #[command(subcommand)]
        Cluster(ClusterCommand),
        #[command(flatten)]
        Client(ClientCommand),
    }

    /// Every command that does something, with its path.
    fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        for one in command.get_subcommands() {
            let path = format!("{path} {}", one.get_name());
            match one.has_subcommands() {
                true => leaves(one, &path, found),
                false => found.push((path, one.clone())),
            }
        }
    }

    #[test]
    fn the_parser_is_consistent() {
        Program::command().debug_assert();
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        let mut found = Vec::new();
        leaves(&Program::command(), "highwater", &mut found);
        assert!(found.len() >= 10, "{found:?}");
        for (path, command) in found {
            let help = command.get_after_help().map(ToString::to_string);
            let help = help.unwrap_or_default();
            let examples = help
                .lines()
                .filter_map(|line| line.find(&path).map(|at| &line[at..]));
            let mut count = 0;
            for example in examples {
                // What follows two spaces explains; what follows a pipe is another program's.
                let words = example.split("  ").next().unwrap_or_default();
                let words = words.split(" |").next().unwrap_or_default();
                let words = words.split(" <").next().unwrap_or_default();
                let parsed = Program::try_parse_from(shlex::split(words).expect(words));
                assert!(parsed.is_ok(), "{words}: {parsed:?}");
                count += 1;
            }
            assert!(count > 0, "{path} has no example");
        }
    }

    #[test]
    fn every_command_speaks_json_that_the_schema_describes() {
        let schema = std::fs::read_to_string("../../docs/cli.schema.json").unwrap();
        let schema: serde_json::Value = serde_json::from_str(&schema).expect("JSON");
        let mut found = Vec::new();
        leaves(&Program::command(), "highwater", &mut found);
        for (path, command) in found {
            let has_json = command.get_arguments().any(|one| one.get_id() == "json");
            assert!(has_json, "{path} has no --json");
            let name = path.trim_start_matches("highwater ").replace(' ', "-");
            assert!(schema["$defs"][&name].is_object(), "no schema of {name}");
        }
    }
}
