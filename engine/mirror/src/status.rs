//! The state and the lag of mirrors, as the CLI, the metrics and the console show them.

use std::collections::BTreeSet;

use highwater_meta::mirror::{Checkpoint, Definition, Description, Link, Phase, Progress, State};
use serde_json::{Value, json};

/// After this time without a report, the lag counts from the present.
const REPORT_AGE_MS_MAX: i64 = 15_000;
/// A copy that lacks no record has no lag if the source has confirmed that so recently.
const CONFIRMED_MS: i64 = 2000;

pub struct Row<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub state: &'static str,
    pub end: Option<i64>,
    pub source_end: Option<i64>,
    pub lag_records: Option<i64>,
    /// How long ago the copy last had everything that the source had.
    pub lag_ms: Option<i64>,
    pub problem: Option<&'a str>,
}

impl Row<'_> {
    #[must_use]
    pub fn document(&self) -> Value {
        json!({
            "topic": self.topic, "partition": self.partition, "state": self.state, "end": self.end,
            "source_end": self.source_end, "lag_records": self.lag_records, "lag_ms": self.lag_ms,
            "problem": self.problem,
        })
    }
}

fn row<'a>(
    link: &'a Link,
    is_paused: bool,
    partition: i32,
    (checkpoint, it): &'a (Checkpoint, Progress),
    now_ms: i64,
) -> Row<'a> {
    let is_reported = now_ms.saturating_sub(it.at_ms) < REPORT_AGE_MS_MAX;
    let (state, problem) = match link.phase {
        Phase::Released => ("released", None),
        Phase::Held => (
            "held",
            Some("a promotion is under way; if it was interrupted, repeat it or resume the mirror"),
        ),
        Phase::Rewinding => (
            "rewinding",
            Some(
                "the way back is being prepared; if that was interrupted, repeat `highwater \
                  mirror create`",
            ),
        ),
        Phase::Copying if !checkpoint.stop.is_empty() => ("stopped", Some(&checkpoint.stop[..])),
        Phase::Copying if is_paused => ("paused", None),
        Phase::Copying if it.at_ms > 0 && !is_reported => (
            "failing",
            Some("its leader does not report; see `highwater cluster status`"),
        ),
        Phase::Copying if !it.problem.is_empty() => ("failing", Some(&it.problem[..])),
        Phase::Copying if it.source_end.is_none() => ("starting", None),
        Phase::Copying => ("copying", None),
    };
    let is_active = link.phase != Phase::Released;
    let (end, source_end) = if is_active {
        (it.end, it.source_end)
    } else {
        (Some(checkpoint.agreed_end), None)
    };
    let lag_records = end
        .zip(source_end)
        .map(|(end, source)| source.saturating_sub(end).max(0));
    let lag_ms = Some(it.current_ms.max(checkpoint.current_ms))
        .filter(|ms| *ms > 0 && is_active)
        .map(|ms| {
            if is_reported { it.at_ms } else { now_ms }
                .saturating_sub(ms)
                .max(0)
        })
        .map(|ms| {
            if lag_records == Some(0) && ms < CONFIRMED_MS {
                0
            } else {
                ms
            }
        });
    Row {
        topic: &link.topic,
        partition,
        state,
        end,
        source_end,
        lag_records,
        lag_ms,
        problem,
    }
}

pub fn rows<'a>(
    all: &'a Description,
    mirror: &'a str,
    now_ms: i64,
) -> impl Iterator<Item = Row<'a>> {
    let is_paused = all
        .mirrors
        .iter()
        .any(|it| it.name == mirror && it.state == State::Paused);
    all.topics
        .iter()
        .filter(move |it| it.link.mirror == mirror)
        .flat_map(move |topic| {
            (0..)
                .zip(&topic.partitions)
                .map(move |(at, it)| row(&topic.link, is_paused, at, it, now_ms))
        })
}

