//! `highwater mirror`.

mod create;
mod deletions;
mod plan;
mod release;
mod resume;
mod rollback;
mod show;
mod verify;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::{self, Common};
use highwater_cli_base::confirmation::Confirmation;
use highwater_cli_base::output::{line, print_either};
use highwater_cli_base::watch::Watched;
use highwater_client::config::{Role, Source};
use highwater_client::driver::on_tokio::{Client, Tokio, block_on};
use highwater_meta::mirror::{Definition, Description, State, Step};
use highwater_mirror::{MirrorError, Sites, change, describe, status};
use serde_json::json;

use self::release::Release;

pub const HELP: &str = "Examples:
  highwater mirror create old --source kafka-1:9092
  highwater mirror describe old --watch
  highwater mirror verify old
  highwater mirror promote old

Run them against the cluster that gets the copy.";

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Start copying topics, their settings and the offsets of their groups.
    #[command(after_help = create::HELP)]
    Create(Box<create::Arguments>),
    /// List the mirrors with their lag.
    #[command(after_help = "Examples:\n  highwater mirror list")]
    List(Watched),
    /// Show the lag of each partition, and all that a switch would lose or change. It fails on a fault.
    #[command(after_help = "Examples:\n  highwater mirror describe old --watch")]
    Describe {
        /// The mirror.
        #[arg(value_name = "MIRROR")]
        name: String,
        #[command(flatten)]
        watched: Watched,
    },
    /// Stop copying for now. The topics stay read-only.
    #[command(after_help = "Examples:\n  highwater mirror pause old")]
    Pause(Named),
    /// Go on copying after a pause, a loss or an interrupted promotion.
    #[command(after_help = "Examples:\n  highwater mirror resume old")]
    Resume(resume::Arguments),
    /// Read both clusters, and compare every committed record and its offset.
    #[command(after_help = "Examples:\n  highwater mirror verify old --topic orders")]
    Verify(verify::Arguments),
    /// Wait until the source is idle and fully copied, and then make the topics writable.
    #[command(after_help = "Examples:\n  highwater mirror promote old --dry-run")]
    Promote(release::Promote),
    /// Make the topics writable now, without the records that are not copied.
    #[command(after_help = "Examples:\n  highwater mirror failover east --yes")]
    Failover(release::Arguments),
    /// Copy what was written here since the switch back to the source, with the offsets of the groups.
    #[command(after_help = rollback::HELP)]
    Rollback(rollback::Arguments),
    /// Remove a mirror. Its topics stay, and become writable as after a failover.
    #[command(after_help = "Examples:\n  highwater mirror delete old")]
    Delete {
        #[command(flatten)]
        named: Named,
        /// Delete it although its topics lack records of the source, or may lack some.
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Args)]
pub struct Named {
    /// The mirror.
    #[arg(value_name = "MIRROR")]
    name: String,
    #[command(flatten)]
    common: Common,
}

/// For commands that read the source themselves.
#[derive(Debug, Args)]
struct SourceAccess {
    /// A properties file on this machine with the TLS and SASL settings for the source.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
}

impl SourceAccess {
    fn lacks_settings(&self, mirror: &Definition) -> bool {
        self.source_config.is_none() && !mirror.credentials.is_empty()
    }

    async fn connect(
        &self,
        local: &Client,
        mirror: &Definition,
    ) -> Result<Sites<Tokio>, CommandError> {
        if self.lacks_settings(mirror) {
            return Err(CommandError::Usage(format!(
                "this command reads the source itself; pass --source-config with a file like the \
                 nodes' {}",
                mirror.credentials
            )));
        }
        let file = self
            .source_config
            .as_ref()
            .map(|it| Source::file(it, Role::Admin).map(Source::warning_of_unknown_keys))
            .transpose()?;
        let config = arguments::configure(Role::Admin, mirror.source.clone(), file.as_slice())?;
        let source = Client::connect(&mirror.source, config.client_settings())
            .await
            .map_err(|it| failed(MirrorError::Source(it)))?;
        Ok(Sites {
            mirror: mirror.clone(),
            local: local.clone(),
            source,
        })
    }
}

fn failed(error: MirrorError) -> CommandError {
    CommandError::Failed(error.to_string())
}

async fn find(client: &Client, name: &str) -> Result<(Definition, Description), CommandError> {
    let all = describe(client, name).await?;
    let found = all.mirrors.iter().find(|it| it.name == name).cloned();
    Ok((
        found.ok_or_else(|| {
            CommandError::Failed(format!(
                "there is no mirror {name:?}; `highwater mirror list` shows them"
            ))
        })?,
        all,
    ))
}

async fn find_unfinished(client: &Client, name: &str) -> Result<Description, CommandError> {
    let (mirror, all) = find(client, name).await?;
    if mirror.state == State::Finished {
        return Err(CommandError::Failed(format!(
            "the mirror {name} has finished; if it still has topics, repeat the promotion or failover"
        )));
    }
    Ok(all)
}

async fn pause(Named { name, common }: &Named) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    find_unfinished(&client, name).await?;
    change(&client, name, Step::SetState(State::Paused)).await?;
    let state = status::state_name(State::Paused);
    Ok(print_either(
        common.json,
        &json!({"name": name, "state": state}),
        &line(&format!("The mirror {name} is {state}")),
    )?)
}

pub fn run(command: MirrorCommand) -> ExitCode {
    highwater_cli::end(block_on(async {
        match command {
            MirrorCommand::Create(it) => create::run(&it).await,
            MirrorCommand::List(watched) => watched.show(show::list).await,
            MirrorCommand::Describe { name, watched } => {
                watched
                    .show(async |client| show::one(client, &name).await)
                    .await
            }
            MirrorCommand::Pause(named) => pause(&named).await,
            MirrorCommand::Resume(it) => resume::run(&it).await,
            MirrorCommand::Verify(it) => verify::run(&it).await,
            MirrorCommand::Promote(it) => release::promote(&it).await,
            MirrorCommand::Failover(it) => release::fail_over(&it, Release::Failover).await,
            MirrorCommand::Rollback(it) => rollback::run(&it).await,
            MirrorCommand::Delete {
                named,
                accept_loss,
                confirmation,
            } => {
                release::fail_over(
                    &release::Arguments {
                        named,
                        topics: Vec::new(),
                        confirmation,
                    },
                    Release::Deletion {
                        accepts_loss: accept_loss,
                    },
                )
                .await
            }
        }
    }))
}
