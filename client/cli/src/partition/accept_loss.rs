//! `highwater partition accept-loss`: records that no replica has become a gap, and all others stay.
//!
//! Repairs shrink the hole of each replica to the offsets that all lack. The command waits for that, and
//! then has one replica cover them, batch by batch. The others copy those batches.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use highwater_client::calls::{
    Compact, DescribeLogDirs, FetchMetadata, MakeGap, PartitionOnDisk, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode};
use serde::Serialize;
use serde_json::json;

use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Execution, some_of};
use crate::group::OFFSETS_TOPIC;
use crate::offsets::chosen_partitions;
use crate::output::{Lean, Table, counted, print_either, warn};
use crate::topic::compaction;
use crate::transaction::COORDINATORS;

/// The command gives a partition up if its holes do not change for this long.
const STALLED_MS: u64 = 30_000;
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, Args)]
pub struct AcceptLossArguments {
    #[command(flatten)]
    common: Common,
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Only this partition.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Go on although a hole may have held transaction markers. A transaction that was open there may then
    /// count as aborted, which hides its records even if it was committed.
    #[arg(long)]
    abort_transactions: bool,
    #[command(flatten)]
    execution: Execution,
}

/// What an operator gives up.
struct Order<'a> {
    topic: &'a str,
    /// Empty for all.
    partitions: &'a [i32],
    aborts_transactions: bool,
}

impl Order<'_> {
    fn call(&self, partition: i32, offsets: Offsets) -> MakeGap {
        MakeGap {
            topic: self.topic.to_owned(),
            partition,
            offsets,
            needs_size: false,
            aborts_transactions: self.aborts_transactions,
            validate_only: false,
        }
    }
}

