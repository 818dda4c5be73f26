//! `highwater topic compact`, and what `topic describe` says of compaction.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr};
use std::time::Duration;

use clap::Args;
use highwater_client::calls::{
    Compact, CompactionState, DescribeCompaction, DescribeLogDirs, OffsetSpec, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode, ErrorKind};
use serde_json::{Value, json};

use super::Topics;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Preview;
use crate::corruption::Corruption;
use crate::offsets::{all_offsets, chosen_partitions};
use crate::output::{age, line, print_either, size};
use crate::progress::Progress;

const POLL_MAX: Duration = Duration::from_millis(200);
/// So long a partition may be without a leader.
const ELECTION_MS_MAX: u64 = 30_000;
/// So often one leader is asked for a pass that ends early, because it may have forgotten the request.
const REQUESTS_MAX: u32 = 3;

#[derive(Debug, Args)]
pub struct CompactArguments {
    #[command(flatten)]
    topics: Topics,
    /// Only these partitions, like 0,2.
    #[arg(short, long = "partition", alias = "partitions", value_name = "P", value_delimiter = ',',
          value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Drop records that are corrupt on all replicas, so that the partition accepts records again. Their
    /// keys are lost, or return to an earlier value.
    #[arg(long)]
    accept_loss: bool,
    /// Request the passes and return at once.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    common: Common,
}

/// A partition whose pass was requested.
#[derive(Debug, Default)]
struct Requested {
    upto: i64,
    /// The node and epoch that took the last request.
    leader: Option<(i32, i32)>,
    /// The requests to that leader.
    requests: u32,
    state: CompactionState,
    is_done: bool,
}

/// The state of each partition at its leader. Those of brokers that do not respond are left out.
pub(crate) async fn states(client: &Client, topic: &str) -> BTreeMap<i32, CompactionState> {
    of_leaders(client, topic, DescribeCompaction).await
}

/// Asks the leaders of a topic about their partitions.
pub(crate) async fn of_leaders<T, C: highwater_client::calls::Call<Answer = BTreeMap<i32, T>>>(
    client: &Client,
    topic: &str,
    call_of: fn(DescribeLogDirs) -> C,
) -> BTreeMap<i32, T> {
    let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    let metadata = client.with_metadata(|metadata| metadata.topic(topic).cloned());
    for partition in metadata.iter().flat_map(|it| &it.partitions) {
        partition
            .leader
            .into_iter()
            .for_each(|leader| by_leader.entry(leader).or_default().push(partition.index));
    }
    let mut found = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let call = call_of(DescribeLogDirs {
            topic: topic.to_owned(),
            partitions,
        });
        found.extend(
            client
                .call(Target::Broker(leader), &call)
                .await
                .unwrap_or_default(),
        );
    }
    found
}

pub(super) fn document(state: &CompactionState) -> Value {
    json!({
        "compacted_below": state.compacted_below,
        "compacted_bytes": state.compacted_bytes,
        "dirty_bytes": state.dirty_bytes,
        "last_pass_ms": state.last_pass_ms,
        "percent": state.percent,
        "blocked": state.blocked,
        "purge_waits_for": state.purge_waits_for,
    })
}

/// A summary, and a line for each partition that has something to say; nothing for other topics.
pub(super) fn text(states: &BTreeMap<i32, CompactionState>, now_ms: i64) -> String {
    if states.is_empty() {
        return String::new();
    }
    let compacted = size(states.values().map(|it| it.compacted_bytes).sum());
    let dirty = size(states.values().map(|it| it.dirty_bytes).sum());
    let last = states.values().filter_map(|it| it.last_pass_ms).max();
    let last = last.map_or("no pass yet".to_owned(), |at_ms| {
        format!("last pass {} ago", age(now_ms - at_ms))
    });
    let mut text = format!("Compaction: {compacted} compacted, {dirty} dirty, {last}\n");
    for (partition, state) in states {
        let notes = [
            state
                .percent
                .map(|percent| format!("a pass is {percent}% done")),
            state
                .blocked
                .as_ref()
                .map(|reason| format!("compaction is blocked: {reason}")),
            state
                .purge_waits_for
                .map(|node| format!("the purge of tombstones waits for node {node}")),
        ];
        text.extend(
            notes
                .iter()
                .flatten()
                .map(|note| line(&format!("  partition {partition}: {note}"))),
        );
    }
    text
}

