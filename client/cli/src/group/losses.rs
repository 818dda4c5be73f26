//! What the offsets of groups say about a loss: of the offsets themselves, or of the records before them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::calls::{FetchShareOffsets, FetchStanding, OffsetSpec, Standing};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use serde_json::{Value, json};

use super::describe::ends_of;
use super::{Listing, queue};
use crate::CommandError;
use crate::output::{counted, warn};

/// The coordinators may be among the partitions that a recovery is for, so it cannot wait for them.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);

/// A group's place in one partition.
struct Position {
    at: TopicPartition,
    /// `None` if a later commit may be lost.
    offset: Option<i64>,
    /// The unfinished jobs of a share group, which may have finished others after its offset.
    backlog: Option<i64>,
}

/// The offsets that a command would delete.
pub(super) struct OffsetLoss {
    /// The error says why the number is unknown.
    offsets: Result<u64, String>,
    /// The records after those offsets. A consumer that then starts at the end never reads them.
    lag: Option<u64>,
}

async fn positions_of(client: &Client, group: &str) -> Result<Vec<Position>, CommandError> {
    let name = group.to_owned();
    if queue::is_queue(client, group).await {
        let call = FetchShareOffsets { group: name };
        let states = client.call_coordinator(group, &call).await?;
        let positions = states.into_iter().map(|(at, state)| Position {
            at,
            offset: Some(state.start),
            backlog: state.backlog,
        });
        return Ok(positions.collect());
    }

    let call = FetchStanding { group: name };
    let commits = client.call_coordinator(group, &call).await?.partitions;
    let positions = commits.into_iter().map(|(at, commit)| Position {
        at,
        offset: match commit {
            Standing::Committed(offset) => Some(offset),
            Standing::Uncertain(_) => None,
        },
        backlog: None,
    });
    Ok(positions.collect())
}

/// The highest offset of any group in each partition. The records before it were acknowledged. Groups whose
/// coordinators do not respond in time are left out, so a group may have come further.
pub(crate) async fn furthest_offsets(client: &Client) -> BTreeMap<TopicPartition, i64> {
    let mut furthest = BTreeMap::new();
    let search = async {
        let Ok(listing) = Listing::fetch(client, &[]).await else {
            return;
        };
        for group in listing.groups.keys() {
            for Position { at, offset, .. } in positions_of(client, group).await.unwrap_or_default()
            {
                let known: &mut i64 = furthest.entry(at).or_default();
                *known = offset.unwrap_or(0).max(*known);
            }
        }
    };
    let _ = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
    furthest
}

/// `None` if the lag of any position is unknown.
async fn lag_of(client: &Client, positions: &[Position]) -> Option<u64> {
    let topics: BTreeSet<String> = positions.iter().map(|it| it.at.topic.clone()).collect();
    let ends = ends_of(client, &topics, OffsetSpec::End).await.ok()?;

    let lag = |position: &Position| {
        let by_offsets = || Some(ends.get(&position.at)? - position.offset?);
        let records = position.backlog.or_else(by_offsets)?;
        Some(records.max(0).unsigned_abs())
    };
    positions.iter().map(lag).sum()
}

impl OffsetLoss {
    /// Counts the offsets of some groups, in the partitions of `only` or in all.
    pub async fn count(
        client: &Client,
        groups: &[String],
        only: Option<&[TopicPartition]>,
    ) -> OffsetLoss {
        let mut positions = Vec::new();
        for group in groups {
            match positions_of(client, group).await {
                Ok(found) => positions.extend(found),
                Err(error) => {
                    return OffsetLoss {
                        offsets: Err(error.to_string()),
                        lag: None,
                    };
                }
            }
        }
        if let Some(only) = only {
            let named: BTreeSet<&TopicPartition> = only.iter().collect();
            positions.retain(|position| named.contains(&position.at));
        }

        OffsetLoss {
            offsets: Ok(positions.len() as u64),
            lag: lag_of(client, &positions).await,
        }
    }

    /// Whether there is known to be no such offset.
    pub fn is_empty(&self) -> bool {
        self.offsets == Ok(0)
    }

    /// Prints the count on standard error, unless it is zero.
    pub fn announce(&self) {
        let lag = self.lag.map_or_else(
            || "an unknown lag".to_owned(),
            |records| format!("a lag of {}", counted(records, "record")),
        );
        match &self.offsets {
            Ok(0) => {}
            Ok(offsets) => warn(&format!(
                "This deletes {}, with {lag}.",
                counted(*offsets, "committed offset")
            )),
            Err(why) => warn(&format!(
                "This deletes an unknown number of committed offsets: {why}"
            )),
        }
    }

    /// The member `deletes` of a command's JSON.
    pub fn to_json(&self) -> Value {
        json!({"offsets": self.offsets.as_ref().ok(), "lag": self.lag})
    }
}
