//! What `topic describe` shows of tiered storage.

use std::collections::BTreeMap;

use highwater_client::calls::{DescribeTiers, TierState};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use crate::output::{Lean, Table, counted, line, or_dash, size};

pub(super) fn document(state: &TierState) -> Value {
    json!({
        "local_start": state.local_start,
        "uploaded_end": state.uploaded_end,
        "bucket_bytes": state.bucket_bytes,
        "lag_bytes": state.lag_bytes,
        "problem": state.problem,
        "restorable_records": state.restorable_records,
        "conflicting_records": state.conflicting_records,
        "held": state.is_held,
        "attached": state.is_attached,
    })
}

/// The sum over all partitions of a topic, if the leader of each has read the bucket.
pub(super) fn bucket_bytes(states: &BTreeMap<i32, TierState>, partitions: usize) -> Option<u64> {
    (0..partitions as i32)
        .map(|index| known_bytes(states.get(&index)?))
        .sum()
}

fn known_bytes(state: &TierState) -> Option<u64> {
    state.uploaded_end.and(Some(state.bucket_bytes))
}

/// Empty for a topic that is not tiered.
pub(super) fn text(states: &BTreeMap<i32, TierState>) -> String {
    if states.is_empty() {
        return String::new();
    }
    let mut table = Table::new(
        &[
            "PARTITION",
            "LOCAL START",
            "UPLOADED END",
            "IN BUCKET",
            "NOT UPLOADED",
            "RESTORABLE",
        ]
        .map(|it| (it, Lean::Right)),
    );
    let mut problems = String::new();
    for (partition, it) in states {
        table.row(vec![
            partition.to_string(),
            it.local_start.to_string(),
            or_dash(it.uploaded_end),
            or_dash(known_bytes(it).map(size)),
            size(it.lag_bytes),
            or_dash(it.restorable_records),
        ]);
        let state = match (it.is_held, it.is_attached) {
            (true, true) => "waits for the bucket",
            (true, false) => {
                "takes no records until it matches the bucket, or `highwater tier accept-loss`"
            }
            (false, true) => "may be incomplete",
            (false, false) => "is not uploaded",
        };
        match &it.problem {
            Some(problem) => {
                problems += &line(&format!("Partition {partition} {state}: {problem}"))
            }
            None if it.is_held => problems += &line(&format!("Partition {partition} {state}.")),
            None => {}
        }
    }

    let title = match states.values().any(|it| it.is_attached) {
        true => "Attached to a bucket, read-only",
        false => "Tiered storage",
    };
    format!("\n{title}:\n{}{problems}", table.render())
}

/// The states of the partitions whose leaders respond.
pub(crate) async fn states(client: &Client, topic: &str) -> BTreeMap<i32, TierState> {
    super::compaction::of_leaders(client, topic, DescribeTiers).await
}

/// The sum over all partitions. `None` unless each leader knows its part.
pub(crate) async fn count(
    client: &Client,
    topic: &str,
    of: fn(&TierState) -> Option<u64>,
) -> Option<u64> {
    client.refresh(None).await.ok()?;
    let states = states(client, topic).await;
    let partitions = client
        .with_metadata(|known| known.partition_count(topic))
        .ok()?;
    (0..partitions)
        .map(|partition| of(states.get(&partition)?))
        .sum()
}

/// A result of [`count`] in words.
pub(crate) fn amount(records: Option<u64>) -> String {
    records.map_or("an unknown number of records".to_owned(), |count| {
        counted(count, "record")
    })
}
