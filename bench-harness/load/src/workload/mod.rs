//! The one model of a load. Presets, workload files and OMB's files all become a [`Workload`].

pub mod describe;
mod field;
pub mod file;
pub mod fuzzing;
pub mod omb;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use highwater_client::producer::ProducerSettings;
use highwater_client::{Acks, Config};

use crate::keys::Keys;
use crate::pace::Pace;
use crate::payload::Payload;
use crate::verdict::Expectation;

/// Each load thread has histograms for every series in every phase.
pub const PHASES_MAX: usize = 48;
pub const SERIES_MAX: usize = 16;
pub const TOPICS_MAX: usize = 10_000;
pub const PARTITIONS_MAX: usize = 100_000;
/// Producers and consumers together. A stamp has room for this many producers.
pub const CLIENTS_MAX: usize = 100_000;
/// Of the warm-up, of all phases together, and of the wait at the end.
pub const SECONDS_MAX: f64 = 1e6;
/// The default wait for the last responses and records.
pub const DRAIN_S: f64 = 10.0;

/// The default names of the three kinds of series.
pub const PRODUCE: &str = "produce";
pub const END_TO_END: &str = "end to end";
pub const FETCH: &str = "fetch";

/// What a run does, and what it expects.
#[derive(Clone, Debug)]
pub struct Workload {
    pub title: String,
    /// The address and the credentials with which topics and groups are managed.
    pub admin: Config,
    pub warm_up_s: f64,
    /// There is at least one.
    pub phases: Vec<Phase>,
    /// How long responses are waited for at the end, and then how long the consumers are.
    pub drain_s: f64,
    pub topics: Vec<Topics>,
    pub producers: Vec<Producers>,
    pub consumers: Vec<Consumers>,
    pub expectations: Vec<Expectation>,
}

#[derive(Clone, Debug)]
pub struct Phase {
    pub name: String,
    pub seconds: f64,
}

/// One topic, or several that are alike.
#[derive(Clone, Debug)]
pub struct Topics {
    /// The name of a temporary topic ends with this one, which may be empty.
    pub name: String,
    pub count: usize,
    pub ownership: Ownership,
    /// These three count only where the run creates the topic.
    pub partitions: i32,
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
    pub fill: Option<Fill>,
}

/// Whether a run may create and delete a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// The run creates it under a new name, and deletes it.
    Temporary,
    /// The run creates it if it is missing, and keeps it.
    Named,
    /// The run fails if it is missing.
    Existing,
}

/// The records that a topic holds before the run.
#[derive(Clone, Debug)]
pub struct Fill {
    pub bytes: u64,
    /// Whether a topic that the run has not created gets records too.
    pub adds_to_existing: bool,
    pub payload: Payload,
    pub settings: ProducerSettings,
}

/// Producers that share a rate. They are one series of the report.
#[derive(Clone, Debug)]
pub struct Producers {
    pub name: String,
    /// An index of [`Workload::topics`].
    pub topics: usize,
    /// For each of those topics. Every producer has its own connections.
    pub count: usize,
    /// One for each phase.
    pub paces: Vec<Pace>,
    pub keys: Option<Keys>,
    pub spread: Spread,
    pub headers: Vec<(String, String)>,
    pub payload: Payload,
    /// Set if they write in transactions.
    pub commit_interval: Option<Duration>,
    pub config: Config,
}

/// Which partition a record without a key goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Spread {
    /// One partition for a while, as clients do with records that have no key.
    Sticky,
    /// The next partition with each record.
    RoundRobin,
}

/// Consumers that are one series of the report.
///
/// A reading is a lone consumer or a group. Each reading is owed every record of its topic once.
#[derive(Clone, Debug)]
pub struct Consumers {
    pub name: String,
    /// An index of [`Workload::topics`].
    pub topics: usize,
    /// For each of those topics.
    pub readings: usize,
    /// Of each reading. It is 1 without a group.
    pub members: usize,
    pub group: Option<GroupKind>,
    /// They read from the beginning of the log instead of following the run's records.
    pub reads_history: bool,
    /// The phase with which they start. `None` is before the warm-up.
    pub start: Option<usize>,
    /// The phases in which they take no record.
    pub pauses: Vec<usize>,
    /// The most records that each of them takes in a second.
    pub rate_max: Option<f64>,
    pub config: Config,
}

/// The protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum GroupKind {
    Classic,
    Consumer,
    Share,
}

/// A lone consumer or a group, on one topic.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    /// Among all readings of the workload.
    pub number: usize,
    /// An index of [`Workload::series_names`].
    pub series: usize,
    /// An index of [`Workload::topic_names`].
    pub topic: usize,
    pub consumers: &'a Consumers,
}

impl Topics {
    /// One temporary topic with the broker's defaults.
    pub fn temporary(name: &str, partitions: i32) -> Topics {
        Topics {
            name: name.to_owned(),
            count: 1,
            ownership: Ownership::Temporary,
            partitions,
            replication_factor: -1,
            configs: Vec::new(),
            fill: None,
        }
    }

    fn name_of(&self, index: usize, id: u64) -> String {
        if self.ownership != Ownership::Temporary {
            return self.name.clone();
        }

        let mut name = format!("highwater-bench-{id}");
        if !self.name.is_empty() {
            name += &format!("-{}", self.name);
        }
        if self.count > 1 {
            name += &format!("-{index}");
        }
        name
    }
}

