//! Reads the `[[producer]]` and `[[consumer]]` entries of a workload file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::config::Source;
use highwater_client::{Acks, Config, Isolation, Role};

use super::Reader;
use crate::keys::{KEYS_MAX, Keys};
use crate::pace::{BURST_MAX, IN_FLIGHT_MAX, Pace, RATES, Recording};
use crate::payload::{Content, Payload, VALUE_BYTES};
use crate::workload::field::{Field, Table};
use crate::workload::{
    CLIENTS_MAX, Consumers, END_TO_END, FETCH, GroupKind, PRODUCE, Producers, Spread,
};

/// Client settings that the run sets itself, and the remedy for each.
const OWN_SETTINGS: [(&str, &str); 5] = [
    ("bootstrap.servers", "pass --bootstrap-server"),
    ("group.id", "set group, which makes a temporary one"),
    ("group.instance.id", "remove it"),
    ("group.protocol", "set group"),
    ("transactional.id", "set commit_interval"),
];
/// The producer's transactions time out after a minute.
const COMMIT_INTERVAL_S_MAX: f64 = 30.0;

impl Reader<'_> {
    pub(super) fn add_producers(&mut self, field: &Field) -> Result<(), String> {
        let table = field.table(
            "name topic count rate rate_in keys spread headers size payload commit_interval settings",
        )?;
        let topics = self.topics_of(&table)?;
        if !self.writable[topics] {
            return Err(field.fault(format!(
                "this producer would write to the existing topic {}; allow that with writable = true \
                 in its [[topic]]",
                self.workload.topics[topics].name
            )));
        }
        if table.get("keys").is_some() {
            table.forbid("spread", "a record's key decides its partition")?;
        }

        let spread = table.read("spread", |it| it.one_of(&["sticky", "round-robin"]))?;
        let producers = Producers {
            name: self.series_name(&table, PRODUCE)?,
            topics,
            count: count(&table, "count")?,
            paces: self.paces(&table)?,
            keys: table.read("keys", |it| self.keys(it))?,
            spread: [Spread::Sticky, Spread::RoundRobin][spread.unwrap_or(0)],
            headers: table.read("headers", Field::pairs)?.unwrap_or_default(),
            payload: self.payload(&table)?,
            commit_interval: table.read("commit_interval", commit_interval)?,
            config: self.config(&table, Role::Producer)?,
        };

        if producers.config.producer.acks != Acks::All {
            table.forbid("commit_interval", "transactions need acks = \"all\"")?;
        }
        if producers.paces.iter().any(Pace::is_closed) {
            table.forbid("commit_interval", "transactions need a rate, not in_flight")?;
        }
        producers.check_size().map_err(|why| field.fault(why))?;
        self.workload.producers.push(producers);
        Ok(())
    }

    /// A phase that neither `rate` nor `rate_in` covers has no records.
    fn paces(&self, table: &Table<'_>) -> Result<Vec<Pace>, String> {
        let usual = match table.get("rate_in") {
            Some(_) => table.read("rate", |it| self.pace(it))?,
            None => Some(self.pace(table.require("rate")?)?),
        };
        let names = self.phase_names();
        let mut paces = vec![usual.unwrap_or(Pace::Idle); names.len()];

        for field in table.read("rate_in", Field::entries)?.unwrap_or_default() {
            let Some(phase) = names.iter().position(|it| *it == field.key) else {
                let name = &field.key;
                return Err(field.fault(format!(
                    "there is no phase {name:?}; write one of {names:?}"
                )));
            };
            paces[phase] = self.pace(field)?;
        }
        if paces.iter().all(|it| matches!(it, Pace::Idle)) {
            return Err(table
                .owner
                .fault("this producer has no rate in any phase; give it one"));
        }
        Ok(paces)
    }

    fn pace(&self, field: &Field) -> Result<Pace, String> {
        let rate = |field: &Field| field.number(0.0..=*RATES.end());
        if !field.is_table() {
            return Ok(Pace::steady(rate(field)?, 1));
        }

        let table = field.table("per_second burst from to replay speed time_header in_flight")?;
        if let Some(recording) = table.get("replay") {
            field.table("replay speed time_header")?;
            let speed = table.read("speed", |it| it.number(0.001..=1e6))?;
            let path = self.path(recording, Path::new(recording.text()?))?;
            let read = Recording::read(&path, table.read("time_header", Field::text)?);
            return Ok(Pace::Replay {
                recording: Arc::new(read.map_err(|why| recording.wrong(why))?),
                speed: speed.unwrap_or(1.0),
            });
        }
        if let Some(in_flight) = table.get("in_flight") {
            field.table("in_flight")?;
            let in_flight = in_flight.count(1..=IN_FLIGHT_MAX)?;
            return Ok(Pace::Closed { in_flight });
        }
        if table.get("from").or(table.get("to")).is_some() {
            field.table("from to")?;
            let (from, to) = (rate(table.require("from")?)?, rate(table.require("to")?)?);
            return Ok(Pace::ramp(from, to));
        }

        field.table("per_second burst")?;
        let burst = table.read("burst", |it| it.count(1..=BURST_MAX))?;
        let per_s = rate(table.require("per_second")?)?;
        Ok(Pace::steady(per_s, burst.unwrap_or(1) as u64))
    }

    fn keys(&self, field: &Field) -> Result<Keys, String> {
        let table = field.table("count file zipf")?;
        let keys = match table.get("file") {
            Some(file) => {
                table.forbid("count", "the file has the keys")?;
                let path = self.path(file, Path::new(file.text()?))?;
                Keys::of_file(&path).map_err(|why| file.wrong(why))?
            }
            None => Keys::numbered(table.require("count")?.count(1..=KEYS_MAX)?),
        };

        Ok(match table.read("zipf", |it| it.number(0.0..=10.0))? {
            Some(exponent) => keys.by_zipf(exponent),
            None => keys,
        })
    }

    pub(super) fn payload(&self, table: &Table<'_>) -> Result<Payload, String> {
        let size = |field: &Field| {
            if !field.is_table() {
                return Ok((field.bytes(VALUE_BYTES)? as usize, 1));
            }
            let table = field.table("bytes weight")?;
            let bytes = table.require("bytes")?.bytes(VALUE_BYTES)?;
            let weight = table.require("weight")?.count(1..=1_000_000)?;
            Ok((bytes as usize, weight as u64))
        };
        let sizes: Result<Vec<_>, String> = table.list("size").iter().map(size).collect();

        let mut payload = match table.get("payload") {
            None => Payload::default(),
            Some(field) => {
                let mut content: Content = field.text()?.parse().map_err(|why| field.wrong(why))?;
                if let Content::File(path) = &mut content {
                    *path = self.path(field, path)?;
                }
                Payload::of(&content).map_err(|why| field.wrong(why))?
            }
        };
        if table.get("size").is_some() {
            payload = payload.with_sizes(sizes?);
        }
        if payload.sizes().is_empty() {
            return Err(table.require("size")?.wrong("name at least one size"));
        }
        Ok(payload)
    }

    pub(super) fn config(&self, table: &Table<'_>, role: Role) -> Result<Config, String> {
        let mut config = self.workload.admin.clone();
        config.role = role;
        let Some(field) = table.get("settings") else {
            return Ok(config);
        };

        let source = Source::pairs(field.pairs()?);
        if let Some((key, remedy)) = OWN_SETTINGS.iter().find(|it| source.get(it.0).is_some()) {
            return Err(field.fault(format!("the run sets {key} itself; {remedy}")));
        }
        config.apply(&[source]).map_err(|error| field.fault(error))
    }

    pub(super) fn add_consumers(&mut self, field: &Field) -> Result<(), String> {
        let table =
            field.table("name topic count group groups start pause rate history settings")?;
        let topics = self.topics_of(&table)?;
        let reads_history = table.read("history", Field::truth)? == Some(true);
        let kinds = [GroupKind::Classic, GroupKind::Consumer, GroupKind::Share];
        let group = table.read("group", |it| it.one_of(&["classic", "consumer", "share"]))?;
        let (readings, members) = match group {
            Some(_) => (count(&table, "groups")?, count(&table, "count")?),
            None => {
                table.forbid("groups", "the consumers have no group")?;
                (count(&table, "count")?, 1)
            }
        };

        let producers = self.workload.producers.iter();
        let mut writers = producers.filter(|it| it.topics == topics).peekable();
        if writers.peek().is_none() && !reads_history {
            return Err(field.fault(
                "no producer of the file writes to this consumer's topic; add one, or set \
                 history = true",
            ));
        }
        let mut config = self.config(&table, Role::Consumer)?;
        let settings = table.read("settings", Field::pairs)?.unwrap_or_default();
        // An application of a transactional producer would not take records before their commit.
        if writers.any(|it| it.commit_interval.is_some())
            && Source::pairs(settings).get("isolation.level").is_none()
        {
            config.consumer.isolation = Isolation::ReadCommitted;
        }

        let phases = self.phase_names();
        let pauses = table.list("pause").iter().map(|it| it.one_of(&phases));
        let consumers = Consumers {
            name: self.series_name(&table, if reads_history { FETCH } else { END_TO_END })?,
            topics,
            readings,
            members,
            group: group.map(|index| kinds[index]),
            reads_history,
            start: table.read("start", |it| it.one_of(&phases))?,
            pauses: pauses.collect::<Result<_, _>>()?,
            rate_max: table.read("rate", |it| it.number(RATES))?,
            config,
        };
        self.workload.consumers.push(consumers);
        Ok(())
    }
}

/// A number of clients, which is 1 by default.
fn count(table: &Table<'_>, key: &str) -> Result<usize, String> {
    let count = table.read(key, |it| it.count(1..=CLIENTS_MAX))?;
    Ok(count.unwrap_or(1))
}

fn commit_interval(field: &Field) -> Result<Duration, String> {
    let seconds = field.seconds()?;
    if seconds > COMMIT_INTERVAL_S_MAX {
        return Err(field.wrong("write at most \"30s\", or transactions would time out"));
    }
    Ok(Duration::from_secs_f64(seconds))
}
