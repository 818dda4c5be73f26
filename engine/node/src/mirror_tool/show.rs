//! `highwater mirror list` and `describe`.

use highwater_cli_base::CommandError;
use highwater_cli_base::output::{Lean, Table, age, line, or_dash};
use highwater_cli_base::watch::Report;
use highwater_client::driver::on_tokio::Client;
use highwater_mirror::status::Summary;
use highwater_mirror::{Account, describe, status};
use serde_json::json;

use super::find;

/// The first `left` columns are text.
pub(super) fn table(headings: &[&'static str], left: usize) -> Table {
    Table::new(&Vec::from_iter(headings.iter().enumerate().map(
        |(at, it)| (*it, if at < left { Lean::Left } else { Lean::Right }),
    )))
}

/// One line for each entry, which begins with its weight.
pub(super) fn account_text(account: &Account) -> String {
    let lines = account.lines().into_iter();
    lines
        .map(|(label, text)| line(&format!("{label}: {text}")))
        .collect()
}

pub(super) async fn list(client: &Client) -> Result<Report, CommandError> {
    let (all, mut documents) = (describe(client, "").await?, Vec::new());
    let mut table = table(
        &[
            "MIRROR",
            "SOURCE",
            "STATE",
            "PARTITIONS",
            "FAILING",
            "LAG",
            "BEHIND",
            "FAULTS",
        ],
        3,
    );
    for mirror in &all.mirrors {
        let it = Summary::of_mirror(&all, &mirror.name, client.now().wall_ms);
        documents.push(it.document(mirror));
        let least = if it.is_lag_partial { ">=" } else { "" };
        table.row(vec![
            mirror.name.clone(),
            mirror.source.clone(),
            status::state_name(mirror.state).into(),
            it.partitions.to_string(),
            it.failing.to_string(),
            or_dash(it.lag_records.map(|lag| format!("{least}{lag}"))),
            or_dash(it.lag_ms.map(|lag| format!("{least}{}", age(lag)))),
            it.faults.to_string(),
        ]);
    }
    Ok(Report::new(documents.into(), table.render()))
}

pub(super) async fn one(client: &Client, name: &str) -> Result<Report, CommandError> {
    let ((mirror, all), now_ms) = (find(client, name).await?, client.now().wall_ms);
    let mut table = table(
        &[
            "TOPIC",
            "STATE",
            "PARTITION",
            "END",
            "SOURCE END",
            "LAG",
            "BEHIND",
        ],
        2,
    );
    let mut rows = Vec::new();
    for it in status::rows(&all, name, now_ms) {
        rows.push(it.document());
        table.row(vec![
            it.topic.into(),
            it.state.into(),
            it.partition.to_string(),
            or_dash(it.end),
            or_dash(it.source_end),
            or_dash(it.lag_records),
            or_dash(it.lag_ms.map(age)),
        ]);
    }

    let account = Account::reported(&all, name, now_ms);
    let mut document = Summary::of_mirror(&all, name, now_ms).document(&mirror);
    document["partitions"] = rows.into();
    document["notes"] = json!(status::notes(&all));
    document["account"] = account.document();
    let text = line(&format!(
        "The mirror {name} from {} is {}.",
        mirror.source,
        status::state_name(mirror.state)
    )) + "\n"
        + &table.render()
        + &account_text(&account);
    Ok(Report {
        failure: account.has_faults().then_some(CommandError::Shown),
        ..Report::new(document, text)
    })
}
