//! `highwater group list`: a line for each group, with its members and its lag.

use clap::Args;
use highwater_client::ClientError;
use highwater_client::calls::ListedGroup;
use highwater_client::driver::on_tokio::Client;
use serde::Serialize;
use serde_json::json;

use super::lag::Lags;
use super::{Listing, NO_GROUPS, queue};
use crate::CommandError;
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, age, grouped, or_dash};
use crate::watch::{Report, Watched};

/// The error behind a list that may lack groups.
const LACKS_GROUPS: &str = "there may be other groups: part of __consumer_offsets is lost; `highwater \
 group accept-loss` shows the surviving commits";

const STATES: [&str; 8] = [
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];

#[derive(Debug, Args)]
pub struct ListArguments {
    /// Names or patterns of groups; all without any.
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    syntax: Syntax,
    /// Only groups in this state.
    #[arg(long, value_name = "STATE", value_parser = STATES, ignore_case = true)]
    state: Vec<String>,
    /// Only groups that have records left to read. Exit code 3 when none has.
    #[arg(long)]
    lagging: bool,
    /// Leave out members and lag, which take requests for each group.
    #[arg(long, conflicts_with = "lagging")]
    brief: bool,
    #[command(flatten)]
    watched: Watched,
}

/// A group in a list.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    group: String,
    state: String,
    #[serde(rename = "type")]
    kind: String,
    protocol_type: String,
    members: Option<usize>,
    pub lag: Option<i64>,
    pub lag_ms: Option<i64>,
    /// Of a share group.
    in_flight: Option<i64>,
    redeliveries: Option<i64>,
    #[serde(skip)]
    has_unread: bool,
}

impl Summary {
    fn brief(listed: ListedGroup) -> Summary {
        Summary {
            group: listed.group,
            state: listed.state,
            kind: listed.kind,
            protocol_type: listed.protocol_type,
            members: None,
            lag: None,
            lag_ms: None,
            in_flight: None,
            redeliveries: None,
            has_unread: false,
        }
    }

    pub async fn of(
        client: &Client,
        lags: &mut Lags,
        listed: ListedGroup,
    ) -> Result<Summary, CommandError> {
        let described = client.describe_group(&listed.group).await;
        let members = described.ok().map(|group| group.members.len());
        if listed.protocol_type == queue::PROTOCOL_TYPE {
            let rows = match queue::fetch(client, &listed.group, lags).await {
                Err(CommandError::Client(ClientError::Broker { .. })) => Vec::new(),
                rows => rows?,
            };
            let sum = |of: fn(&queue::QueueRow) -> Option<i64>| {
                rows.iter().filter_map(of).reduce(i64::saturating_add)
            };
            return Ok(Summary {
                members,
                lag: sum(|it| it.lag.records),
                lag_ms: rows.iter().filter_map(|it| it.lag.ms).max(),
                in_flight: sum(|it| it.standing.in_flight),
                redeliveries: sum(|it| it.standing.redeliveries),
                has_unread: rows.iter().any(|it| it.lag.has_unread),
                ..Summary::brief(listed)
            });
        }
        let lag = lags.of_group(client, &listed.group).await?;
        Ok(Summary {
            members,
            lag: lag.records,
            lag_ms: lag.ms,
            has_unread: lag.has_unread,
            ..Summary::brief(listed)
        })
    }

    pub fn table(groups: &[Summary]) -> Table {
        let has_new_kinds = groups
            .iter()
            .any(|it| ["share", "streams"].contains(&&*it.protocol_type));
        let shown = if has_new_kinds { 8 } else { 5 };
        let columns = [
            ("GROUP", Lean::Left),
            ("STATE", Lean::Left),
            ("MEMBERS", Lean::Right),
            ("LAG", Lean::Right),
            ("TIME-LAG", Lean::Right),
            ("TYPE", Lean::Left),
            ("IN-FLIGHT", Lean::Right),
            ("REDELIVERIES", Lean::Right),
        ];
        let mut table = Table::new(&columns[..shown]);
        for group in groups {
            let cells = [
                group.group.clone(),
                group.state.clone(),
                or_dash(group.members),
                or_dash(group.lag.map(|records| grouped(records as u64))),
                or_dash(group.lag_ms.map(age)),
                group.kind.clone(),
                or_dash(group.in_flight),
                or_dash(group.redeliveries),
            ];
            table.row(cells[..shown].to_vec());
        }
        table
    }
}

pub(super) async fn run(arguments: &ListArguments) -> Result<(), CommandError> {
    arguments
        .watched
        .show(async |client| list(client, arguments).await)
        .await
}

async fn list(client: &Client, arguments: &ListArguments) -> Result<Report, CommandError> {
    let mut names = Names::parse(&arguments.groups, arguments.syntax)?;
    let listing = Listing::fetch(client, &arguments.state).await?;
    let existing = if arguments.state.is_empty() || arguments.groups.is_empty() {
        names.resolve_groups(&listing)
    } else {
        // An exact name wins over a pattern, whatever the state of its group is.
        names.resolve_groups(&Listing::fetch_once(client, &[]).await?)
    };
    let (mut lags, mut groups) = (Lags::default(), Vec::new());
    for name in names.resolve_groups(&listing) {
        let listed = listing.groups[&name].clone();
        groups.push(match arguments.brief {
            true => Summary::brief(listed),
            false => Summary::of(client, &mut lags, listed).await?,
        });
    }
    groups.retain(|group| !arguments.lagging || group.has_unread);
    let mut report = Report::new(json!(groups), Summary::table(&groups).render());
    lags.warn_of_unavailable();
    report.failure = listing.failure();
    if report.failure.is_none() && groups.is_empty() {
        report.text.clear();
        match (arguments.lagging, arguments.groups.is_empty()) {
            (true, _) => report.failure = Some(CommandError::Nothing("no group lags".to_string())),
            (false, false) => report.failure = Some(names.nothing("group")),
            (false, true) if arguments.state.is_empty() => report.text += NO_GROUPS,
            (false, true) => report.text += "No group is in that state\n",
        }
    }
    let unmatched = names.unmatched("group", &existing.into_iter().collect());
    report.failure = report.failure.or(unmatched);
    if listing.is_damaged {
        report.failure = Some(CommandError::Failed(LACKS_GROUPS.to_string()));
    }
    Ok(report)
}
