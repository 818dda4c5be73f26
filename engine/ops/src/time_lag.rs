//! Lag in time: how old the first record is that a group has not read.
//!
//! It is the timestamp of that very record, no estimate. Each costs its core a look-up and perhaps a read
//! from disk, so one request gets a bounded number of them, the largest lags first. The others stay
//! unknown.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use crate::collect::{Cores, Silent, query_all};
use crate::figures::{Answer, CommittedOffset, GroupFigures, NextRecord, Question};

/// Offsets that are looked up for one request.
const LOOKED_UP_MAX: usize = 1000;
/// In one question: a quarter of the look-ups that a core has under way at most.
const RECORDS_PER_QUESTION_MAX: usize = 16;
/// A slow disk must not hold back the other figures for longer.
const LOOKED_UP_WITHIN: Duration = Duration::from_secs(1);

/// Gives the committed offsets whose lag in records is known their lag in time.
pub(crate) async fn add(cores: &dyn Cores, groups: &mut [GroupFigures]) {
    let mut behind = Vec::new();
    for committed in groups.iter_mut().flat_map(|group| &mut group.committed) {
        match committed.lag {
            Some(0) => committed.lag_ms = Some(0),
            Some(_) => behind.push(committed),
            None => {}
        }
    }
    behind.sort_by_key(|committed| Reverse(committed.lag));
    behind.truncate(LOOKED_UP_MAX);
    // What was found until then is kept.
    let _ = tokio::time::timeout(LOOKED_UP_WITHIN, look_up(cores, &mut behind)).await;
}

async fn look_up(cores: &dyn Cores, behind: &mut [&mut CommittedOffset]) -> Result<(), Silent> {
    for chunk in behind.chunks_mut(RECORDS_PER_QUESTION_MAX) {
        let records = chunk.iter();
        let records = records.map(|it| (it.topic.clone(), it.partition, it.offset));
        let records = Arc::new(records.collect());
        for answer in query_all(cores, &Question::Timestamps { records }).await? {
            let Answer::Timestamps { now_ms, timestamps } = answer else {
                continue;
            };
            for (committed, next) in chunk.iter_mut().zip(timestamps) {
                match next {
                    NextRecord::Unknown => {}
                    NextRecord::Absent => committed.lag_ms = Some(0),
                    NextRecord::At(timestamp) => {
                        committed.next_timestamp = Some(timestamp);
                        committed.lag_ms = Some(now_ms.saturating_sub(timestamp).max(0));
                    }
                }
            }
        }
    }
    Ok(())
}
