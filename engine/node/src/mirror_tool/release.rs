//! `highwater mirror promote`, `failover` and `delete`.

use std::time::Duration;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::{self, duration};
use highwater_cli_base::confirmation::{Confirmation, some_of};
use highwater_cli_base::deletions::Forecast;
use highwater_cli_base::output::{counted, line, or_dash, print_either, time_of_day, warn};
use highwater_cli_base::progress::Waiting;
use highwater_client::config::Role;
use highwater_client::driver::on_tokio::{Client, Tokio};
use highwater_meta::mirror::{
    Definition, Description, MirroredTopic, PROMOTION_ID, State, Step, client_id,
};
use highwater_mirror::effects::OwnSettings;
use highwater_mirror::promotion::{Attempt, End};
use highwater_mirror::{Sites, change, promotion, status};
use serde_json::json;

use super::{Named, SourceAccess, deletions, failed, find, show};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub(super) named: Named,
    /// Only this topic; the mirror goes on with the others. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    pub(super) topics: Vec<String>,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
}

#[derive(Debug, Args)]
pub struct Promote {
    #[command(flatten)]
    arguments: Arguments,
    #[command(flatten)]
    access: SourceAccess,
    /// How long the source must get no record.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = duration)]
    idle: Duration,
    /// Give up after this time.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

impl Arguments {
    fn subject(&self) -> String {
        if self.topics.is_empty() {
            format!("all topics of {}", self.named.name)
        } else {
            some_of(&self.topics)
        }
    }

    fn print(
        &self,
        is_done: bool,
        ends: &[End],
        obstacles: &[String],
        deletions: &Forecast,
        summary: &str,
    ) -> Result<(), CommandError> {
        let (mut table, mut rows) = (
            show::table(&["TOPIC", "PARTITION", "END", "COMPLETE UNTIL"], 1),
            Vec::new(),
        );
        for End {
            topic,
            partition,
            offset,
            current_ms,
        } in ends
        {
            table.row(vec![
                topic.clone(),
                partition.to_string(),
                or_dash(*offset),
                or_dash(current_ms.map(time_of_day)),
            ]);
            rows.push(json!({
                "topic": topic, "partition": partition, "end": offset, "until_ms": current_ms,
            }));
        }
        let mut text = if ends.is_empty() {
            String::new()
        } else {
            table.render()
        } + &line(summary);
        text.extend(obstacles.iter().map(|it| line(&format!("  {it}"))));
        Ok(print_either(
            self.named.common.json,
            &json!({
                "executed": is_done, "partitions": rows, "waits_for": obstacles,
                "deletes": deletions.to_json(),
            }),
            &text,
        )?)
    }
}

/// A promotion applies the source's latest settings, which the mirror may not have copied yet.
async fn pending_deletions(sites: &Sites<Tokio>, topics: &[MirroredTopic]) -> Forecast {
    let topics = topics
        .iter()
        .map(|it| (&it.link.topic[..], OwnSettings::Stay));
    deletions::count(&sites.mirror, &sites.local, Some(&sites.source), topics).await
}

async fn find_promotable(named: &Named) -> Result<(Definition, Description), CommandError> {
    let client = named.common.connect.connect().await?;
    let (mirror, all) = find(&client, &named.name).await?;
    if mirror.state == State::Paused {
        return Err(CommandError::Failed(
            "the mirror is paused; resume it first".into(),
        ));
    }

    // The notes end with the mirror, and clients are about to need the ACLs that were left out.
    if mirror.acls {
        status::notes(&all).iter().for_each(|note| warn(note));
    }
    Ok((mirror, all))
}

/// A promotion copies what the mirror's source chooses, so it must not have more rights than the owner.
async fn connect_for_mirror(named: &Named) -> Result<Client, CommandError> {
    let (address, file) = named.common.connect.resolve(Role::Admin)?;
    let mut config = arguments::configure(Role::Admin, address, file.as_slice())?;
    config.client.client_id = client_id(PROMOTION_ID, &named.name);
    Ok(arguments::connect(&config).await?)
}

pub(super) async fn promote(
    Promote {
        arguments: it,
        access,
        idle,
        timeout,
    }: &Promote,
) -> Result<(), CommandError> {
    let (mirror, all) = find_promotable(&it.named).await?;
    let client = connect_for_mirror(&it.named).await?;
    let (sites, subject) = (access.connect(&client, &mirror).await?, it.subject());
    let deletions = pending_deletions(
        &sites,
        &promotion::chosen(&all, &it.topics).map_err(failed)?,
    )
    .await;
    deletions.announce();
    let amount = deletions.amount();
    let executes = it.confirmation.allows(&format!(
        "stop copying {subject} for good, and accept producers here, which deletes {amount}"
    ))?;

    let (deadline_ns, mut waiting) = (
        timeout.map(|it| client.now().plus_ms(it.as_millis() as u64)),
        Waiting::default(),
    );
    loop {
        let obstacles = match sites.try_promote(&it.topics, *idle, !executes).await {
            Ok(Attempt::Ready(ends)) => {
                drop(waiting);
                let summary = if executes {
                    format!("Promoted {subject}")
                } else {
                    format!("Would promote {subject}, which deletes {amount}")
                };
                return it.print(executes, &ends, &[], &deletions, &summary);
            }
            Ok(Attempt::Waits(obstacles)) => obstacles,
            Err(error) if error.is_retriable() => vec![error.to_string()],
            Err(error) => return Err(failed(error)),
        };
        if !executes || deadline_ns.is_some_and(|it| client.now().reached(it)) {
            drop(waiting);
            return it
                .print(
                    false,
                    &[],
                    &obstacles,
                    &deletions,
                    "The promotion has to wait:",
                )
                .and(Err(CommandError::Shown));
        }
        waiting
            .on(
                client.now(),
                &format!("Waiting (1 of {}): {}", obstacles.len(), obstacles[0]),
            )
            .await;
    }
}

pub(super) async fn fail_over(it: &Arguments, deletes: bool) -> Result<(), CommandError> {
    let (name, client) = (&it.named.name, it.named.common.connect.connect().await?);
    let (_, all) = find(&client, name).await?;
    let topics = promotion::chosen(&all, &it.topics).map_err(failed)?;
    let (count, and) = (
        counted(topics.len() as u64, "topic"),
        if deletes {
            ", and delete the mirror"
        } else {
            ""
        },
    );
    // A failover takes nothing more from the source, so every setting and log start stays.
    let deletions = Forecast::default();
    let action = format!(
        "make {count} writable without the records that are not copied{and}, which deletes {}",
        deletions.amount()
    );
    if !it.confirmation.implied(topics.is_empty()).allows(&action)? {
        return it.print(
            false,
            &promotion::ends(&client, &topics).await,
            &[],
            &deletions,
            &format!("Would {action}"),
        );
    }
    let ends = promotion::release(&client, name, &it.topics)
        .await
        .map_err(failed)?;
    if deletes {
        change(&client, name, Step::Delete).await?;
    }
    it.print(
        true,
        &ends,
        &[],
        &deletions,
        &if deletes {
            format!("Deleted the mirror {name}")
        } else {
            format!("Made {count} writable")
        },
    )
}