/// The result of a request; `None` if the node rejects it only while repairs or writes are under way.
fn unless_busy(result: Result<i64, ClientError>) -> Result<Option<i64>, String> {
    match result {
        Ok(end) => Ok(Some(end)),
        Err(error) if error.code() == Some(ErrorCode::NotEnoughReplicas) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Offsets from the first up to the second, which is not included.
type Offsets = (i64, i64);
/// What each node has of one partition.
type Logs = BTreeMap<i32, PartitionOnDisk>;

/// A partition with lost records, or with replicas that cannot say what they have.
#[derive(Serialize)]
struct Row {
    partition: i32,
    /// The offsets that no available replica has.
    lost: Vec<Offsets>,
    unavailable_replicas: Vec<i32>,
    #[serde(skip)]
    leader: Option<i32>,
    #[serde(skip)]
    replicas: Vec<i32>,
}

impl Row {
    fn records(&self) -> u64 {
        self.lost.iter().map(|(from, to)| to.abs_diff(*from)).sum()
    }
}

/// The offsets that are in a hole of some replica, and that no other one has.
fn lost_offsets(logs: &Logs) -> Vec<Offsets> {
    let committed = logs.values().filter_map(|log| log.high_watermark).max();
    let mut lost = vec![(0, committed.unwrap_or(0))];

    for log in logs.values() {
        let mut lacking = log.holes.clone();
        let end = log.high_watermark.unwrap_or(0);
        // A follower cannot copy past its leader's hole, so it also lacks everything after its end.
        match lacking.iter().position(|hole| hole.1 >= end) {
            Some(last) => {
                lacking.truncate(last + 1);
                lacking[last] = (lacking[last].0.min(end), i64::MAX);
            }
            None => lacking.push((end, i64::MAX)),
        }

        let overlaps = lost.iter().flat_map(|ours| {
            let theirs = lacking.iter();
            theirs.map(|theirs| (ours.0.max(theirs.0), ours.1.min(theirs.1)))
        });
        lost = overlaps.filter(|(from, to)| from < to).collect();
    }
    lost
}

/// Asks each node about some partitions. A node that does not respond is missing from the result.
async fn describe(client: &Client, call: &DescribeLogDirs, nodes: &[i32]) -> BTreeMap<i32, Logs> {
    let mut found: BTreeMap<i32, Logs> = BTreeMap::new();
    for node in nodes {
        let logs = client.call(Target::Broker(*node), call).await;
        for (partition, log) in logs.unwrap_or_default() {
            if log.high_watermark.is_some() && log.offline.is_none() {
                found.entry(partition).or_default().insert(*node, log);
            }
        }
    }
    found
}

async fn survey(client: &Client, order: &Order<'_>) -> Result<Vec<Row>, CommandError> {
    let topic = order.topic.to_owned();
    let chosen = chosen_partitions(client, &topic, order.partitions).await?;
    let topics = Some(vec![topic.clone()]);
    let metadata = client.call(Target::Any, &FetchMetadata { topics }).await?;
    let all = metadata.topics.into_iter().flat_map(|it| it.partitions);
    let partitions: Vec<_> = all.filter(|it| chosen.contains(&it.index)).collect();

    let mut nodes: Vec<i32> = partitions
        .iter()
        .flat_map(|it| it.replicas.clone())
        .collect();
    nodes.sort_unstable();
    nodes.dedup();
    let call = DescribeLogDirs {
        topic,
        partitions: chosen,
    };
    let mut found = describe(client, &call, &nodes).await;

    let rows = partitions.into_iter().map(|partition| {
        let logs = found.remove(&partition.index).unwrap_or_default();
        let replicas = partition.replicas.iter().copied();
        Row {
            partition: partition.index,
            lost: lost_offsets(&logs),
            unavailable_replicas: replicas.filter(|node| !logs.contains_key(node)).collect(),
            leader: partition.leader,
            replicas: partition.replicas,
        }
    });
    let is_of_note =
        |row: &Row| !row.lost.is_empty() || row.unavailable_replicas.len() == row.replicas.len();
    Ok(rows.filter(is_of_note).collect())
}

/// Why the first lost records of a partition cannot be given up.
async fn find_obstacle(client: &Client, order: &Order<'_>, row: &Row) -> Result<(), String> {
    let name = format!("{}-{}", order.topic, row.partition);
    if !row.unavailable_replicas.is_empty() {
        return Err(format!(
            "nodes {:?} have not described their replicas of {name}, and may have the records; start \
             them, or move the partition away from them. Describing takes Describe on the cluster",
            row.unavailable_replicas
        ));
    }
    let Some(leader) = row.leader else {
        return Err(format!(
            "{name} has no leader; see `highwater partition recover`"
        ));
    };

    let call = MakeGap {
        validate_only: true,
        ..order.call(row.partition, row.lost[0])
    };
    unless_busy(client.call(Target::Broker(leader), &call).await).map(drop)
}

/// Has one replica cover the front of `offsets`. False if none is ready for that.
async fn cover(
    client: &Client,
    order: &Order<'_>,
    row: &Row,
    logs: &Logs,
    offsets: Offsets,
) -> Result<bool, String> {
    // No batch may span the end of any replica's hole, so the shortest one is covered first.
    let hole_of =
        |log: &PartitionOnDisk| log.holes.iter().copied().find(|hole| hole.0 == offsets.0);
    let shortest = logs.values().filter_map(hole_of).min();
    let offsets = shortest.map_or(offsets, |hole| hole.min(offsets));

    let mut nodes: Vec<i32> = logs.keys().copied().collect();
    nodes.retain(|node| logs[node].holes.contains(&offsets));
    nodes.sort_by_key(|node| Some(*node) != row.leader);

    for needs_size in [true, false] {
        for node in &nodes {
            let call = MakeGap {
                needs_size,
                ..order.call(row.partition, offsets)
            };
            let end = unless_busy(client.call(Target::Broker(*node), &call).await)?;
            if end != Some(offsets.0) {
                return Ok(end.is_some());
            }
        }
    }
    Ok(false)
}

/// Gives up the lost records of one partition, and waits until no replica has a hole.
async fn accept(
    client: &Client,
    order: &Order<'_>,
    row: &Row,
    compacted_below: i64,
) -> Result<(), String> {
    let topic = order.topic;
    let call = DescribeLogDirs {
        topic: topic.to_owned(),
        partitions: vec![row.partition],
    };
    let (mut holes, mut deadline_ns, mut is_taken) = (Vec::new(), 0, false);

    loop {
        let mut found = describe(client, &call, &row.replicas).await;
        let logs = found.remove(&row.partition).unwrap_or_default();
        if logs.len() < row.replicas.len() {
            return Err("a replica has become unavailable".to_owned());
        }
        let present: Vec<_> = logs.values().map(|log| log.holes.clone()).collect();
        if present.iter().all(Vec::is_empty) {
            return Ok(());
        }

        let has_changed = present != std::mem::replace(&mut holes, present.clone());
        let is_late = client.now().reached(deadline_ns);
        if has_changed || is_late && is_compacting(client, topic, row.partition).await {
            deadline_ns = client.now().plus_ms(STALLED_MS);
        } else if is_late {
            return Err("a replica still has a hole; the logs of the nodes say why".to_owned());
        }

        // A request that a node has taken is not repeated, or two replicas might cover the same offsets.
        // The pass comes last, because it would drop the other holes without regard to transactions.
        let lost = lost_offsets(&logs);
        let live = lost.iter().find(|it| it.0 >= compacted_below);
        let first = live.or(lost.first()).copied();
        if let Some(offsets) = first.filter(|_| has_changed || !is_taken) {
            let is_counted = |lost: &Offsets| lost.0 <= offsets.0 && offsets.1 <= lost.1;
            if !row.lost.iter().any(is_counted) {
                return Err(
                    "more records are lost than were counted; repeat the command".to_owned(),
                );
            }
            is_taken = match live {
                Some(_) => cover(client, order, row, &logs, offsets).await?,
                None => compact(client, topic, row, &logs, compacted_below).await?,
            };
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Compacted records are in files that only a pass replaces. False if the leader is not ready for one.
async fn compact(
    client: &Client,
    topic: &str,
    row: &Row,
    logs: &Logs,
    compacted_below: i64,
) -> Result<bool, String> {
    // The pass drops every hole of the leader, so it must have none that another replica could fill.
    let lost = lost_offsets(logs);
    let first_not_lost = |log: &PartitionOnDisk| {
        let is_lost = |hole: &&Offsets| lost.iter().any(|it| it.0 <= hole.0 && hole.1 <= it.1);
        log.holes.iter().find(|hole| !is_lost(hole)).copied()
    };
    let Some(leader) = row.leader.and_then(|node| logs.get(&node)) else {
        return Ok(false);
    };
    match first_not_lost(leader) {
        None => {}
        Some((from, _)) if from >= compacted_below => return Ok(false),
        // Compacted files are repaired only as a whole, which the lost records prevent.
        Some((from, _)) => {
            let remedy = match logs.values().any(|log| first_not_lost(log).is_none()) {
                true => "restart its node, so that another replica leads, and repeat the command",
                false => "every replica lacks some, so restore a backup",
            };
            return Err(format!(
                "the leader also lacks records from offset {from} on that another replica has; {remedy}"
            ));
        }
    }

    let partition = row.partition;
    let call = Compact {
        topic: topic.to_owned(),
        partition,
        accepts_loss: true,
    };
    let requested = client.call_leader(topic, partition, &call).await;
    requested.map(|_| true).map_err(|error| error.to_string())
}

/// A pass may take long, and the holes go only at its end.
async fn is_compacting(client: &Client, topic: &str, partition: i32) -> bool {
    let states = compaction::states(client, topic).await;
    let state = states.get(&partition);
    state.is_some_and(|it| it.is_requested && it.blocked.is_none())
}

async fn accept_all(client: &Client, order: &Order<'_>, rows: &[Row]) -> Result<(), CommandError> {
    let states = compaction::states(client, order.topic).await;
    for row in rows {
        let base = states.get(&row.partition).and_then(|it| it.compacted_below);
        let accepted = accept(client, order, row, base.unwrap_or(0)).await;

        let name = format!("{}-{}: ", order.topic, row.partition);
        accepted.map_err(|why| {
            let why = why.trim_start_matches(&name);
            CommandError::Failed(format!("{name}{why}. Earlier holes may be gaps already"))
        })?;
    }
    Ok(())
}

/// Closes the holes that all replicas of a coordinator's partitions have. Until then no follower can copy
/// past them, so the coordinator could commit nothing.
pub(crate) async fn make_gaps_for_coordinator(
    client: &Client,
    topic: &str,
    partitions: &[i32],
) -> Result<(), CommandError> {
    let order = Order {
        topic,
        partitions,
        aborts_transactions: true,
    };
    let mut rows = survey(client, &order).await?;
    rows.retain(|row| row.replicas.len() > 1 && !row.lost.is_empty());
    for row in &rows {
        find_obstacle(client, &order, row)
            .await
            .map_err(CommandError::Failed)?;
    }
    accept_all(client, &order, &rows).await
}

fn table_of(rows: &[Row]) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Lean::Right),
        ("FIRST LOST", Lean::Right),
        ("LAST LOST", Lean::Right),
    ]);
    for row in rows {
        for (from, to) in &row.lost {
            table.row(vec![
                row.partition.to_string(),
                from.to_string(),
                (to - 1).to_string(),
            ]);
        }
    }
    table.render()
}

pub(super) async fn run(arguments: AcceptLossArguments) -> Result<(), CommandError> {
    let topic = &arguments.topic;
    if [OFFSETS_TOPIC, COORDINATORS.topic].contains(&topic.as_str()) {
        return Err(CommandError::Usage(format!(
            "{topic} holds a coordinator's state; use `highwater group accept-loss` or `highwater \
             transaction accept-loss`"
        )));
    }
    let client = arguments.common.connect.connect().await?;
    let order = Order {
        topic,
        partitions: arguments.partition.as_slice(),
        aborts_transactions: arguments.abort_transactions,
    };
    let rows = survey(&client, &order).await?;
    let mut obstacles = Vec::new();
    for row in &rows {
        obstacles.extend(find_obstacle(&client, &order, row).await.err());
    }

    let executes = arguments.execution.is_wanted() && obstacles.is_empty();
    let records: u64 = rows.iter().map(Row::records).sum();
    let amount = counted(records, "record");
    if executes && records > 0 {
        warn(&format!("This gives up {amount} of {topic}."));
        accept_all(&client, &order, &rows).await?;
    }

    let text = if records == 0 && obstacles.is_empty() {
        format!("No record of {topic} is known to be lost.\n")
    } else if executes {
        format!(
            "{}\nGave up {amount}. Consumers skip their offsets.\n",
            table_of(&rows)
        )
    } else if obstacles.is_empty() {
        format!(
            "{}\nNothing was changed. --execute gives up {amount}.\n",
            table_of(&rows)
        )
    } else {
        table_of(&rows)
    };
    let lost_records = obstacles.is_empty().then_some(records);
    let document = json!({
        "topic": topic, "partitions": rows, "lost_records": lost_records, "executed": executes,
    });
    print_either(arguments.common.json, &document, &text)?;

    if obstacles.is_empty() {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "nothing was changed: {}",
        some_of(&obstacles)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(replicas: &[(i64, &[Offsets])]) -> Vec<Offsets> {
        let log = |(end, holes): &(i64, &[Offsets])| PartitionOnDisk {
            high_watermark: Some(*end),
            holes: holes.to_vec(),
            ..PartitionOnDisk::default()
        };
        lost_offsets(&(1..).zip(replicas.iter().map(log)).collect())
    }

    #[test]
    fn only_offsets_that_every_replica_lacks_are_lost() {
        assert_eq!(lost(&[(90, &[(10, 20), (80, 90)])]), [(10, 20), (80, 90)]);
        assert_eq!(lost(&[(90, &[(10, 30)]), (90, &[(20, 40)])]), [(20, 30)]);
        assert_eq!(lost(&[(90, &[(10, 30)]), (90, &[])]), []);
        assert_eq!(lost(&[(90, &[(10, 30)]), (15, &[])]), [(15, 30)]);
        assert_eq!(lost(&[(90, &[(70, 90)]), (80, &[(70, 80)])]), [(70, 90)]);
        assert_eq!(lost(&[(90, &[]), (15, &[])]), []);
    }
}
