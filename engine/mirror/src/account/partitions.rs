//! The entries of an account about both ends of the logs. The partitions of a topic share each entry.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_meta::mirror::account::{Entry, History, Subject, Weight};

use super::listed;
use crate::status::Row;

/// What the rows of one topic add up to.
#[derive(Default)]
struct Totals<'a> {
    problems: BTreeMap<&'a str, BTreeSet<i32>>,
    histories: BTreeMap<History, BTreeSet<i32>>,
    unmeasured: BTreeSet<i32>,
    lag: i64,
    behind_transactions: i64,
    skipped: i64,
    partitions: usize,
}

fn of_history(history: History) -> Option<(Weight, &'static str)> {
    Some(match history {
        History::Same => return None,
        History::Unknown => (
            Weight::Pending,
            "the beginnings of both logs are not compared yet",
        ),
        History::Purging => (
            Weight::Pending,
            "the copy still has records that the source has deleted",
        ),
        History::Denied => (
            Weight::Fault,
            "the copy keeps the records that the source has deleted; the mirror's owner needs Delete and \
             DescribeConfigs on it",
        ),
        History::Longer => (
            Weight::Note,
            "its own retention keeps records that the source has deleted",
        ),
        History::Shorter => (
            Weight::Note,
            "retention has deleted older records here that the source still has",
        ),
        History::Incomplete => (
            Weight::Fault,
            "the copy lacks older records that the source has; delete the topic here to copy it anew",
        ),
    })
}

impl<'a> Totals<'a> {
    fn add(&mut self, row: &Row<'a>) {
        self.partitions += 1;
        if let Some(problem) = row.problem {
            self.problems
                .entry(problem)
                .or_default()
                .insert(row.partition);
        }
        match row.lag_records {
            Some(lag) => self.lag = self.lag.saturating_add(lag),
            None => _ = self.unmeasured.insert(row.partition),
        }
        if row.lag_records.is_some() {
            self.histories
                .entry(row.history)
                .or_default()
                .insert(row.partition);
        }
        self.behind_transactions = self
            .behind_transactions
            .saturating_add(row.behind_transaction);
        self.skipped = self.skipped.saturating_add(row.skipped);
    }

    /// The text with the partitions that it is about, unless those are all.
    fn placed(&self, partitions: &BTreeSet<i32>, text: &str) -> String {
        match listed("partition", partitions).filter(|_| partitions.len() < self.partitions) {
            Some(places) => format!("{places}: {text}"),
            None => text.to_owned(),
        }
    }

    fn entries(&self) -> Vec<Entry> {
        let records = |weight, text: String| Entry::new(Subject::Records, weight, text);
        let problems = self.problems.iter();
        let mut entries =
            Vec::from_iter(problems.map(|(why, at)| records(Weight::Fault, self.placed(at, why))));

        if !self.unmeasured.is_empty() {
            let text = self.placed(&self.unmeasured, "the lag is not measured");
            entries.push(records(Weight::Pending, text).unknown());
        }
        if self.lag > 0 && !mutant("X34") {
            let mut text = match self.lag {
                1 => "the copy lacks the last offset".to_owned(),
                lag => format!("the copy lacks the last {lag} offsets"),
            };
            if self.behind_transactions > 0 && self.lag == 1 {
                text += ", which is in or behind an open transaction";
            } else if self.behind_transactions > 0 {
                text += &format!(
                    ", {} of them in or behind an open transaction",
                    self.behind_transactions
                );
            }
            entries.push(records(Weight::Pending, text));
        }
        if self.skipped > 0 {
            let text = format!(
                "the source deleted {} offsets before they were copied, which --accept-loss allows",
                self.skipped
            );
            entries.push(Entry::new(Subject::History, Weight::Note, text));
        }

        for (history, partitions) in &self.histories {
            entries.extend(of_history(*history).map(|(weight, text)| Entry {
                is_unknown: *history == History::Unknown,
                ..Entry::new(Subject::History, weight, self.placed(partitions, text))
            }));
        }
        entries
    }
}

/// Released partitions have no entries.
pub(crate) fn of_rows<'a>(rows: impl Iterator<Item = Row<'a>>) -> Vec<Entry> {
    let mut topics = BTreeMap::<&str, Totals<'_>>::new();
    for row in rows.filter(|it| it.state != "released") {
        topics.entry(row.topic).or_default().add(&row);
    }
    let of_topic = |(topic, totals): (&'a str, Totals<'_>)| {
        totals
            .entries()
            .into_iter()
            .map(move |entry| entry.of_topic(topic))
    };
    topics.into_iter().flat_map(of_topic).collect()
}
