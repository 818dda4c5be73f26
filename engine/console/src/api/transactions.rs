//! The open transactions of all coordinators.

use highwater_client::calls::{DescribeTransaction, ListTransactions};
use serde_json::{Value, json};

use super::listing;
use crate::arguments::Arguments;
use crate::caller::{Caller, rows};
use crate::failure::Outcome;
use crate::wall_ms;

/// Each takes a request to describe.
const PER_NODE_MAX: usize = 1000;

pub(super) async fn list(caller: &Caller, it: &Arguments) -> Outcome {
    let found = caller.on_all("transactions", &|_| Value::Null).await?;
    let mut all = Vec::from_iter(found.rows().map(|it| it.1));
    all.sort_unstable_by_key(|it| std::cmp::Reverse(it["age_ms"].as_i64()));
    let ((page, total), mut warnings) = (it.page(all.into_iter().cloned())?, found.warnings);
    for (node, _) in found
        .results
        .iter()
        .filter(|it| rows(&it.1).len() >= PER_NODE_MAX)
    {
        warnings.push(format!(
            "Node {node} lists only {PER_NODE_MAX}; `highwater transaction list` shows all."
        ));
    }
    Ok(listing(page, total, &warnings))
}

pub(super) async fn list_here(caller: &Caller) -> Outcome {
    let (open, mut found) = (
        ListTransactions {
            states: ["Ongoing", "PrepareCommit", "PrepareAbort"]
                .map(String::from)
                .to_vec(),
        },
        Vec::new(),
    );
    for listed in caller.call(&open).await? {
        let it = caller
            .call(&DescribeTransaction {
                id: listed.id.clone(),
            })
            .await?;
        // It may have ended meanwhile.
        found.extend(open.states.contains(&it.state).then(|| json!({
            "id": listed.id, "state": it.state, "producer_id": listed.producer_id,
            "timeout_ms": it.timeout_ms, "age_ms": it.started_ms.map(|ms| (wall_ms() - ms).max(0)),
            "partitions": super::visible(caller, &it.partitions),
        })));
        if found.len() == PER_NODE_MAX {
            break;
        }
    }
    Ok(found.into())
}
