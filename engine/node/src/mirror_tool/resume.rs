//! `highwater mirror resume`.

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::confirmation::Preview;
use highwater_cli_base::output::{line, print_either};
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{Loss, MirroredTopic, State, Step};
use highwater_mirror::{Account, change, chosen, keep_rights, promotion, status};
use serde_json::json;

use super::{Named, failed, find_unfinished, show};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Go on without the records or tombstones that the source has deleted, until the copy has caught up.
    #[arg(long)]
    accept_loss: bool,
    /// Accept only the loss in this topic. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC", requires = "accept_loss")]
    topics: Vec<String>,
    /// Keep the ACLs, members of roles and users that the account names because the source lacks them.
    #[arg(long)]
    keep_rights: bool,
    #[command(flatten)]
    preview: Preview,
}

/// One entry for each partition that has stopped for a loss. Its text names the lost offsets.
fn losses(topics: &[MirroredTopic], weight: Weight) -> Account {
    let mut entries = Vec::new();
    for MirroredTopic { link, partitions } in topics {
        for (index, (checkpoint, _)) in partitions.iter().enumerate() {
            if checkpoint.loss == Loss::Found {
                let text = format!("partition {index}: {}", checkpoint.stop);
                entries.push(Entry::new(Subject::History, weight, text).of_topic(&link.topic));
            }
        }
    }
    entries.into_iter().collect()
}

pub(super) async fn run(it: &Arguments) -> Result<(), CommandError> {
    let Named { name, common } = &it.named;
    let client = common.connect.connect().await?;
    let topics = chosen(&find_unfinished(&client, name).await?, &it.topics).map_err(failed)?;
    let account = losses(
        &topics,
        if it.accept_loss {
            Weight::Note
        } else {
            Weight::Fault
        },
    );

    let (state, executes) = (status::state_name(State::Running), !it.preview.dry_run);
    if executes {
        promotion::resume_held(&client, topics).await?;
        if it.accept_loss {
            change(&client, name, Step::AcceptLoss(it.topics.clone())).await?;
        }
        if it.keep_rights {
            keep_rights(&client, name).await?;
        }
        change(&client, name, Step::SetState(State::Running)).await?;
    }

    let summary = if executes {
        format!("The mirror {name} is {state}")
    } else {
        format!("Would resume the mirror {name}")
    };
    Ok(print_either(
        common.json,
        &json!({"name": name, "state": state, "executed": executes, "account": account.document()}),
        &(show::account_text(&account) + &line(&summary)),
    )?)
}
