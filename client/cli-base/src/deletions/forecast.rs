//! What a change would delete, as figures, sentences and JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::confirmation::some_of;
use crate::output::{counted, grouped, time_of_day, warn};

/// The offsets that a partition would lose, in both tiers. `start <= restorable_end <= new_start`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Count {
    pub start: i64,
    pub new_start: i64,
    /// The bucket would keep the records before this offset for a while.
    pub restorable_end: i64,
    /// Compaction has removed some of these records already, or would spare some.
    pub is_upper_bound: bool,
}

/// Who may know a count that is missing.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Retry {
    /// The same broker.
    Later,
    At(i32),
}

/// One partition that a change affects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionForecast {
    pub topic: String,
    pub partition: i32,
    /// The error says why the count is unknown.
    pub count: Result<Count, String>,
    pub(super) retry: Option<Retry>,
}

/// What a change would delete. The default deletes nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Forecast {
    pub partitions: Vec<PartitionForecast>,
    /// Why a retention floor forbids the deletion of a topic or of records.
    pub rejection: Option<String>,
    /// Why the change may delete more than `partitions` shows.
    pub(super) uncounted: Option<String>,
    /// A moment before the change, by a broker's clock.
    pub(super) at_ms: i64,
    /// The least `delete_retention_hours` of the brokers that have responded.
    pub(super) undo_hours: Option<u64>,
    /// A standalone node keeps the files of the deleted topic for that long.
    pub(super) is_quarantined: bool,
}

impl Forecast {
    /// The forecast for a change whose effect cannot be counted, with the reason.
    pub fn unknown(why: String) -> Forecast {
        Forecast {
            uncounted: Some(why),
            ..Forecast::default()
        }
    }

