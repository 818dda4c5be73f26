//! The loads that need no file. They take the same flags, and differ in the values of absent ones.

use clap::{Args, Subcommand};
use highwater_cli_base::CommandError;
use highwater_client::Config;

use crate::arguments::{
    RunningArguments, SharedArguments, TargetArguments, positive, rate, seconds,
};
use crate::pace::Pace;
use crate::payload::{Content, Payload};
use crate::session::Session;
use crate::stamp::STAMP_BYTES;
use crate::workload::{
    CLIENTS_MAX, Consumers, DRAIN_S, END_TO_END, FETCH, Fill, GroupKind, Ownership, PRODUCE, Phase,
    Producers, Spread, Topics, Workload,
};

const RATE_PER_S: f64 = 1000.0;
/// The default of `--fill-mb` for a topic that the run has made.
const FILL_MB: u64 = 1024;

/// The loads that need no file.
#[derive(Debug, Subcommand)]
pub enum PresetCommand {
    /// Produce: from the moment a record is due until it is acknowledged.
    #[command(after_help = "Example:\n  highwater bench produce --rate 20000 --seconds 30")]
    Produce(LoadArguments),
    /// Consume from the beginning, again and again: throughput, and the wait for each answer. A new
    /// topic is filled first.
    #[command(after_help = "Example:\n  highwater bench consume --cold-consumers 4 --fill-mb 4096")]
    Consume(LoadArguments),
    /// End to end: from the moment a record is due until a consumer has it.
    #[command(after_help = "Example:\n  highwater bench end-to-end --rate 5000")]
    EndToEnd(LoadArguments),
    /// Many producers (16), one consumer, 8 partitions.
    #[command(after_help = "Example:\n  highwater bench fan-in --connections 64 --rate 20000")]
    FanIn(LoadArguments),
    /// One producer, many consumers (16) that each read everything.
    #[command(after_help = "Example:\n  highwater bench fan-out --consumers 50 --rate 2000")]
    FanOut(LoadArguments),
    /// 1,000 partitions that 100 producers write to in turn.
    #[command(
        after_help = "Example:\n  highwater bench many-partitions --closed-loop --record-bytes 100"
    )]
    ManyPartitions(LoadArguments),
    /// 1,000 connections that each send little.
    #[command(
        after_help = "Example:\n  highwater bench many-connections --connections 5000 --rate 5000"
    )]
    ManyConnections(LoadArguments),
    /// A producer and its consumer beside consumers (4) that read the log from its beginning.
    #[command(after_help = "Example:\n  highwater bench mixed --cold-consumers 20 --fill-mb 8192")]
    Mixed(LoadArguments),
    /// Records that become due 100 at a time.
    #[command(after_help = "Example:\n  highwater bench burst --burst 1000 --rate 10000")]
    Burst(LoadArguments),
}

/// The flags of every preset.
#[derive(Clone, Debug, Args)]
pub struct LoadArguments {
    #[command(flatten)]
    shared: SharedArguments,
    #[command(flatten)]
    target: TargetArguments,
    /// Partitions of the topic where it is made.
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(i32).range(1..=100_000))]
    partitions: Option<i32>,

    /// Bytes of a record's value.
    #[arg(long, value_name = "N", default_value_t = 1024,
          value_parser = clap::value_parser!(u32).range(STAMP_BYTES as i64..=64 << 20))]
    record_bytes: u32,
    /// What values hold: random, zero, compressible:RATIO or file:PATH.
    #[arg(long, default_value = "random")]
    payload: Content,
    /// Largest batch, in bytes before compression.
    #[arg(long, value_name = "N", default_value_t = 1_000_000,
          value_parser = clap::value_parser!(u32).range(1024..=64 << 20))]
    batch_bytes_max: u32,
    /// Which partition a record goes to.
    #[arg(long, value_enum)]
    spread: Option<Spread>,

    /// Open loop: records due a second, over all producers.
    #[arg(short, long, value_name = "PER_S", value_parser = rate, conflicts_with = "ladder")]
    rate: Option<f64>,
    /// Records that become due at the same moment, at the same rate on average.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    burst: Option<u64>,
    /// Each producer sends its next record when one is answered. For comparison: it leaves out what a
    /// user would have waited for.
    #[arg(long, conflicts_with_all = ["rate", "burst", "ladder"])]
    closed_loop: bool,
    /// Records that each producer keeps unanswered in a closed loop.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "closed_loop",
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    in_flight: u32,
    #[command(flatten)]
    running: RunningArguments,

    /// Producers, each with a connection of its own.
    #[arg(long, value_name = "N")]
    connections: Option<usize>,
    /// Consumers that read everything from the end on.
    #[arg(long, value_name = "N")]
    consumers: Option<usize>,
    /// Consumers that read from the beginning, again and again.
    #[arg(long, value_name = "N")]
    cold_consumers: Option<usize>,
    /// The consumers divide the records as one temporary group of this kind. From the beginning they read
    /// the topic once, and count a record when it is committed or acknowledged.
    #[arg(long, value_enum, value_name = "KIND")]
    group: Option<GroupKind>,
    /// Add records until the topic has this many MiB, before it is read from the beginning. By default a
    /// new topic gets 1024, and an existing one is read as it is.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=1 << 30))]
    fill_mb: Option<u64>,

    /// Seconds that are measured (of each rate).
    #[arg(short, long, value_name = "S", default_value_t = 10.0, value_parser = positive)]
    seconds: f64,
    /// Seconds before them whose times count nowhere.
    #[arg(long, value_name = "S", default_value_t = 2.0, value_parser = seconds)]
    warm_up_seconds: f64,
}

