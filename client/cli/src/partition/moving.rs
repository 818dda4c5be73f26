//! Runs planned reassignments, and checks that they have ended as planned.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{
    ListReassignments, ReassignPartitions, Reassignment, RebalancePartitions, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use super::Patience;
use super::layout::Layout;
use super::plan::Place;
use super::throttle::Throttle;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::some_of;
use crate::output::{Lean, Table, listed, print_either, warn};

/// How often the progress is requested.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(300);
/// Bad news counts after so many looks: a broker's metadata may lag, and a leader may be about to be
/// elected.
const DOUBTFUL_LOOKS: u32 = 10;

/// Why partitions are reassigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The operator has chosen the nodes, which pins the partitions.
    Place,
    Balance,
    /// To empty this node.
    Drain(i32),
    Unpin,
}

fn table_of(moves: &[Place]) -> (String, Vec<Value>) {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("TO BROKERS", Lean::Left),
    ]);
    let mut rows = Vec::new();
    for wanted in moves {
        table.row(vec![
            wanted.topic.clone(),
            wanted.partition.to_string(),
            listed(&wanted.brokers),
        ]);
        rows.push(json!({
            "topic": wanted.topic,
            "partition": wanted.partition,
            "brokers": wanted.brokers,
        }));
    }
    (table.render(), rows)
}

/// Requests moves, and waits for their end.
pub(super) async fn carry_out(
    client: &Client,
    common: &Common,
    (moves, purpose): (Vec<Place>, Purpose),
    patience: Patience,
    is_trial: bool,
) -> Result<(), CommandError> {
    let (table, rows) = table_of(&moves);
    if moves.is_empty() {
        let document = json!({ "moves": rows });
        return Ok(print_either(
            common.json,
            &document,
            "Nothing has to move.\n",
        )?);
    }
    if is_trial {
        let document = json!({ "moves": rows });
        let text = format!(
            "{table}\nThat would move these partitions. Run without --dry-run to \
         reassign them.\n"
        );
        return Ok(print_either(common.json, &document, &text)?);
    }
    let throttle = match patience.throttle_bytes_per_second {
        Some(rate) => Some(Throttle::begin(client, &moves, rate).await?),
        None => None,
    };
    let moved = move_all(client, (&moves, purpose), patience).await;
    let restored = match throttle {
        Some(throttle) => throttle.end(client).await,
        None => Ok(()),
    };
    moved.and(restored)?;
    let said = match patience.no_wait {
        true => "Reassignment started; `highwater partition moves` shows its progress.",
        false => "Reassignment complete.",
    };
    let document = json!({ "moves": rows, "done": !patience.no_wait });
    Ok(print_either(
        common.json,
        &document,
        &format!("{table}\n{said}\n"),
    )?)
}

pub(super) async fn move_all(
    client: &Client,
    (moves, purpose): (&[Place], Purpose),
    patience: Patience,
) -> Result<(), CommandError> {
    start(client, moves, purpose).await?;
    if patience.no_wait {
        return Ok(());
    }
    let (mut why, mut looks) = (None, 0);
    while looks < DOUBTFUL_LOOKS {
        wait(client, moves).await?;
        why = shortfall(&Layout::fetch(client).await?, moves, purpose);
        if why.is_none() {
            break;
        }
        looks += 1;
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    why.map_or(Ok(()), |why| Err(CommandError::Failed(why)))
}

/// Returns when none of the partitions is being reassigned. Warns of each obstacle that lasts.
async fn wait(client: &Client, moves: &[Place]) -> Result<(), CommandError> {
    let names = BTreeSet::from_iter(moves.iter().map(|it| (&it.topic, it.partition)));
    let (mut suspected, mut reported) = (BTreeSet::new(), BTreeSet::new());
    for look in 1.. {
        let moving = client.call(Target::Any, &ListReassignments).await?;
        let left = moving
            .iter()
            .filter(|it| names.contains(&(&it.topic, it.partition)))
            .count();
        show_progress(moves.len() - left, moves.len());
        if left == 0 {
            break;
        } else if look % DOUBTFUL_LOOKS == 0 {
            let layout = Layout::fetch(client).await?;
            let obstacles = BTreeSet::from_iter(moves.iter().filter_map(|it| layout.obstacle(it)));
            for obstacle in obstacles.intersection(&suspected) {
                if reported.insert(obstacle.clone()) {
                    warn(&format!("the reassignment is waiting: {obstacle}"));
                }
            }
            suspected = obstacles;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

/// How the result differs from the purpose. Another command may change a drain's targets without harm.
fn shortfall(layout: &Layout, moves: &[Place], purpose: Purpose) -> Option<String> {
    let name = |it: &Place| format!("{}-{}", it.topic, it.partition);
    if let Purpose::Drain(node) = purpose {
        let names = Vec::from_iter(layout.places_on(node).iter().map(name));
        return (!names.is_empty()).then(|| {
            format!(
                "node {node} still has replicas of {}: they are new, or their reassignment was cancelled; \
                 drain it again",
                some_of(&names)
            )
        });
    }
    let differs = |it: &&Place| {
        layout
            .replicas(it)
            .is_some_and(|replicas| replicas != it.brokers)
    };
    let names = Vec::from_iter(moves.iter().filter(differs).map(name));
    (!names.is_empty()).then(|| {
        format!(
            "the reassignment of {} was cancelled or replaced; `highwater topic describe` shows the \
             replicas",
            some_of(&names)
        )
    })
}

/// A node with little memory accepts a request for so many, with five replicas each.
const PARTITIONS_PER_REQUEST: usize = 4000;

pub(crate) async fn reassign(
    client: &Client,
    partitions: Vec<Reassignment>,
    purpose: Purpose,
) -> Result<(), CommandError> {
    let (unpins, mut results) = (purpose == Purpose::Unpin, Vec::new());
    for page in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let partitions = page.to_vec();
        let moves = ReassignPartitions { partitions };
        results.extend(match purpose {
            Purpose::Place => client.call(Target::Controller, &moves).await?,
            Purpose::Balance | Purpose::Drain(_) | Purpose::Unpin => {
                let call = RebalancePartitions { moves, unpins };
                client.call(Target::Controller, &call).await?
            }
        });
    }

    // Of several partitions that were there when their moves were planned, some may be deleted since.
    let is_planned = results.len() > 1;
    let is_deleted = |error: &ClientError| {
        is_planned && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    };
    let mut refusals = results.into_iter().filter_map(Result::err);
    refusals
        .find(|error| !is_deleted(error))
        .map_or(Ok(()), |error| Err(error.into()))
}

/// On a terminal, a line that is written over.
fn show_progress(done: usize, all: usize) {
    let mut stderr = std::io::stderr();
    if stderr.is_terminal() {
        let end = if done == all { "\r\x1b[K" } else { "" };
        let _ = write!(stderr, "\r{done} of {all} partitions have moved{end}");
        let _ = stderr.flush();
    }
}

/// Requests moves without waiting for them.
pub(crate) async fn start(
    client: &Client,
    moves: &[Place],
    purpose: Purpose,
) -> Result<(), CommandError> {
    let partitions = moves.iter().map(|wanted| Reassignment {
        topic: wanted.topic.clone(),
        partition: wanted.partition,
        brokers: Some(wanted.brokers.clone()),
    });
    reassign(client, partitions.collect(), purpose).await
}
