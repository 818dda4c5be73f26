//! `highwater mirror create`, which also prepares the way back after a failover.

use std::cell::RefCell;
use std::time::Duration;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::key_value;
use highwater_cli_base::confirmation::Confirmation;
use highwater_cli_base::output::{line, print_either, warn};
use highwater_cli_base::progress::Waiting;
use highwater_cli_base::watch::Report;
use highwater_client::driver::on_tokio::{Client, Tokio};
use highwater_meta::mirror::{Definition, State, Step};
use highwater_mirror::effects::end_own_settings;
use highwater_mirror::rewind::Rewind;
use highwater_mirror::status::Summary;
use highwater_mirror::{Sites, change, describe, status};

use super::plan::Plan;
use super::{Named, SourceAccess, failed, show};

pub(super) const HELP: &str = "Examples:
  highwater mirror create old --source kafka-1:9092 --topics 'orders|billing-.*'
  highwater mirror create east --source east-1:9093 --credentials east.properties --acls

Patterns are regular expressions for whole names. If the source has failed over from this cluster, the
topics here keep their history, retention, tiering and groups. Records that were never copied to the source
move to TOPIC.diverged-ID.

The mirror works with the rights of the user who has created or last replaced it.";
/// The value of `--accept-loss` without a pattern. No topic has this name.
const THIS_COMMAND: &str = "this command";
/// How long the command waits for the first result of the nodes.
const START_MS: u64 = 15_000;
/// The way back of one topic ends after so many failures. The command then goes on when it is repeated.
const REWIND_FAILURES_MAX: u32 = 100;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Bootstrap brokers of the source, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    source: String,
    /// The name of a properties file in mirror_dir on every node, with the TLS and SASL settings for the
    /// source.
    #[arg(long, value_name = "NAME")]
    credentials: Option<String>,
    /// The topics to copy, now and when they appear.
    #[arg(long, value_name = "PATTERN", default_value = ".*")]
    topics: String,
    /// Topics to leave out.
    #[arg(long, value_name = "PATTERN", default_value = "__.*")]
    exclude: String,
    /// The groups whose offsets are copied; '' for none.
    #[arg(long, value_name = "PATTERN", default_value = ".*")]
    groups: String,
    /// A topic setting that replaces the source's. May be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    settings: Vec<(String, String)>,
    /// Replicas of new topics, instead of this cluster's default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Bytes per second that each node copies at most, such as 50MB.
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    rate: Option<u64>,
    /// Also copy the ACLs of the mirrored topics and groups and the members of their roles, and remove them
    /// when the source does.
    #[arg(long)]
    acls: bool,
    /// Also copy quotas, and remove them when the source does.
    #[arg(long)]
    quotas: bool,
    /// Without a pattern: go on although this command deletes records here, which the dry run counts. With
    /// one, such as '.*-repartition': these topics go on by themselves if records are deleted before they
    /// are copied. Pass it twice for both.
    #[arg(long, value_name = "PATTERN", num_args = 0..=1, default_missing_value = THIS_COMMAND)]
    accept_loss: Vec<String>,
    /// Give an existing mirror these options. Its topics stay in it, and so do the retention settings that
    /// --config does not name.
    #[arg(long)]
    pub(super) replace: bool,
    /// Take the source's retention, log start and other settings where the topics have their own, except
    /// for --config. This deletes the records that the source no longer has, which needs --accept-loss.
    #[arg(long)]
    pub(super) follow_source: bool,
    #[command(flatten)]
    pub(super) access: SourceAccess,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn rate(text: &str) -> Result<u64, String> {
    parse_size::parse_size(text)
        .ok()
        .filter(|it| *it >= 1000)
        .ok_or("expected 1kB or more, such as 50MB".into())
}

impl Arguments {
    pub(super) fn definition(&self) -> Definition {
        let patterns = self.accept_loss.iter().map(String::as_str);
        let patterns: Vec<_> = patterns.filter(|it| *it != THIS_COMMAND).collect();
        Definition {
            name: self.named.name.clone(),
            source: self.source.clone(),
            credentials: self.credentials.clone().unwrap_or_default(),
            topics: self.topics.clone(),
            excluded: self.exclude.clone(),
            groups: self.groups.clone(),
            settings: self.settings.clone(),
            bytes_per_second: self.rate.unwrap_or(0),
            replication_factor: self.replication_factor.unwrap_or(0).into(),
            acls: self.acls,
            quotas: self.quotas,
            state: State::Running,
            accepted_losses: patterns.join("|"),
        }
    }
}