/// A workload's values for flags that are not given.
struct Preset {
    title: &'static str,
    connections: usize,
    consumers: usize,
    cold_consumers: usize,
    partitions: i32,
    burst: u64,
    spread: Spread,
}

const PLAIN: Preset = Preset {
    title: "produce",
    connections: 1,
    consumers: 0,
    cold_consumers: 0,
    partitions: 1,
    burst: 1,
    spread: Spread::Sticky,
};

impl PresetCommand {
    fn preset(&self) -> Preset {
        match self {
            PresetCommand::Produce(_) => PLAIN,
            PresetCommand::Consume(_) => Preset {
                title: "consume",
                connections: 0,
                cold_consumers: 1,
                ..PLAIN
            },
            PresetCommand::EndToEnd(_) => Preset {
                title: "end to end",
                consumers: 1,
                ..PLAIN
            },
            PresetCommand::FanIn(_) => Preset {
                title: "fan-in",
                connections: 16,
                consumers: 1,
                partitions: 8,
                ..PLAIN
            },
            PresetCommand::FanOut(_) => Preset {
                title: "fan-out",
                consumers: 16,
                ..PLAIN
            },
            PresetCommand::ManyPartitions(_) => Preset {
                title: "many partitions",
                connections: 100,
                partitions: 1000,
                spread: Spread::RoundRobin,
                ..PLAIN
            },
            PresetCommand::ManyConnections(_) => Preset {
                title: "many connections",
                connections: 1000,
                ..PLAIN
            },
            PresetCommand::Mixed(_) => Preset {
                title: "mixed hot and cold readers",
                consumers: 1,
                cold_consumers: 4,
                ..PLAIN
            },
            PresetCommand::Burst(_) => Preset {
                title: "burst",
                burst: 100,
                ..PLAIN
            },
        }
    }

    fn arguments(&self) -> &LoadArguments {
        match self {
            PresetCommand::Produce(arguments)
            | PresetCommand::Consume(arguments)
            | PresetCommand::EndToEnd(arguments)
            | PresetCommand::FanIn(arguments)
            | PresetCommand::FanOut(arguments)
            | PresetCommand::ManyPartitions(arguments)
            | PresetCommand::ManyConnections(arguments)
            | PresetCommand::Mixed(arguments)
            | PresetCommand::Burst(arguments) => arguments,
        }
    }

    pub fn run(&self) -> Result<(), CommandError> {
        let flags = self.arguments();
        let from = flags.running.rate_from.unwrap_or(RATE_PER_S);
        let session = Session {
            workload: self.workload().map_err(CommandError::Usage)?,
            flags: &flags.shared,
            running: &flags.running,
            ladder_from: flags.running.ladder.then_some(from),
            listen: None,
        };
        session.run()
    }

    fn workload(&self) -> Result<Workload, String> {
        let (preset, flags) = (self.preset(), self.arguments());
        let admin = flags.shared.admin(None)?;
        let producers = flags.producers(&preset, &admin)?;
        let followers = flags.consumers.unwrap_or(preset.consumers);
        let readers = flags.cold_consumers.unwrap_or(preset.cold_consumers);
        match [producers.count, followers, readers].into_iter().max() {
            Some(1..=CLIENTS_MAX) => {}
            _ => {
                return Err(format!(
                    "a load needs 1 to {CLIENTS_MAX} producers and consumers"
                ));
            }
        }

        let mut topics = flags.topics(&preset);
        topics.fill = (readers > 0).then(|| Fill {
            bytes: flags.fill_mb.unwrap_or(FILL_MB) << 20,
            // An existing topic may have other readers, so it is filled only on request.
            adds_to_existing: flags.fill_mb.is_some(),
            payload: producers.payload.clone(),
            settings: producers.config.producer.clone(),
        });
        let consumers = [(END_TO_END, followers), (FETCH, readers)].into_iter();
        let consumers = consumers
            .filter(|(_, count)| *count > 0)
            .map(|(name, count)| Consumers {
                name: name.to_owned(),
                readings: flags.group.map_or(count, |_| 1),
                members: flags.group.map_or(1, |_| count),
                group: flags.group,
                reads_history: name == FETCH,
                ..Consumers::following(admin.clone())
            });

        let workload = Workload {
            title: preset.title.to_owned(),
            warm_up_s: flags.warm_up_seconds,
            phases: vec![Phase {
                name: "all".to_owned(),
                seconds: flags.seconds,
            }],
            drain_s: flags.shared.drain_seconds.unwrap_or(DRAIN_S),
            topics: vec![topics],
            producers: Vec::from_iter(Some(producers).filter(|it| it.count > 0)),
            consumers: consumers.collect(),
            expectations: Vec::new(),
            admin,
        };
        workload.check_size().map(|()| workload)
    }
}

