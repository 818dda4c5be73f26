//! The commands of `highwater bench`, and the flags that several of them share.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use highwater_cli::arguments::{AcksArgument, Compression, Connect, key_value};
use highwater_client::producer::ProducerSettings;
use highwater_client::{Config, Role};

use crate::crew::Cpus;
use crate::pace::RATES;
use crate::workload::SECONDS_MAX;

/// Closes the help of `highwater bench`.
pub const HELP: &str = "How latency is measured:
  Records are due at fixed moments, whatever the broker does, and the latency of each counts from the
  moment it was due until the broker acknowledged it (end to end: until a consumer has it). A broker
  that stops for a moment delays all that became due meanwhile, and every one of them counts. The
  times of the warm-up do not.

Examples:
  highwater bench run trading-day.toml                          a load with phases and expectations
  highwater bench produce                                       1,000 records of 1 KiB a second
  highwater bench produce --rate 50000 --seconds 60 --report-dir report
  highwater bench produce --ladder --p99-bound-ms 5             the highest rate with p99 under 5 ms
  highwater bench produce --closed-loop --in-flight 1000        as fast as answers come
  highwater bench end-to-end --rate 10000 --json > result.json
  highwater bench produce -b kafka:9092 --topic-config flush.messages=1
  highwater bench many-partitions --rate 20000
Run broker and load on different cores, better on different machines; `highwater doctor` checks what
makes latencies of this machine unsteady.";

/// What to measure.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Run a workload file: topics, producers, consumers, phases and expectations.
    Run(Box<crate::file_command::RunArguments>),
    #[command(flatten)]
    Preset(Box<crate::presets::PresetCommand>),
    /// Send a range of a topic, or a file that `consume` saved, with the original gaps between its records.
    Replay(Box<crate::replay::ReplayArguments>),
}

/// The flags of every command.
#[derive(Clone, Debug, Args)]
pub struct SharedArguments {
    #[command(flatten)]
    pub connect: Connect,
    /// Seconds that responses are waited for at the end, and then the consumers. Default: 10.
    #[arg(long, value_name = "S", value_parser = seconds)]
    pub drain_seconds: Option<f64>,
    /// Pin the threads to this CPU and those that follow it.
    #[arg(long, value_name = "CPU")]
    pub first_core: Option<usize>,
    /// Never let the threads sleep. It saves a wake-up for each response, and uses their CPUs in full.
    #[arg(long, requires = "first_core")]
    pub busy_poll: bool,

    /// Write report.html, report.json and .hgrm files into this directory.
    #[arg(long, value_name = "DIR")]
    pub report_dir: Option<PathBuf>,
    /// Show an earlier run beside this one: its report.json, or the directory with that file.
    #[arg(long, value_name = "PATH")]
    pub baseline: Option<PathBuf>,
    /// What the broker is called in the report, for example "Apache Kafka 4.2".
    #[arg(long, value_name = "NAME")]
    pub broker_name: Option<String>,
    /// Print the report as one JSON document instead of a table.
    #[arg(long)]
    pub json: bool,
    /// Show no progress.
    #[arg(short, long)]
    pub quiet: bool,
}

/// The flags of the presets and of a replay, which have one kind of topic and of producer.
#[derive(Clone, Debug, Args)]
pub struct TargetArguments {
    /// Topic to use; made where it does not exist, and kept. Without it one is made and removed again.
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Replicas of the topic where it is made; -1 is the broker's default.
    #[arg(long, value_name = "N", default_value_t = -1, allow_hyphen_values = true)]
    pub replication_factor: i16,
    /// Configuration of the topic where it is made. May be repeated.
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = key_value)]
    pub topic_configs: Vec<(String, String)>,
    /// When a record counts as written.
    #[arg(short, long, value_enum, default_value_t = AcksArgument::All)]
    pub acks: AcksArgument,
    /// How batches are compressed.
    #[arg(short = 'z', long, value_enum, default_value_t = Compression::None)]
    pub compression: Compression,
    /// Microseconds that a batch waits for more records.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub linger_us: u32,
}

/// The flags of every generated load.
#[derive(Clone, Debug, Args)]
pub struct RunningArguments {
    /// Look for the highest rate that holds. Each rate gets a whole run, and one that fails gets a second.
    #[arg(long)]
    pub ladder: bool,
    /// Fail unless every p99 is within this. A ladder that expects no other time has 5.
    #[arg(long, value_name = "MS", value_parser = positive)]
    pub p99_bound_ms: Option<f64>,
    /// The ladder's first rate. Default: 1000, or the mean rate of the file.
    #[arg(long, value_name = "PER_S", value_parser = rate)]
    pub rate_from: Option<f64>,
    /// The ladder's last rate.
    #[arg(long, value_name = "PER_S", default_value = "10000000", value_parser = rate)]
    pub rate_to: f64,
    /// Threads that make the load, one a core.
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: u16,
}

fn number(text: &str, low: f64, high: f64) -> Result<f64, String> {
    let number = text.parse().ok().filter(|it| (low..=high).contains(it));
    number.ok_or_else(|| format!("expected a number from {low} to {high}"))
}

pub fn rate(text: &str) -> Result<f64, String> {
    number(text, *RATES.start(), *RATES.end())
}

pub fn positive(text: &str) -> Result<f64, String> {
    number(text, 0.001, 1e9)
}

pub fn seconds(text: &str) -> Result<f64, String> {
    number(text, 0.0, SECONDS_MAX)
}

impl SharedArguments {
    /// The address and the credentials. A flag overrides the address of a file.
    pub fn admin(&self, address_of_file: Option<&str>) -> Result<Config, String> {
        let mut connect = self.connect.clone();
        if connect.bootstrap_server.is_none() && connect.profile.is_none() {
            connect.bootstrap_server = address_of_file.map(String::from);
        }

        let mut config = Config::new(Role::Admin);
        (config.bootstrap_servers, config.security) =
            connect.target().map_err(|it| it.to_string())?;
        config.client_id = "highwater-bench".to_owned();
        Ok(config)
    }

    pub fn cpus(&self) -> Cpus {
        Cpus {
            first_core: self.first_core,
            polls_busily: self.busy_poll,
        }
    }
}

impl TargetArguments {
    pub fn producer_settings(&self) -> ProducerSettings {
        let mut settings = ProducerSettings::default();
        settings.acks = self.acks.acks();
        settings.codec = self.compression.codec();
        settings.linger = std::time::Duration::from_micros(self.linger_us.into());
        settings
    }
}
