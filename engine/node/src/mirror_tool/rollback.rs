//! `highwater mirror rollback`.

use std::cell::RefCell;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::confirmation::Confirmation;
use highwater_cli_base::output::{Table, counted, line, or_dash};
use highwater_cli_base::progress::Waiting;
use highwater_cli_base::watch::Report;
use highwater_client::group::TopicPartition;
use highwater_mirror::rollback::Rollback;
use serde_json::{Value, json};

use super::{Named, SourceAccess, failed, find, show};

pub(super) const HELP: &str = "Examples:
  highwater mirror rollback old --dry-run
  highwater mirror rollback old --source-config kafka-admin.properties

Stop the applications first. The command can be repeated, and copies only what the source lacks. For a
source that is Highwater, a mirror in the other direction keeps the offsets.";

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Only this topic, and the offsets that groups have in it. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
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
    let rollback = sites.roll_back(&it.topics, !executes, &progress).await;
    drop(waiting);
    report(&rollback.map_err(failed)?, executes).print(it.named.common.json)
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

fn report(it: &Rollback, is_executed: bool) -> Report {
    let ((logs, partitions), (offsets, groups)) = (logs_of(it), offsets_of(it));

    let is_complete = it.account.obstacles(&[]).is_empty();
    let records = counted(it.partitions.iter().map(|it| it.copied).sum(), "record");
    let summary = match (is_executed, is_complete) {
        (true, true) => format!("Copied {records} back; the applications can return to the source"),
        (true, false) => {
            format!(
                "Copied {records} back, but the rollback is incomplete; clear the account, and repeat it"
            )
        }
        (false, true) => format!("Would copy {records} back"),
        (false, false) => {
            format!("Would copy {records} back, but the rollback would be incomplete")
        }
    };
    let tables = [(logs, partitions.len()), (offsets, groups.len())]
        .into_iter()
        .filter(|it| it.1 > 0);
    let text = String::from_iter(tables.map(|(table, _)| table.render() + "\n"));

    let document = json!({
        "executed": is_executed, "complete": is_complete, "partitions": partitions, "groups": groups,
        "account": it.account.document(),
    });
    Report {
        failure: (!is_complete).then_some(CommandError::Shown),
        ..Report::new(
            document,
            text + &show::account_text(&it.account) + &line(&summary),
        )
    }
}