impl LoadArguments {
    fn topics(&self, preset: &Preset) -> Topics {
        let mut topics = Topics::temporary("", self.partitions.unwrap_or(preset.partitions));
        topics.replication_factor = self.target.replication_factor;
        topics.configs.clone_from(&self.target.topic_configs);
        if let Some(name) = &self.target.topic {
            (topics.name, topics.ownership) = (name.clone(), Ownership::Named);
        }
        topics
    }

    fn producers(&self, preset: &Preset, admin: &Config) -> Result<Producers, String> {
        let mut config = admin.clone();
        config.producer = self.target.producer_settings();
        config.producer.batch_bytes_max = self.batch_bytes_max as usize;
        let pace = if self.closed_loop {
            let in_flight = self.in_flight as usize;
            Pace::Closed { in_flight }
        } else {
            Pace::steady(
                self.rate.unwrap_or(RATE_PER_S),
                self.burst.unwrap_or(preset.burst),
            )
        };

        Ok(Producers {
            name: PRODUCE.to_owned(),
            topics: 0,
            count: self.connections.unwrap_or(preset.connections),
            paces: vec![pace],
            keys: None,
            spread: self.spread.unwrap_or(preset.spread),
            headers: Vec::new(),
            payload: Payload::of(&self.payload)?.with_sizes(vec![(self.record_bytes as usize, 1)]),
            commit_interval: None,
            config,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::arguments::{BenchCommand, HELP};

    #[derive(Debug, Parser)]
    #[command(name = "bench")]
    struct Program {
        #[command(subcommand)]
        command: BenchCommand,
    }

    fn workload_of(line: &str) -> Result<Option<Workload>, String> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        let program = Program::try_parse_from(words).map_err(|error| error.to_string())?;
        match program.command {
            BenchCommand::Preset(preset) => preset.workload().map(Some),
            BenchCommand::Run(_) | BenchCommand::Replay(_) => Ok(None),
        }
    }

    #[test]
    fn the_parser_is_consistent_and_every_example_parses() {
        Program::command().debug_assert();
        let mut texts = vec![HELP.to_string()];
        for command in Program::command().get_subcommands() {
            let help = command.get_after_help().expect("it has an example");
            texts.push(help.to_string());
        }
        let mut parsed = 0;
        for line in texts.iter().flat_map(|text| text.lines()) {
            let Some(line) = line.trim().strip_prefix("highwater bench ") else {
                continue;
            };
            let line = line.split("  ").next().unwrap_or_default();
            let line = line.split(" >").next().unwrap_or_default();
            workload_of(line).expect(line);
            parsed += 1;
        }
        assert!(parsed >= 15, "{parsed}");
    }

    #[test]
    fn presets_differ_in_what_flags_leave_open() {
        let of = |line| workload_of(line).expect("valid").expect("a preset");
        let many = of("many-partitions");
        assert_eq!((many.topics[0].partitions, many.lanes()), (1000, 100));
        assert_eq!(many.producers[0].spread, Spread::RoundRobin);

        let mixed = of("mixed --cold-consumers 9");
        assert_eq!(mixed.series_names(), [PRODUCE, END_TO_END, FETCH]);
        assert_eq!((mixed.lanes(), mixed.readings().len()), (1, 1 + 9));

        let pace = &of("burst --rate 50").producers[0].paces[0];
        assert_eq!(pace.to_string(), "open loop, 50 records/s, 100 at a time");
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "produce --connections 0",
            "produce --connections 100001",
            "produce --rate 0",
            "produce --rate 5 --ladder",
            "produce --closed-loop --rate 5",
            "produce --record-bytes 15",
            "produce --seconds 0",
            "produce --p99-bound-ms NaN",
        ] {
            assert!(workload_of(line).is_err(), "{line}");
        }
    }
}
