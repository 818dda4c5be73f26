//! What `topic describe` shows of tiered storage.

use std::collections::BTreeMap;

use highwater_client::calls::TierState;
use serde_json::{Value, json};

use crate::output::{Lean, Table, line, or_dash, size};

pub(super) fn document(state: &TierState) -> Value {
    json!({
        "local_start": state.local_start,
        "uploaded_end": state.uploaded_end,
        "bucket_bytes": state.bucket_bytes,
        "lag_bytes": state.lag_bytes,
        "problem": state.problem,
    })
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
        ]
        .map(|it| (it, Lean::Right)),
    );
    let mut problems = String::new();
    for (partition, it) in states {
        table.row(vec![
            partition.to_string(),
            it.local_start.to_string(),
            or_dash(it.uploaded_end),
            size(it.bucket_bytes),
            size(it.lag_bytes),
        ]);
        problems.extend(
            it.problem
                .iter()
                .map(|it| line(&format!("Partition {partition} is not uploaded: {it}"))),
        );
    }
    format!("\nTiered storage:\n{}{problems}", table.render())
}