pub(super) async fn run(arguments: &CompactArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let mut blocked = Vec::new();
    let topics = arguments.topics.names()?.topics(&client).await?;
    if arguments.preview.dry_run {
        return preview(&client, arguments, &topics).await;
    }
    for topic in topics {
        let partitions = chosen_partitions(&client, &topic, &arguments.partitions).await?;
        let lost = announce_loss(&client, arguments, &topic, &partitions).await;

        let mut passes = BTreeMap::new();
        for partition in partitions {
            let upto = request(&client, arguments, &topic, partition).await?;
            passes.insert(
                partition,
                Requested {
                    upto,
                    leader: leader_of(&client, &topic, partition),
                    requests: 1,
                    ..Requested::default()
                },
            );
        }
        if !arguments.no_wait {
            wait(&client, arguments, &topic, &mut passes).await?;
        }
        let (mut text, mut rows) = (String::new(), Vec::new());
        for (partition, pass) in &passes {
            text += &line(&format!("{topic}-{partition}: {}", pass.outcome()));
            let state = pass.is_done.then(|| document(&pass.state));
            rows.push(
                json!({"partition": partition, "requested_below": pass.upto, "compaction": state}),
            );
            blocked.extend(
                pass.state
                    .blocked
                    .as_ref()
                    .map(|_| format!("{topic}-{partition}")),
            );
        }
        print_either(
            arguments.common.json,
            &json!({"topic": topic, "partitions": rows, "executed": true, "lost_records": lost}),
            &text,
        )?;
    }
    match blocked.is_empty() {
        true => Ok(()),
        false => Err(CommandError::Failed(format!(
            "compaction is blocked in {}",
            blocked.join(", ")
        ))),
    }
}

/// Says how many corrupt records the passes drop, and returns that number if it is known.
async fn announce_loss(
    client: &Client,
    arguments: &CompactArguments,
    topic: &str,
    partitions: &[i32],
) -> Option<u64> {
    if !arguments.accept_loss {
        return Some(0);
    }
    let corruption = Corruption::count(client, topic, partitions).await;
    corruption.announce();
    corruption.records()
}

/// The dry run: what each pass would find.
async fn preview(
    client: &Client,
    arguments: &CompactArguments,
    topics: &[String],
) -> Result<(), CommandError> {
    for topic in topics {
        let partitions = chosen_partitions(client, topic, &arguments.partitions).await?;
        let lost = announce_loss(client, arguments, topic, &partitions).await;
        let states = states(client, topic).await;
        let ends = all_offsets(client, topic, &partitions, OffsetSpec::End).await?;
        let (mut text, mut rows) = (String::new(), Vec::new());
        for (partition, end) in partitions.into_iter().zip(ends) {
            let state = states.get(&partition).ok_or_else(|| not_compacted(topic))?;
            let obstacle = match (&state.blocked, arguments.accept_loss) {
                (None, _) => String::new(),
                (Some(reason), false) => format!("; blocked: {reason}"),
                (Some(reason), true) => {
                    format!(", and drop corrupt records; blocked now: {reason}")
                }
            };
            let dirty = size(state.dirty_bytes);
            text += &line(&format!(
                "{topic}-{partition}: would compact {dirty} of dirty records below offset {end}{obstacle}"
            ));
            let state = document(state);
            rows.push(json!({"partition": partition, "requested_below": end, "compaction": state}));
        }
        let document =
            json!({"topic": topic, "partitions": rows, "executed": false, "lost_records": lost});
        print_either(arguments.common.json, &document, &text)?;
    }
    Ok(())
}

fn not_compacted(topic: &str) -> CommandError {
    CommandError::Failed(if topic.starts_with("__") {
        format!("topic {topic} is not compacted on request")
    } else {
        format!(
            "topic {topic} is not compacted; `highwater config set {topic} cleanup.policy=compact` \
             changes that"
        )
    })
}

fn leader_of(client: &Client, topic: &str, partition: i32) -> Option<(i32, i32)> {
    client.with_metadata(|metadata| metadata.leader(topic, partition).ok())
}

