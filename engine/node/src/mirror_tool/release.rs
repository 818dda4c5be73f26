//! `highwater mirror promote`, `failover` and `delete`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::{self, duration};
use highwater_cli_base::confirmation::{Confirmation, some_of};
use highwater_cli_base::deletions::Forecast;
use highwater_cli_base::output::{counted, line, or_dash, print_either, time_of_day};
use highwater_cli_base::progress::Waiting;
use highwater_client::config::Role;
use highwater_client::driver::on_tokio::{Client, Tokio};
use highwater_meta::mirror::account::Subject;
use highwater_meta::mirror::{
    Definition, Description, MirroredTopic, PROMOTION_ID, State, Step, client_id,
};
use highwater_mirror::effects::OwnSettings;
use highwater_mirror::promotion::{Attempt, Promotion};
use highwater_mirror::release::{self, End, Shortfall, Switch};
use highwater_mirror::{Sites, change, chosen};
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
    /// Promote despite the entries of the account about these subjects, separated by commas.
    #[arg(long, value_name = "SUBJECT", value_delimiter = ',')]
    accept: Vec<Acceptable>,
}

/// The subjects of an account, except for the ends of the logs: giving those up is a failover.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Acceptable {
    Topics,
    History,
    Groups,
    Settings,
    Rights,
}

impl Acceptable {
    fn subject(self) -> Subject {
        match self {
            Acceptable::Topics => Subject::Topics,
            Acceptable::History => Subject::History,
            Acceptable::Groups => Subject::Groups,
            Acceptable::Settings => Subject::Settings,
            Acceptable::Rights => Subject::Rights,
        }
    }
}