    /// The forecasts of several changes as one.
    pub fn total<'a>(parts: impl IntoIterator<Item = &'a Forecast>) -> Forecast {
        let mut total = Forecast::default();
        parts
            .into_iter()
            .for_each(|part| total.extend(part.clone()));
        total
    }

    /// Adds the forecast for other partitions.
    pub fn extend(&mut self, other: Forecast) {
        self.partitions.extend(other.partitions);
        self.rejection = self.rejection.take().or(other.rejection);
        self.uncounted = self.uncounted.take().or(other.uncounted);
        self.at_ms = self.at_ms.max(other.at_ms);
        self.undo_hours = self.undo_hours.into_iter().chain(other.undo_hours).min();
        self.is_quarantined |= other.is_quarantined;
    }

    /// Adds the forecast for another change of the same partitions. A record that both delete counts once.
    pub fn unite(&mut self, other: Forecast) {
        self.extend(other);
        let reach =
            |row: &PartitionForecast| row.count.as_ref().map_or(i64::MAX, |count| count.new_start);

        let mut furthest = BTreeMap::new();
        for row in self.partitions.drain(..) {
            let key = (row.topic.clone(), row.partition);
            if furthest
                .get(&key)
                .is_none_or(|known| reach(known) < reach(&row))
            {
                furthest.insert(key, row);
            }
        }
        self.partitions.extend(furthest.into_values());
    }

    /// The known counts that are not zero, with their topics.
    fn losses(&self) -> impl Iterator<Item = (&str, &Count)> {
        let known = self
            .partitions
            .iter()
            .filter_map(|row| Some((&*row.topic, row.count.as_ref().ok()?)));
        known.filter(|(_, count)| count.new_start > count.start)
    }

    fn sum_up_to(&self, end: fn(&Count) -> i64) -> u64 {
        self.losses()
            .map(|(_, count)| end(count).abs_diff(count.start))
            .fold(0, u64::saturating_add)
    }

    fn known(&self) -> u64 {
        self.sum_up_to(|count| count.new_start)
    }

    fn restorable(&self) -> u64 {
        self.sum_up_to(|count| count.restorable_end)
    }

    fn is_upper_bound(&self) -> bool {
        self.losses().any(|(_, count)| count.is_upper_bound)
    }

    fn by_topic(&self) -> BTreeMap<&str, u64> {
        let mut topics = BTreeMap::new();
        for (topic, count) in self.losses() {
            let records: &mut u64 = topics.entry(topic).or_default();
            *records = records.saturating_add(count.new_start.abs_diff(count.start));
        }
        topics
    }

    /// The reasons why the number of records is unknown.
    fn gaps(&self) -> Vec<String> {
        let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for row in &self.partitions {
            if let Err(why) = &row.count {
                by_reason
                    .entry(why)
                    .or_default()
                    .push(format!("{}-{}", row.topic, row.partition));
            }
        }
        let of_partitions = by_reason
            .iter()
            .map(|(why, names)| format!("{}: {why}", some_of(names)));
        self.uncounted
            .iter()
            .cloned()
            .chain(of_partitions)
            .collect()
    }

    /// `None` if any part of the number is unknown.
    pub fn records(&self) -> Option<u64> {
        self.gaps().is_empty().then(|| self.known())
    }

    /// Whether the change is known to delete no record.
    pub fn is_harmless(&self) -> bool {
        self.records() == Some(0)
    }

    /// A phrase such as "700 records".
    pub fn amount(&self) -> String {
        match self.records() {
            None => "an unknown number of records".to_owned(),
            Some(records) if self.is_upper_bound() => {
                format!("up to {}", counted(records, "record"))
            }
            Some(records) => counted(records, "record"),
        }
    }

    /// How many records the change deletes, and how to undo it.
    pub fn sentences(&self) -> Vec<String> {
        let (topics, gaps) = (self.by_topic(), self.gaps());
        let shares = topics
            .iter()
            .map(|(topic, records)| format!("{} of {topic}", grouped(*records)));
        let shares = some_of(&Vec::from_iter(shares));
        let detail = match topics.keys().next() {
            None => String::new(),
            Some(_) if !gaps.is_empty() => format!(", among them {shares}"),
            Some(topic) if topics.len() == 1 => format!(" of {topic}"),
            Some(_) => format!(": {shares}"),
        };

        let mut sentences = vec![format!("This deletes {}{detail}.", self.amount())];
        sentences.extend(
            gaps.iter()
                .map(|gap| format!("Not counted: {}.", gap.trim_end_matches('.'))),
        );
        sentences.extend(self.undoing());
        sentences
    }

    fn undoing(&self) -> Vec<String> {
        let (known, restorable) = (self.known(), self.restorable());
        let hours = counted(self.undo_hours.unwrap_or(0), "hour");
        let mut sentences = Vec::new();

        if restorable > 0 {
            let topics = Vec::from_iter(self.by_topic().into_keys());
            let topic = if let [only] = topics[..] {
                only
            } else {
                "TOPIC"
            };
            let until = time_of_day(self.at_ms);
            sentences.push(format!(
                "The bucket keeps {} of them for {hours} (delete_retention_hours): read them with \
                 `highwater tier attach {topic} --until {until} --prefix old-`, or copy them with \
                 `highwater cluster restore --config FILE --until {until} --topic {topic} --prefix copy-`.",
                grouped(restorable)
            ));
        }

        if known > restorable {
            sentences.push(if self.is_quarantined {
                format!(
                    "The node keeps its own files for {hours} (delete_retention_hours); see `highwater log \
                     quarantine restore --help`."
                )
            } else if restorable > 0 {
                format!("The other {} may be lost for good.", grouped(known - restorable))
            } else {
                "This cannot be undone.".to_owned()
            });
        } else if self.records().is_none() {
            sentences.push("Records that were not counted may be lost for good.".to_owned());
        }
        sentences
    }

    /// Prints the sentences, unless the change is harmless. Scripts read standard output, so they go to
    /// standard error.
    pub fn announce(&self) {
        if !self.is_harmless() {
            self.sentences().iter().for_each(|sentence| warn(sentence));
        }
    }

    /// The member `deletes` of a command's JSON.
    pub fn to_json(&self) -> Value {
        let is_undoable = self.restorable() > 0 || self.is_quarantined;
        let topics = self.by_topic().into_iter();
        let topics = topics.map(|(topic, records)| json!({"topic": topic, "records": records}));
        json!({
            "records": self.records(),
            "is_upper_bound": self.is_upper_bound(),
            "counted": Vec::from_iter(topics),
            "unknown": self.gaps(),
            "restorable_records": self.records().map(|_| self.restorable()),
            "restore_until": (self.restorable() > 0).then_some(self.at_ms),
            "undo_hours": self.undo_hours.filter(|_| is_undoable),
            "summary": self.sentences(),
        })
    }
}
