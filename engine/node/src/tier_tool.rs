//! The commands that read a bucket: `highwater tier verify` and `highwater cluster restore`.

mod progress;
pub mod restore;
mod verify;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::key_value;
use highwater_cli_base::moment::Moment;
use highwater_client::driver::on_tokio::block_on;
use highwater_meta::config::NodeConfig;

use self::verify::{VerifyArgs, verify};

pub const HELP: &str = "\
The bucket is checked even if no node runs. The output says which replicas could not be compared.

Examples:
  highwater tier verify --config highwater.toml
  highwater tier verify orders --since 1d --set tier_url=file:///mnt/bucket";

/// Where the bucket is. HIGHWATER_TIER_* variables count as for a node.
#[derive(Debug, Args)]
struct BucketArgs {
    /// A node's configuration file, for its tier_* keys.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set one of those keys. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    sets: Vec<(String, String)>,
}

impl BucketArgs {
    fn config(&self) -> Result<NodeConfig, CommandError> {
        let config =
            crate::configuration::load(self.config.as_deref(), &self.sets).map_err(failed)?;
        if config.tier_url.is_empty() {
            return Err(CommandError::Usage(
                "name the bucket with --config FILE or --set tier_url=URL".into(),
            ));
        }
        Ok(config)
    }

    fn open(&self) -> Result<highwater_objects::Objects, CommandError> {
        crate::bucket::open(&self.config()?).map_err(failed)
    }
}

fn failed(error: impl ToString) -> CommandError {
    CommandError::Failed(error.to_string())
}

fn wall_ms(moment: Moment) -> i64 {
    moment.wall_ms(highwater_reactor::now().wall_ms)
}

#[derive(Debug, Subcommand)]
pub enum TierCommand {
    /// Check that every record in a bucket can be read and restored, and equals the replicas' copies.
    #[command(after_help = HELP)]
    Verify(VerifyArgs),
    #[command(flatten)]
    OfCluster(Box<highwater_cli::tier::Command>),
}

pub fn run(command: &TierCommand) -> ExitCode {
    highwater_cli::end(match command {
        TierCommand::Verify(args) => block_on(verify(args)),
        TierCommand::OfCluster(command) => block_on(command.run()),
    })
}
