//! `highwater bench run FILE`: its flags, and the workload that they and the file make.

use std::path::{Path, PathBuf};

use clap::Args;
use highwater_cli_base::{CommandError, output, text_file};

use crate::arguments::{RunningArguments, SharedArguments, positive, seconds};
use crate::hosts::{HOSTS_MAX, follower};
use crate::session::Session;
use crate::verdict::Bound;
use crate::workload::omb::{self, Driver};
use crate::workload::{Workload, file};

#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  highwater bench run trading-day.toml --report-dir report
  highwater bench run trading-day.toml --seconds 30 --scale 0.1      shorter, with a tenth of the load
  highwater bench run trading-day.toml --ladder                      the most that meets its expectations
  highwater bench run workload.yaml --driver kafka-sync.yaml         files of the OpenMessaging Benchmark
  highwater bench run trading-day.toml --hosts 2 --listen load1:7700
  highwater bench run trading-day.toml --join load1:7700

docs/bench.md describes the file.")]
pub struct RunArguments {
    /// A workload in TOML, or one of the OpenMessaging Benchmark whose name ends in .yaml or .yml.
    file: PathBuf,
    /// The driver file for a workload of the OpenMessaging Benchmark.
    #[arg(long, value_name = "FILE")]
    driver: Option<PathBuf>,
    /// Only check the files and print the load. This connects to nothing.
    #[arg(long, conflicts_with = "json")]
    check: bool,

    /// Stretch or shrink all phases, so that they take this long together.
    #[arg(short, long, value_name = "S", value_parser = positive)]
    seconds: Option<f64>,
    /// Replace the file's warm-up.
    #[arg(long, value_name = "S", value_parser = seconds)]
    warm_up_seconds: Option<f64>,
    /// Multiply all rates by this.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = positive)]
    scale: f64,
    /// Replace the number of replicas of the topics that the run creates.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Leave out the expectations that compare with a baseline, for the run that makes one.
    #[arg(long, conflicts_with = "baseline")]
    no_baseline: bool,

    /// Divide the load among this many hosts. This one leads them, and writes the report.
    #[arg(long, value_name = "N", requires = "listen",
          value_parser = clap::value_parser!(u16).range(2..=i64::from(HOSTS_MAX)))]
    hosts: Option<u16>,
    /// Where the other hosts join. It has no login, so choose an address of a trusted network.
    #[arg(long, value_name = "HOST:PORT", requires = "hosts")]
    listen: Option<String>,
    /// Make a share of the load for the leader at this address.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = [
        "hosts", "listen", "ladder", "p99_bound_ms", "report_dir", "baseline", "json",
    ])]
    join: Option<String>,

    #[command(flatten)]
    running: RunningArguments,
    #[command(flatten)]
    shared: SharedArguments,
}

/// Reads a file, and puts its name before any fault in it.
fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, String> {
    let text = text_file::read(path, text_file::SETTINGS_BYTES_MAX)?;
    parse(&text).map_err(|why| format!("{}: {why}", path.display()))
}

impl RunArguments {
    pub fn run(&self) -> Result<(), CommandError> {
        let (mut workload, searches) = self.read_files().map_err(CommandError::Usage)?;
        self.adjust(&mut workload).map_err(CommandError::Usage)?;
        if let Some(leader) = self.join.as_ref().filter(|_| !self.check) {
            let followed =
                follower::follow(&workload, leader, self.running.threads, self.shared.cpus());
            return followed.map_err(CommandError::Failed);
        }

        let own_rate = workload.rate(workload.seconds()).unwrap_or_default();
        let from = self.running.rate_from.unwrap_or(own_rate);
        let mut session = Session {
            workload,
            flags: &self.shared,
            running: &self.running,
            ladder_from: (self.running.ladder || searches).then_some(from),
            listen: self.listen.as_deref().zip(self.hosts.map(usize::from)),
        };
        if !self.check {
            return session.run();
        }

        session.check().map_err(CommandError::Usage)?;
        let mut table = output::Table::new(&[
            ("SETTING", output::Lean::Left),
            ("VALUE", output::Lean::Left),
        ]);
        for row in session.workload.rows_with_wanted_topics().settings {
            table.row(vec![row.name, row.value]);
        }
        Ok(output::print(&table.render())?)
    }

    /// Also returns whether the file asks for a ladder.
    fn read_files(&self) -> Result<(Workload, bool), String> {
        let extension = self
            .file
            .extension()
            .unwrap_or_default()
            .to_ascii_lowercase();
        if extension != "yaml" && extension != "yml" {
            if self.driver.is_some() {
                return Err(
                    "--driver needs a workload of the OpenMessaging Benchmark, in YAML".to_owned(),
                );
            }
            let admin = self.shared.admin(None)?;
            let workload = read(&self.file, |text| {
                file::parse(text, self.file.parent(), &admin)
            })?;
            return Ok((workload, false));
        }

        let driver = self.driver.as_deref().map(|path| read(path, Driver::parse));
        let driver = driver.transpose()?.unwrap_or_default();
        let admin = self.shared.admin(driver.bootstrap_servers())?;
        let directory = Some(Path::new(""));
        let translated = read(&self.file, |text| {
            omb::parse(text, directory, &driver, &admin)
        })?;
        Ok((translated.workload, translated.searches))
    }

    /// Applies the flags that override the file.
    fn adjust(&self, workload: &mut Workload) -> Result<(), String> {
        *workload = workload.scaled(self.scale);
        workload.warm_up_s = self.warm_up_seconds.unwrap_or(workload.warm_up_s);
        workload.drain_s = self.shared.drain_seconds.unwrap_or(workload.drain_s);
        if let Some(seconds) = self.seconds {
            let factor = seconds / workload.seconds();
            workload
                .phases
                .iter_mut()
                .for_each(|it| it.seconds *= factor);
        }
        for topics in &mut workload.topics {
            topics.replication_factor =
                self.replication_factor.unwrap_or(topics.replication_factor);
        }

        for expectation in &mut workload.expectations {
            if let (crate::verdict::Unit::PerSecond, Bound::Absolute(rate)) =
                (expectation.figure.unit, &mut expectation.bound)
            {
                *rate *= self.scale;
            }
        }
        if self.no_baseline {
            workload
                .expectations
                .retain(|it| matches!(it.bound, Bound::Absolute(_)));
        }
        workload.check_size()
    }
}
