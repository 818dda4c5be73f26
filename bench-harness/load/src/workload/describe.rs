//! A workload as the rows of a report. Two workloads with the same rows make the same load.

use highwater_bench_report::Setting;
use highwater_bench_report::words::seconds;

use super::{Consumers, Ownership, Producers, Topics, Workload};

/// Collects rows. Where a workload has several entries of a kind, their rows begin with their names.
#[derive(Default)]
pub struct Rows {
    pub settings: Vec<Setting>,
    prefix: String,
}

impl Rows {
    /// The following rows belong to one of `entries` entries.
    pub fn begin(&mut self, name: &str, entries: usize) {
        self.prefix = if entries > 1 {
            format!("{name}: ")
        } else {
            String::new()
        };
    }

    /// A row without a value is left out.
    pub fn add(&mut self, name: &str, value: impl ToString) {
        let value = value.to_string();
        if !value.is_empty() {
            let name = format!("{}{name}", self.prefix);
            self.settings.push(Setting { name, value });
        }
    }

    pub fn add_some(&mut self, name: &str, value: Option<impl ToString>) {
        self.add(name, value.map(|it| it.to_string()).unwrap_or_default());
    }
}

/// The name of an enum's variant, for people.
pub fn lower(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn pairs(pairs: &[(String, String)]) -> String {
    let words = pairs.iter().map(|(key, value)| format!("{key}={value}"));
    words.collect::<Vec<_>>().join(" ")
}

impl Workload {
    /// The rows about time, producers and consumers. The broker is asked for those about topics.
    pub fn rows(&self) -> Rows {
        let mut rows = Rows::default();
        rows.add("warm-up", format!("{} s", self.warm_up_s));
        rows.add("measured", format!("{} s", self.seconds()));
        if self.phases.len() > 1 {
            let phases = self.phases.iter();
            let phases = phases.map(|it| format!("{} {}", it.name, seconds(it.seconds)));
            rows.add("phases", phases.collect::<Vec<_>>().join(", "));
        }

        for producers in &self.producers {
            rows.begin(&producers.name, self.producers.len());
            self.describe_producers(producers, &mut rows);
        }
        for consumers in &self.consumers {
            // The prefix keeps their rows apart from the producers'.
            rows.begin(&consumers.name, usize::MAX);
            self.describe_consumers(consumers, &mut rows);
        }
        rows
    }

    /// [`Workload::rows`], and the topics as the workload wants them.
    pub fn rows_with_wanted_topics(&self) -> Rows {
        let mut rows = self.rows();
        for topics in &self.topics {
            self.begin_topics(topics, &mut rows);
            if topics.ownership != Ownership::Existing {
                rows.add("partitions", topics.partitions);
                rows.add_some(
                    "replicas",
                    Some(topics.replication_factor).filter(|it| *it > 0),
                );
                rows.add("topic configuration", pairs(&topics.configs));
            }
        }
        rows
    }

    /// Adds the rows that only the workload knows of these topics.
    pub fn begin_topics(&self, topics: &Topics, rows: &mut Rows) {
        rows.begin(&format!("topic {}", topics.name), self.topics.len());
        // The name of a temporary topic differs in each run, and means nothing.
        let is_temporary = topics.ownership == Ownership::Temporary;
        rows.add(
            "topic",
            if is_temporary {
                "temporary"
            } else {
                &topics.name
            },
        );
        rows.add_some("topics", Some(topics.count).filter(|it| *it > 1));
        rows.add_some(
            "fill",
            topics.fill.as_ref().map(|it| format!("{} B", it.bytes)),
        );
    }

    fn describe_producers(&self, producers: &Producers, rows: &mut Rows) {
        rows.add("producers", self.lanes_of(producers));
        if self.topics.len() > 1 {
            rows.add("writes to", &self.topics[producers.topics].name);
        }
        for (phase, pace) in self.phases.iter().zip(&producers.paces) {
            match self.phases.len() {
                1 => rows.add("pace", pace),
                _ => rows.add(&format!("pace in {}", phase.name), pace),
            }
        }

        rows.add("record", producers.payload.sizes_in_words());
        rows.add("payload", &producers.payload);
        rows.add("headers", pairs(&producers.headers));
        let settings = &producers.config.producer;
        match &producers.keys {
            Some(keys) => rows.add(
                "keys",
                format!("{keys}, by {}", lower(settings.partitioner)),
            ),
            None => rows.add("spread", lower(producers.spread)),
        }

        rows.add("acks", lower(settings.acks));
        rows.add("compression", lower(settings.codec));
        rows.add("largest batch", format!("{} B", settings.batch_bytes_max));
        rows.add("linger", format!("{} us", settings.linger.as_micros()));
        rows.add("batches in flight", settings.in_flight_per_partition_max);
        rows.add("buffer", format!("{} B", settings.buffer_bytes_max));
        rows.add(
            "delivery timeout",
            format!("{} ms", settings.delivery_timeout_ms),
        );
        rows.add_some("commit interval", producers.commit_interval.map(lower));
    }

    fn describe_consumers(&self, consumers: &Consumers, rows: &mut Rows) {
        let topics = &self.topics[consumers.topics];
        let readings = consumers.readings * topics.count;
        rows.add("consumers", readings * consumers.members);
        if self.topics.len() > 1 {
            rows.add("reads", &topics.name);
        }
        let groups = consumers
            .group
            .map(|kind| format!("{readings} {}", lower(kind)));
        rows.add_some("groups", groups);
        rows.add(
            "from",
            if consumers.reads_history {
                "beginning"
            } else {
                "end"
            },
        );

        let name = |phase: &usize| self.phases[*phase].name.as_str();
        rows.add_some("start", consumers.start.as_ref().map(name));
        rows.add(
            "pauses",
            consumers
                .pauses
                .iter()
                .map(name)
                .collect::<Vec<_>>()
                .join(", "),
        );
        rows.add_some(
            "rate of each",
            consumers.rate_max.map(|it| format!("{it} records/s")),
        );

        let settings = &consumers.config.consumer;
        rows.add("isolation", lower(settings.isolation));
        rows.add(
            "fetch",
            format!(
                "{} to {} B, {} B of a partition, within {} ms",
                settings.min_bytes,
                settings.max_bytes,
                settings.partition_max_bytes,
                settings.max_wait_ms
            ),
        );
        rows.add_some("rack", settings.rack.as_ref());
    }
}