/// The notes of all nodes, each once.
#[must_use]
pub fn notes(all: &Description) -> BTreeSet<&String> {
    all.notes.iter().flat_map(|(_, it)| it).collect()
}

#[must_use]
pub fn state_name(state: State) -> &'static str {
    match state {
        State::Running => "running",
        State::Paused => "paused",
        State::Finished => "finished",
    }
}

/// Of the partitions that are not released.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub partitions: i64,
    pub failing: i64,
    pub failing_topics: Vec<String>,
    /// This node cannot reach the source, or cannot follow some of its topics. Only the copier sets it.
    pub misses_topics: bool,
    /// Of the measured partitions; `None` if there are only others.
    pub lag_records: Option<i64>,
    pub lag_ms: Option<i64>,
    /// Some partition has not been measured, so the lag may be larger.
    pub is_lag_partial: bool,
}

impl Summary {
    #[must_use]
    pub fn of_mirror(all: &Description, mirror: &str, now_ms: i64) -> Summary {
        let mut sum = Summary::default();
        for row in rows(all, mirror, now_ms).filter(|it| it.state != "released") {
            sum.partitions += 1;
            if let Some(lag) = row.lag_records {
                sum.lag_records = Some(sum.lag_records.unwrap_or(0).saturating_add(lag));
            }
            sum.lag_ms = sum.lag_ms.max(row.lag_ms);
            sum.is_lag_partial |= row.lag_records.is_none() || row.lag_ms.is_none();
            if row.problem.is_some() {
                sum.failing += 1;
                if sum.failing_topics.last().is_none_or(|it| it != row.topic) {
                    sum.failing_topics.push(row.topic.to_owned());
                }
            }
        }
        if sum.partitions == 0 {
            return Summary::empty();
        }
        sum
    }

    /// Of a mirror that has nothing to copy.
    #[must_use]
    pub fn empty() -> Summary {
        Summary {
            lag_records: Some(0),
            lag_ms: Some(0),
            ..Summary::default()
        }
    }

    #[must_use]
    pub fn document(&self, it: &Definition) -> Value {
        json!({
            "name": it.name, "source": it.source, "state": state_name(it.state), "topics": it.topics,
            "excluded": it.excluded, "groups": it.groups, "credentials": it.credentials, "acls": it.acls,
            "quotas": it.quotas, "bytes_per_second": it.bytes_per_second,
            "partition_count": self.partitions, "failing_partitions": self.failing,
            "lag_records": self.lag_records, "lag_ms": self.lag_ms, "lag_is_partial": self.is_lag_partial,
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_meta::mirror::MirroredTopic;

    use super::*;

    fn lag(source_ends: &[Option<i64>]) -> (Option<i64>, Option<i64>, bool) {
        let partition = |source_end: &Option<i64>| {
            let progress = Progress {
                at_ms: 9_000,
                end: Some(10),
                source_end: *source_end,
                current_ms: source_end.map_or(0, |_| 4_000),
                ..Progress::default()
            };
            (Checkpoint::default(), progress)
        };
        let link = Link {
            topic: "t".to_owned(),
            mirror: "m".to_owned(),
            id: [1; 16],
            source_id: [2; 16],
            phase: Phase::Copying,
        };
        let all = Description {
            topics: vec![MirroredTopic {
                link,
                partitions: source_ends.iter().map(partition).collect(),
            }],
            ..Description::default()
        };
        let sum = Summary::of_mirror(&all, "m", 10_000);
        (sum.lag_records, sum.lag_ms, sum.is_lag_partial)
    }

    #[test]
    fn a_lag_that_nobody_has_measured_is_not_zero() {
        assert_eq!(lag(&[None, None]), (None, None, true));
        assert_eq!(lag(&[Some(15), None]), (Some(5), Some(5_000), true));
        assert_eq!(lag(&[Some(15), Some(12)]), (Some(7), Some(5_000), false));
        assert_eq!(lag(&[]), (Some(0), Some(0), false));
    }
}