async fn request(
    client: &Client,
    arguments: &CompactArguments,
    topic: &str,
    partition: i32,
) -> Result<i64, CommandError> {
    let call = Compact {
        topic: topic.to_owned(),
        partition,
        accepts_loss: arguments.accept_loss,
    };
    let until_ns = client.now().plus_ms(ELECTION_MS_MAX);
    let mut result = client.call_leader(topic, partition, &call).await;
    while result
        .as_ref()
        .is_err_and(|it| it.kind() == ErrorKind::Retriable)
        && !client.now().reached(until_ns)
    {
        tokio::time::sleep(POLL_MAX).await;
        result = client.call_leader(topic, partition, &call).await;
    }
    result.map_err(|error: ClientError| match error.code() {
        Some(ErrorCode::PolicyViolation) => not_compacted(topic),
        Some(ErrorCode::OffsetOutOfRange) => CommandError::Failed(format!(
            "the leader of {topic}-{partition} cannot compact on request"
        )),
        _ => error.into(),
    })
}

async fn wait(
    client: &Client,
    arguments: &CompactArguments,
    topic: &str,
    passes: &mut BTreeMap<i32, Requested>,
) -> Result<(), CommandError> {
    let progress = stderr()
        .is_terminal()
        .then(|| Progress::start(client.now()));
    let mut pause = Duration::from_millis(5);
    while passes.values().any(|it| !it.is_done) {
        tokio::time::sleep(pause).await;
        pause = POLL_MAX.min(pause * 3 / 2);
        let mut states = states(client, topic).await;
        for (partition, pass) in passes.iter_mut().filter(|it| !it.1.is_done) {
            let state = states.remove(partition);
            let is_short =
                |it: &CompactionState| it.blocked.is_none() && it.compacted_below < Some(pass.upto);
            // Without a response the leader is gone, or the topic is not compacted any more.
            if state
                .as_ref()
                .is_none_or(|it| !it.is_requested && is_short(it) && pass.requests < REQUESTS_MAX)
            {
                request(client, arguments, topic, *partition).await?;
                pass.note_request(leader_of(client, topic, *partition), state.is_some());
            } else if let Some(state) = state {
                (pass.is_done, pass.state) = (!state.is_requested, state);
            }
        }
        let done = passes.values().filter(|it| it.is_done).count();
        let percents = passes.values().map(|it| {
            if it.is_done {
                100
            } else {
                it.state.percent.map_or(0, usize::from)
            }
        });
        let percent = percents.sum::<usize>() / passes.len();
        progress.iter().for_each(|it| {
            it.draw(&format!(
                "{topic}: {percent}%, {done} of {} partitions",
                passes.len()
            ))
        });
    }
    Ok(())
}

impl Requested {
    fn note_request(&mut self, leader: Option<(i32, i32)>, has_ended_early: bool) {
        // An election aborts the pass, which says nothing about the records that a pass has to leave.
        if leader == self.leader {
            self.requests += u32::from(has_ended_early);
        } else {
            (self.leader, self.requests) = (leader, 1);
        }
    }

    fn outcome(&self) -> String {
        let Requested { upto, state, .. } = self;
        let (compacted, dirty) = (size(state.compacted_bytes), size(state.dirty_bytes));
        match (&state.blocked, state.compacted_below) {
            _ if !self.is_done => format!("requested a pass up to offset {upto}"),
            (Some(reason), _) => format!("blocked: {reason}"),
            (None, Some(below)) if below >= *upto => {
                format!("{compacted} remain below offset {below}")
            }
            (None, _) if state.dirty_bytes == 0 => "no records".to_owned(),
            (None, _) => {
                format!("{dirty} stay dirty; min.compaction.lag.ms protects the youngest records")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_do_not_use_up_the_requests_for_a_pass() {
        let mut pass = Requested::default();
        for epoch in 1..=5 {
            pass.note_request(Some((1, epoch)), true);
            assert_eq!(pass.requests, 1);
        }

        pass.note_request(Some((1, 5)), true);
        pass.note_request(Some((1, 5)), true);
        assert_eq!(pass.requests, REQUESTS_MAX);
    }
}
