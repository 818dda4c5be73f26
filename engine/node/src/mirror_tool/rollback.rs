//! `highwater mirror rollback`.

use std::cell::RefCell;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::confirmation::Confirmation;
use highwater_cli_base::output::{Table, counted, line, or_dash};
use highwater_cli_base::progress::Waiting;
use highwater_cli_base::watch::Report;
use highwater_client::group::TopicPartition;
use highwater_mirror::rollback::{Amount, Request, Rollback};
use serde_json::{Value, json};

use super::{Named, SourceAccess, failed, find, show};

pub(super) const HELP: &str = "Examples:
  highwater mirror rollback old --dry-run
  highwater mirror rollback old --source-config kafka-admin.properties

Stop the applications first. The command counts the records and tombstones that this cluster has deleted
since the switch, and changes nothing if there are any, unless you pass --accept-loss. Attached topics stay
here, and so do topics that are older than the mirror.

The command can be repeated, and copies only what the source lacks. For a source that is Highwater, a mirror
in the other direction keeps the offsets.";

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Only this topic, and the offsets that groups have in it. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Roll back although the source will lack records or deletions of keys; the dry run counts them.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    access: SourceAccess,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(it: &Arguments) -> Result<(), CommandError> {
    let client = it.named.common.connect.connect().await?;
    let (mirror, _) = find(&client, &it.named.name).await?;
    let sites = it.access.connect(&client, &mirror).await?;
    let action = format!(
        "append the records since the switch to {}, and move its groups forwards",
        mirror.source
    );
    let executes = it.confirmation.allows(&action)?;

    let waiting = RefCell::new(Waiting::default());
    let progress = |at: &TopicPartition, left: i64| {
        waiting
            .borrow_mut()
            .show(client.now(), &format!("{left} offsets left in {at}."));
    };
    let request = Request {
        topics: it.topics.clone(),
        accepts_loss: it.accept_loss,
        is_dry_run: !executes,
    };
    let rollback = sites.roll_back(&request, &progress).await;
    drop(waiting);
    report(&rollback.map_err(failed)?, !executes).print(it.named.common.json)
}

/// The partitions as a table and as JSON.
fn logs_of(it: &Rollback) -> (Table, Vec<Value>) {
    let mut logs = show::table(
        &[
            "TOPIC",
            "PARTITION",
            "FROM",
            "END",
            "COPIED",
            "PRESENT",
            "OFFSETS DIFFER FROM",
        ],
        1,
    );
    let mut partitions = Vec::new();
    for row in &it.partitions {
        let (differs_from, source_offset) = row.first_difference.unzip();
        let figures = [
            row.partition.into(),
            row.offsets.start,
            row.offsets.end,
            row.copied as i64,
            row.present as i64,
        ];
        let cells = figures
            .iter()
            .map(i64::to_string)
            .chain([or_dash(differs_from)]);
        logs.row([row.topic.clone()].into_iter().chain(cells).collect());
        partitions.push(json!({
            "topic": row.topic, "partition": row.partition, "from": row.offsets.start,
            "end": row.offsets.end, "copied": row.copied, "present": row.present,
            "differs_from": differs_from, "differs_from_at_source": source_offset,
        }));
    }
    (logs, partitions)
}

/// The offsets of the groups as a table and as JSON.
fn offsets_of(it: &Rollback) -> (Table, Vec<Value>) {
    let mut offsets = show::table(&["GROUP", "TOPIC", "PARTITION", "OFFSET", "AT SOURCE"], 2);
    let mut groups = Vec::new();
    for row in &it.groups {
        let cells =
            [row.partition.into(), row.offset, row.source_offset].map(|it: i64| it.to_string());
        offsets.row(
            [row.group.clone(), row.topic.clone()]
                .into_iter()
                .chain(cells)
                .collect(),
        );
        groups.push(json!({
            "group": row.group, "topic": row.topic, "partition": row.partition, "offset": row.offset,
            "source_offset": row.source_offset,
        }));
    }
    (offsets, groups)
}

/// The losses as JSON. Of `offsets` and `keys` one is set, or none if the amount is unknown.
fn losses_of(it: &Rollback) -> Vec<Value> {
    let documents = it.losses.iter().map(|loss| {
        let (offsets, keys) = match loss.amount {
            Amount::Offsets(count) | Amount::OffsetsAtMost(count) => (Some(count), None),
            Amount::Keys(count) => (None, Some(count)),
            Amount::Unknown => (None, None),
        };
        json!({"topic": loss.topic, "partition": loss.partition, "offsets": offsets, "keys": keys})
    });
    documents.collect()
}

/// A phrase such as "300 offsets and the deletion of 1 key"; `None` without a loss.
fn total_loss(it: &Rollback) -> Option<String> {
    let (mut offsets, mut keys, mut is_partial) = (0, 0, false);
    let mut bound = "";
    for loss in &it.losses {
        match loss.amount {
            Amount::Offsets(count) => offsets += count,
            Amount::OffsetsAtMost(count) => (offsets, bound) = (offsets + count, "up to "),
            Amount::Keys(count) => keys += count,
            Amount::Unknown => is_partial = true,
        }
    }

    let mut parts = Vec::new();
    parts.extend((offsets > 0).then(|| format!("{bound}{}", counted(offsets, "offset"))));
    parts.extend((keys > 0).then(|| format!("the deletion of {}", counted(keys, "key"))));
    parts.extend(is_partial.then(|| "an unknown number of records".to_owned()));
    (!parts.is_empty()).then(|| parts.join(" and "))
}

fn summary(it: &Rollback, is_dry_run: bool, is_complete: bool) -> String {
    let records = counted(it.partitions.iter().map(|it| it.copied).sum(), "record");
    let lost = total_loss(it).map_or(String::new(), |loss| format!(", without {loss}"));
    let start = match (it.is_executed, is_dry_run) {
        (true, _) => "Copied",
        (false, true) => "Would copy",
        (false, false) => "Nothing was changed. The rollback would copy",
    };
    let end = match (it.is_executed, is_complete) {
        _ if it.needs_acceptance => "; that needs --accept-loss",
        (true, true) => "; the applications can return to the source",
        (true, false) => ", but the rollback is incomplete; clear the account, and repeat it",
        (false, true) => "",
        (false, false) => ", but the rollback would be incomplete",
    };
    format!("{start} {records} back{lost}{end}")
}

fn report(it: &Rollback, is_dry_run: bool) -> Report {
    let ((logs, partitions), (offsets, groups)) = (logs_of(it), offsets_of(it));

    let is_complete = it.account.obstacles(&[]).is_empty();
    let summary = summary(it, is_dry_run, is_complete);
    let tables = [(logs, partitions.len()), (offsets, groups.len())]
        .into_iter()
        .filter(|it| it.1 > 0);
    let text = String::from_iter(tables.map(|(table, _)| table.render() + "\n"));

    let document = json!({
        "executed": it.is_executed, "complete": is_complete, "partitions": partitions, "groups": groups,
        "losses": losses_of(it), "account": it.account.document(),
    });
    Report {
        failure: (!is_complete).then_some(CommandError::Shown),
        ..Report::new(
            document,
            text + &show::account_text(&it.account) + &line(&summary),
        )
    }
}