impl Producers {
    /// Fails if the producers' own settings would reject their largest record.
    fn check_size(&self) -> Result<(), String> {
        let settings = &self.config.producer;
        let max = settings
            .record_bytes_max
            .unwrap_or(settings.batch_bytes_max);
        let largest = self.payload.largest_bytes();
        if largest >= max {
            return Err(format!(
                "a value has {largest} bytes, and the producer takes records under {max}; raise its \
                 max.request.size"
            ));
        }
        Ok(())
    }
}

impl Consumers {
    /// One consumer without a group that follows the first topics all the time.
    pub fn following(config: Config) -> Consumers {
        Consumers {
            name: END_TO_END.to_owned(),
            topics: 0,
            readings: 1,
            members: 1,
            group: None,
            reads_history: false,
            start: None,
            pauses: Vec::new(),
            rate_max: None,
            config,
        }
    }
}

impl Workload {
    /// Without the warm-up.
    pub fn seconds(&self) -> f64 {
        self.phases.iter().map(|it| it.seconds).sum()
    }

    /// The producers' and then the consumers'.
    pub fn series_names(&self) -> Vec<&str> {
        let producers = self.producers.iter().map(|it| it.name.as_str());
        let consumers = self.consumers.iter().map(|it| it.name.as_str());
        producers.chain(consumers).collect()
    }

    /// The consumers of a series, if they follow the run's records. Only those check what they read.
    pub fn follower(&self, series: usize) -> Option<&Consumers> {
        let consumers = self
            .consumers
            .get(series.checked_sub(self.producers.len())?)?;
        (!consumers.reads_history).then_some(consumers)
    }

    /// Whether a series counts lost, repeated or reordered records. Producers count only acknowledged ones
    /// that their topic lacks.
    pub fn has_check(&self, series: usize, key: &str) -> bool {
        let Some(own) = self.producers.get(series) else {
            return self.follower(series).is_some();
        };
        let mut writers = self.producers.iter().filter(|it| it.topics == own.topics);
        key == "lost" && writers.all(|it| it.config.producer.acks != Acks::None)
    }

    /// Every topic with its name. `id` makes the temporary names unique.
    pub fn topic_names(&self, id: u64) -> Vec<(String, &Topics)> {
        let mut names = Vec::new();
        for topics in &self.topics {
            names.extend((0..topics.count).map(|index| (topics.name_of(index, id), topics)));
        }
        names
    }

    /// Where an entry of `topics` has its topics in [`Workload::topic_names`].
    pub fn topics_of(&self, entry: usize) -> Range<usize> {
        let first = self.topics[..entry].iter().map(|it| it.count).sum();
        first..first + self.topics[entry].count
    }

    /// How many producers an entry of `producers` stands for.
    pub fn lanes_of(&self, producers: &Producers) -> usize {
        producers.count * self.topics[producers.topics].count
    }

    /// Of all entries together.
    pub fn lanes(&self) -> usize {
        self.producers.iter().map(|it| self.lanes_of(it)).sum()
    }

    pub fn readings(&self) -> Vec<Reading<'_>> {
        let mut readings = Vec::new();
        for (consumers, series) in self.consumers.iter().zip(self.producers.len()..) {
            for topic in self.topics_of(consumers.topics) {
                for _ in 0..consumers.readings {
                    readings.push(Reading {
                        number: readings.len(),
                        series,
                        topic,
                        consumers,
                    });
                }
            }
        }
        readings
    }

    /// The mean rate of these producers in the first `seconds` of the phases. `None` with a closed loop.
    pub fn rate_of(&self, producers: &Producers, seconds: f64) -> Option<f64> {
        let (mut left_s, mut rate) = (seconds, 0.0);
        for (phase, pace) in self.phases.iter().zip(&producers.paces) {
            let elapsed_s = phase.seconds.min(left_s);
            if elapsed_s > 0.0 {
                rate += pace.mean_per_s(elapsed_s, phase.seconds)? * (elapsed_s / seconds);
            }
            left_s -= elapsed_s;
        }
        Some(rate)
    }

    /// The same of all producers together. `None` also if there is none.
    pub fn rate(&self, seconds: f64) -> Option<f64> {
        let rates = self.producers.iter().map(|it| self.rate_of(it, seconds));
        rates.sum::<Option<f64>>().filter(|it| *it > 0.0)
    }

    /// The same load with all rates multiplied.
    pub fn scaled(&self, factor: f64) -> Workload {
        let mut scaled = self.clone();
        for pace in scaled.producers.iter_mut().flat_map(|it| &mut it.paces) {
            pace.scale(factor);
        }
        for consumers in &mut scaled.consumers {
            consumers.rate_max = consumers.rate_max.map(|rate| rate * factor);
        }
        scaled
    }

    /// Checks the limits that no single value shows.
    pub fn check_size(&self) -> Result<(), String> {
        let consumers = |it: &Consumers| it.readings * it.members * self.topics[it.topics].count;
        let clients = self.lanes() + self.consumers.iter().map(consumers).sum::<usize>();
        let topics = self.topics.iter().map(|it| it.count).sum();
        let partitions = |it: &Topics| it.count * it.partitions as usize;
        let partitions = self.topics.iter().map(partitions).sum();

        for (what, count, max) in [
            ("topics", topics, TOPICS_MAX),
            ("partitions", partitions, PARTITIONS_MAX),
            ("producers and consumers", clients, CLIENTS_MAX),
            ("series", self.series_names().len(), SERIES_MAX),
            ("phases", self.phases.len(), PHASES_MAX),
        ] {
            if count > max {
                return Err(format!("the load has {count} {what}; allowed are {max}"));
            }
        }
        if self.seconds() > SECONDS_MAX {
            return Err(format!(
                "the phases take {} s; allowed are {SECONDS_MAX}",
                self.seconds()
            ));
        }
        Ok(())
    }
}