/// A promotion ends after so many attempts in a row that could not even read the account.
const FAILURES_MAX: u32 = 100;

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
        Switch { ends, account }: &Switch,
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
            complete_ms,
        } in ends
        {
            table.row(vec![
                topic.clone(),
                partition.to_string(),
                or_dash(*offset),
                or_dash(complete_ms.map(time_of_day)),
            ]);
            rows.push(json!({
                "topic": topic, "partition": partition, "end": offset, "until_ms": complete_ms,
            }));
        }
        let table = if ends.is_empty() {
            String::new()
        } else {
            table.render()
        };
        let text = table + &show::account_text(account) + &line(summary);
        Ok(print_either(
            self.named.common.json,
            &json!({
                "executed": is_done, "partitions": rows, "waits_for": obstacles,
                "deletes": deletions.to_json(), "account": account.document(),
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
    Ok((mirror, all))
}

/// A promotion copies what the mirror's source chooses, so it must not have more rights than the owner.
async fn connect_for_mirror(named: &Named) -> Result<Client, CommandError> {
    let (address, file) = named.common.connect.resolve(Role::Admin)?;
    let mut config = arguments::configure(Role::Admin, address, file.as_slice())?;
    config.client_id = client_id(PROMOTION_ID, &named.name);
    Ok(arguments::connect(&config).await?)
}

pub(super) async fn promote(
    Promote {
        arguments: it,
        access,
        idle,
        timeout,
        accept,
    }: &Promote,
) -> Result<(), CommandError> {
    let (mirror, all) = find_promotable(&it.named).await?;
    let client = connect_for_mirror(&it.named).await?;
    let (sites, subject) = (access.connect(&client, &mirror).await?, it.subject());
    let deletions = pending_deletions(&sites, &chosen(&all, &it.topics).map_err(failed)?).await;
    deletions.announce();
    let amount = deletions.amount();
    let executes = it.confirmation.allows(&format!(
        "stop copying {subject} for good, and accept producers here, which deletes {amount}"
    ))?;

    let promotion = Promotion {
        topics: it.topics.clone(),
        idle: *idle,
        accepted: accept.iter().map(|it| it.subject()).collect(),
        is_dry_run: !executes,
    };
    let (switch, obstacles) = wait_and_promote(&sites, &promotion, *timeout).await?;
    let summary = match (obstacles.first(), executes) {
        (Some(first), _) => format!("The promotion has to wait: {first}"),
        (None, true) => format!("Promoted {subject}"),
        (None, false) => format!("Would promote {subject}, which deletes {amount}"),
    };
    it.print(
        executes && obstacles.is_empty(),
        &switch,
        &obstacles,
        &deletions,
        &summary,
    )?;
    obstacles
        .is_empty()
        .then_some(())
        .ok_or(CommandError::Shown)
}

/// Returns the result of the last attempt, and what has held it up, if anything.
async fn wait_and_promote(
    sites: &Sites<Tokio>,
    promotion: &Promotion,
    timeout: Option<Duration>,
) -> Result<(Switch, Vec<String>), CommandError> {
    let now = || sites.local.now();
    let deadline_ns = timeout.map(|it| now().plus_ms(it.as_millis() as u64));
    let (mut waiting, mut failures) = (Waiting::default(), 0);
    loop {
        let mut switch = Switch::default();
        let obstacles = match sites.try_promote(promotion).await {
            Ok(Attempt::Ready(switch)) => return Ok((switch, Vec::new())),
            Ok(Attempt::Waits(account)) => {
                (switch.account, failures) = (account, 0);
                promotion.obstacles(&switch.account).sentences()
            }
            Err(error) if error.is_retriable() && failures < FAILURES_MAX => {
                failures += 1;
                vec![error.to_string()]
            }
            Err(error) => return Err(failed(error)),
        };
        if promotion.is_dry_run || deadline_ns.is_some_and(|it| now().reached(it)) {
            return Ok((switch, obstacles));
        }
        waiting
            .on(
                now(),
                &format!("Waiting (1 of {}): {}", obstacles.len(), obstacles[0]),
            )
            .await;
    }
}

/// The command that makes topics writable without asking the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    /// Going on without the last records is its purpose, so the confirmation accepts that.
    Failover,
    Deletion {
        accepts_loss: bool,
    },
}

fn uncopied(shortfall: Shortfall) -> String {
    match (counted(shortfall.offsets, "offset"), shortfall.is_partial) {
        (offsets, false) => format!("{offsets} when the source was last seen"),
        _ if shortfall.offsets == 0 => "an unknown number".to_owned(),
        (offsets, true) => format!("at least {offsets}"),
    }
}

pub(super) async fn fail_over(it: &Arguments, command: Release) -> Result<(), CommandError> {
    let deletes = command != Release::Failover;
    let (name, client) = (&it.named.name, it.named.common.connect.connect().await?);
    let (_, all) = find(&client, name).await?;
    let topics = chosen(&all, &it.topics).map_err(failed)?;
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
    let is_harmless = topics.is_empty();
    let shortfall = Shortfall::of(&client, (name, &all), topics).await;
    let action = format!(
        "make {count} writable without the records that are not copied ({}){and}, which deletes {}",
        uncopied(shortfall),
        deletions.amount()
    );
    let lacks_acceptance = command
        == Release::Deletion {
            accepts_loss: false,
        }
        && shortfall != Shortfall::default();
    let executes = it.confirmation.implied(is_harmless).allows(&action)?;
    if executes && lacks_acceptance {
        return Err(CommandError::Failed(format!(
            "nothing was changed, because this would {action}; promote the mirror first, or pass \
             --accept-loss"
        )));
    }
    let switch = release::fail_over(&client, name, &it.topics, !executes)
        .await
        .map_err(failed)?;
    if deletes && executes {
        change(&client, name, Step::Delete).await?;
    }

    let topics = BTreeSet::from_iter(switch.ends.iter().map(|end| &end.topic));
    let summary = match (executes, deletes) {
        (false, _) if lacks_acceptance => format!("Would {action}; that needs --accept-loss"),
        (false, _) => format!("Would {action}"),
        (true, true) => format!("Deleted the mirror {name}"),
        (true, false) => format!("Made {} writable", counted(topics.len() as u64, "topic")),
    };
    it.print(executes, &switch, &[], &deletions, &summary)
}
