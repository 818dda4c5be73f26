//! The account of a mirror: all that a switch to the copy would lose or change.
//!
//! | entries about | come from |
//! |---|---|
//! | both ends of each log | the progress that its leader reports, or that a command measures |
//! | topics, settings, groups and rights | the reports of the nodes, or a command's own survey |
//!
//! Every view and every command uses it. What nobody has measured is an entry too.

mod partitions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use highwater_meta::mirror::account::{Entry, Report, SWITCH, Subject, Weight};
use highwater_meta::mirror::{Description, Phase, State};
use serde_json::{Value, json};

pub(crate) use self::partitions::of_rows;
use crate::status::rows;

/// A report that is so much older than the newest one is of a node that is down.
const REPORT_AGE_MS_MAX: i64 = 60_000;
/// The names that one line lists.
const NAMED_MAX: usize = 5;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The worst first.
    entries: Vec<Entry>,
}

impl FromIterator<Entry> for Account {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Account {
        let mut entries = Vec::from_iter(BTreeSet::from_iter(entries));
        entries.sort_by_key(|it| std::cmp::Reverse(it.weight));
        Account { entries }
    }
}

/// The reports of the nodes that are up.
pub(crate) fn current_reports<'a>(all: &'a Description, mirror: &str) -> Vec<&'a Report> {
    let of_nodes = all
        .reports
        .iter()
        .filter(|it| it.mirror == mirror && it.node != SWITCH);
    let mut reports = Vec::from_iter(of_nodes);
    let newest_ms = reports.iter().map(|it| it.at_ms).max().unwrap_or(0);
    reports.retain(|it| newest_ms.saturating_sub(it.at_ms) <= REPORT_AGE_MS_MAX);
    reports
}

/// The entries of the nodes, and one for each part of the account that no node has reported on.
fn of_nodes(all: &Description, mirror: &str) -> Vec<Entry> {
    let reports = current_reports(all, mirror);
    let mut entries = Vec::from_iter(reports.iter().flat_map(|it| it.entries.iter().cloned()));

    let uncompared = |subject, what: &str| {
        let text =
            format!("no node has reported on the {what} yet; nodes report while the mirror runs");
        Entry::new(subject, Weight::Pending, text).unknown()
    };
    if reports.iter().all(|it| it.topics_ms.is_none()) {
        entries.push(uncompared(Subject::Topics, "topics and their settings"));
    }
    if reports.is_empty() || reports.iter().any(|it| it.groups_ms.is_none()) {
        entries.push(uncompared(Subject::Groups, "groups"));
    }
    entries
}

impl Account {
    /// The account as the nodes have last reported it. `all` is the description of this mirror.
    #[must_use]
    pub fn reported(all: &Description, mirror: &str, now_ms: i64) -> Account {
        let mut entries = of_rows(rows(all, mirror, now_ms));
        if all
            .mirrors
            .iter()
            .any(|it| it.name == mirror && it.state != State::Finished)
        {
            // A node keeps the entries of a released topic until its next round.
            let links = all.topics.iter().map(|it| &it.link);
            let released = BTreeSet::from_iter(
                links
                    .filter(|it| it.phase == Phase::Released)
                    .map(|it| &it.topic),
            );
            let is_released =
                |entry: &Entry| entry.topic.as_ref().is_some_and(|it| released.contains(it));
            entries.extend(
                of_nodes(all, mirror)
                    .into_iter()
                    .filter(|it| !is_released(it)),
            );
        }
        entries.into_iter().collect()
    }

    /// Keeps the entries that may concern these topics. Without any, it keeps all.
    #[must_use]
    pub fn about(mut self, topics: &[String]) -> Account {
        let is_chosen = |topic: &String| topics.is_empty() || topics.contains(topic);
        self.entries
            .retain(|it| it.topic.as_ref().is_none_or(is_chosen));
        self
    }

    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entries for which `is_kept` holds.
    #[must_use]
    pub fn filter(&self, is_kept: impl Fn(&Entry) -> bool) -> Account {
        self.entries
            .iter()
            .filter(|it| is_kept(it))
            .cloned()
            .collect()
    }

    /// What a promotion waits for, if an operator has accepted the losses in these subjects.
    #[must_use]
    pub fn obstacles(&self, accepted: &[Subject]) -> Account {
        self.filter(|it| it.weight != Weight::Note && !accepted.contains(&it.subject))
    }

    #[must_use]
    pub fn has_faults(&self) -> bool {
        self.entries.iter().any(|it| it.weight == Weight::Fault)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Sentences for people, each with its label. Entries with the same text share one.
    #[must_use]
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let mut merged = BTreeMap::<_, (usize, BTreeSet<&str>, BTreeSet<&str>)>::new();
        for (order, entry) in self.entries.iter().enumerate() {
            let key = (label(entry), &entry.text);
            let (_, topics, groups) =
                merged
                    .entry(key)
                    .or_insert((order, BTreeSet::new(), BTreeSet::new()));
            topics.extend(entry.topic.as_deref());
            groups.extend(entry.group.as_deref());
        }

        let mut merged = Vec::from_iter(merged);
        merged.sort_by_key(|(_, (order, ..))| *order);
        let lines = merged
            .into_iter()
            .map(|((label, text), (_, topics, groups))| {
                let described = if groups.is_empty() {
                    topics.len()
                } else {
                    groups.len()
                };
                let names = [listed("group", &groups), listed("topic", &topics)];
                match Vec::from_iter(names.into_iter().flatten()).join(" in ") {
                    subject if subject.is_empty() => (label, text.clone()),
                    // The texts speak of one group, or else of one topic.
                    subject if text.starts_with("it") && described > 1 => {
                        (label, format!("each of the {subject}: {text}"))
                    }
                    subject => (label, format!("{subject}: {text}")),
                }
            });
        lines.collect()
    }

    /// The same without the labels.
    #[must_use]
    pub fn sentences(&self) -> Vec<String> {
        self.lines().into_iter().map(|(_, text)| text).collect()
    }

    #[must_use]
    pub fn document(&self) -> Value {
        Value::from_iter(self.entries.iter().map(|it| {
            json!({
                "subject": it.subject, "weight": it.weight, "unknown": it.is_unknown, "topic": it.topic,
                "group": it.group, "text": it.text,
            })
        }))
    }
}

fn label(entry: &Entry) -> &'static str {
    match entry.weight {
        _ if entry.is_unknown => "unknown",
        Weight::Fault => "fault",
        Weight::Pending => "pending",
        Weight::Note => "note",
    }
}

/// Such as `topics a, b`; `None` without names.
pub(crate) fn listed<T: std::fmt::Display>(noun: &str, names: &BTreeSet<T>) -> Option<String> {
    let shown = Vec::from_iter(names.iter().take(NAMED_MAX).map(T::to_string)).join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} {shown}")),
        2..=NAMED_MAX => Some(format!("{noun}s {shown}")),
        count => Some(format!("{noun}s {shown} and {} more", count - NAMED_MAX)),
    }
}
