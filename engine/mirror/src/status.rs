//! The state and the lag of mirrors, as the CLI, the metrics and the console show them.

use std::collections::BTreeSet;

use highwater_meta::mirror::account::{History, Weight};
use highwater_meta::mirror::{
    Checkpoint, Definition, Description, Link, MirroredTopic, Phase, Progress, State,
};
use serde_json::{Value, json};

use crate::account::current_reports;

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
    /// Up to the source's high-water mark.
    pub lag_records: Option<i64>,
    /// The part of it that cannot be copied until a transaction ends.
    pub behind_transaction: i64,
    pub skipped: i64,
    pub history: History,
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
            "behind_transaction": self.lag_records.map(|_| self.behind_transaction),
            "problem": self.problem,
        })
    }
}

/// The state of a partition, and its problem.
fn state_of<'a>(
    (phase, is_paused): (Phase, bool),
    (checkpoint, it): (&'a Checkpoint, &'a Progress),
    is_reported: bool,
) -> (&'static str, Option<&'a str>) {
    match phase {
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
    }
}

fn row<'a>(
    link: &'a Link,
    (phase, is_paused): (Phase, bool),
    partition: i32,
    (checkpoint, it): &'a (Checkpoint, Progress),
    now_ms: i64,
) -> Row<'a> {
    let is_reported = now_ms.saturating_sub(it.at_ms) < REPORT_AGE_MS_MAX;
    let (state, problem) = state_of((phase, is_paused), (checkpoint, it), is_reported);
    let is_active = link.phase != Phase::Released;
    let (end, source_end) = if is_active {
        (it.end, it.source_end)
    } else {
        (Some(checkpoint.agreed_end), None)
    };
    let beyond = |offset: i64| {
        source_end.map(|stable| {
            it.source_high
                .unwrap_or(stable)
                .saturating_sub(offset)
                .max(0)
        })
    };
    let lag_records = end.and_then(beyond);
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
        behind_transaction: source_end.max(end).and_then(beyond).unwrap_or(0),
        skipped: it.skipped,
        history: it.history,
        lag_ms,
        problem,
    }
}

/// The rows of topics whose progress a command has just measured. That command may be holding them.
pub(crate) fn measured_rows(topics: &[MirroredTopic]) -> impl Iterator<Item = Row<'_>> {
    topics
        .iter()
        .flat_map(|MirroredTopic { link, partitions }| {
            let phase = if link.phase == Phase::Held {
                Phase::Copying
            } else {
                link.phase
            };
            (0..)
                .zip(partitions)
                .map(move |(at, it)| row(link, (phase, false), at, it, it.1.at_ms))
        })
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
            (0..).zip(&topic.partitions).map(move |(at, it)| {
                row(&topic.link, (topic.link.phase, is_paused), at, it, now_ms)
            })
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
    /// The other faults in the account.
    pub faults: i64,
    /// The topics of both.
    pub failing_topics: Vec<String>,
    /// Of the measured partitions; `None` if there are only others.
    pub lag_records: Option<i64>,
    pub lag_ms: Option<i64>,
    /// Some partition has not been measured, so the lag may be larger.
    pub is_lag_partial: bool,
}

impl Summary {
    #[must_use]
    pub fn of_mirror(all: &Description, mirror: &str, now_ms: i64) -> Summary {
        let (mut sum, mut topics, mut histories) =
            (Summary::default(), BTreeSet::new(), BTreeSet::new());
        for row in rows(all, mirror, now_ms).filter(|it| it.state != "released") {
            sum.partitions += 1;
            if let Some(lag) = row.lag_records {
                sum.lag_records = Some(sum.lag_records.unwrap_or(0).saturating_add(lag));
            }
            sum.lag_ms = sum.lag_ms.max(row.lag_ms);
            sum.is_lag_partial |= row.lag_records.is_none() || row.lag_ms.is_none();
            if row.problem.is_some() {
                sum.failing += 1;
                topics.insert(row.topic);
            }
            if matches!(row.history, History::Denied | History::Incomplete) {
                histories.insert(row.topic);
            }
        }
        if sum.partitions == 0 {
            sum = Summary::empty();
        }

        let is_running = all
            .mirrors
            .iter()
            .any(|it| it.name == mirror && it.state != State::Finished);
        let reports = current_reports(all, mirror);
        let entries = reports
            .iter()
            .filter(|_| is_running)
            .flat_map(|it| &it.entries);
        let faults = BTreeSet::from_iter(entries.filter(|it| it.weight == Weight::Fault));
        sum.faults = (faults.len() + histories.len()) as i64;
        topics.extend(
            faults
                .iter()
                .filter_map(|it| it.topic.as_deref())
                .chain(histories),
        );
        sum.failing_topics = topics.into_iter().map(str::to_owned).collect();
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
            "faults": self.faults, "accepted_losses": it.accepted_losses,
            "lag_records": self.lag_records, "lag_ms": self.lag_ms, "lag_is_partial": self.is_lag_partial,
        })
    }
}

#[cfg(test)]
mod tests {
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