async fn rewind(sites: &Sites<Tokio>, it: &Rewind) -> Result<(), CommandError> {
    let mut failures = 0;
    loop {
        let waiting = RefCell::new(Waiting::default());
        match sites
            .rewind(it, &|topic, left| {
                waiting.borrow_mut().show(
                    sites.local.now(),
                    &format!("Filling a partition of {topic}: {left} offsets left."),
                )
            })
            .await
        {
            Ok(false) => return Ok(()),
            Ok(true) => {
                warn(&format!(
                    "the records of {} that the source lacks are now in {}",
                    it.topic(),
                    it.saved_topic()
                ));
                return Ok(());
            }
            Err(error) if error.is_retriable() && failures < REWIND_FAILURES_MAX => {
                failures += 1;
                warn(&error.to_string());
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            Err(error) => return Err(failed(error)),
        }
    }
}

async fn execute(it: &Arguments, client: &Client, plan: &Plan) -> Result<(), CommandError> {
    let step = Step::Define {
        definition: plan.mirror.clone(),
        replaces: it.replace,
    };
    change(client, &plan.mirror.name, step).await?;

    if let Some(sites) = &plan.sites {
        for planned in &plan.rewinds {
            rewind(sites, planned).await?;
        }
    }

    if it.follow_source {
        let rewound = plan.rewinds.iter().map(Rewind::topic);
        for topic in plan.copies.iter().map(String::as_str).chain(rewound) {
            end_own_settings(client, topic).await.map_err(failed)?;
        }
    }
    Ok(())
}

/// Returns whether the mirror has topics. The notes of a replaced mirror stay for a moment, and are no
/// result.
async fn await_start(
    client: &Client,
    name: &str,
    mut old_notes: Vec<String>,
) -> Result<bool, CommandError> {
    let deadline_ns = client.now().plus_ms(START_MS);
    loop {
        Waiting::silent().on(client.now(), "").await;
        let (all, now) = (describe(client, name).await?, client.now());
        let notes = status::notes(&all);
        old_notes.retain(|it| notes.contains(&it));

        let has_result = if all.topics.is_empty() {
            notes.iter().any(|it| !old_notes.contains(it))
        } else {
            status::rows(&all, name, now.wall_ms).all(|it| it.state != "starting")
        };
        if has_result || now.reached(deadline_ns) {
            return Ok(!all.topics.is_empty());
        }
    }
}

pub(super) async fn run(it: &Arguments) -> Result<(), CommandError> {
    let Named { name, common } = &it.named;
    highwater_client::driver::addresses_of(&it.source)?;
    let client = common.connect.connect().await?;

    let plan = Plan::of(it, &client).await?;
    let account = plan.account();
    account.sentences().iter().for_each(|note| warn(note));
    plan.deletions.announce();
    let action = plan.action();
    let lacks_acceptance =
        !plan.deletions.is_harmless() && !it.accept_loss.iter().any(|it| it == THIS_COMMAND);
    let needs = if lacks_acceptance {
        "; that needs --accept-loss"
    } else {
        ""
    };
    if !it
        .confirmation
        .implied(plan.is_harmless())
        .allows(&action)?
    {
        let mut document = Summary::empty().document(&plan.mirror);
        document["deletes"] = plan.deletions.to_json();
        document["account"] = account.document();
        return Ok(print_either(
            common.json,
            &document,
            &line(&format!("Would {action}{needs}")),
        )?);
    }
    if lacks_acceptance {
        return Err(CommandError::Failed(format!(
            "nothing was changed, because this would {action}{needs}"
        )));
    }
    // A mirror that does not exist yet has no notes.
    let before = describe(&client, name).await;
    let old_notes = before.iter().flat_map(status::notes).cloned().collect();
    execute(it, &client, &plan).await?;

    let has_topics = await_start(&client, name, old_notes).await?;
    let failure = (!has_topics).then(|| {
        CommandError::Failed(
            "the mirror exists and keeps trying, but it copies nothing yet; \
                              --replace changes its options"
                .into(),
        )
    });
    Report {
        failure,
        ..show::one(&client, name).await?
    }
    .print(common.json)
}
