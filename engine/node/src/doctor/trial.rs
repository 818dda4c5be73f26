//! A temporary standalone node on the loopback interface, measured with `highwater bench`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::measure::{Fallible, Writes, check_signals};

const SERVE: &str =
    "serve --end-with-parent --listen 127.0.0.1:0 --set ops_listen= --set log_level=error";
/// The load runs on the same machine, and needs CPUs too.
const SHARDS_MAX: usize = 4;

/// Killed when dropped.
pub(super) struct TrialNode {
    process: Child,
    address: String,
    shards: usize,
}

/// This binary, without the settings and credentials that the environment has for a real cluster.
fn highwater(arguments: &str) -> io::Result<Command> {
    let is_kept = |name: &str| !name.starts_with("HIGHWATER_") || name == "HIGHWATER_IO_DRIVER";
    let kept = std::env::vars_os().filter(|(name, _)| is_kept(&name.to_string_lossy()));
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(arguments.split(' '))
        .env_clear()
        .envs(kept)
        .stdin(Stdio::null());
    Ok(command)
}

impl TrialNode {
    /// Takes half of the `cores` of a real node, up to [`SHARDS_MAX`].
    pub fn start(data_dir: &Path, cores: usize) -> Fallible<TrialNode> {
        let shards = (cores / 2).clamp(1, SHARDS_MAX);
        let log = data_dir.with_extension("log");
        let mut command = highwater(&format!("{SERVE} --cores {shards} --data-dir"))?;
        let process = command
            .arg(data_dir)
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()?;
        let mut node = TrialNode {
            process,
            address: String::new(),
            shards,
        };
        let mut line = String::new();
        BufReader::new(node.process.stdout.as_mut().expect("it is piped")).read_line(&mut line)?;
        let Some(address) = line.split(' ').find(|word| word.starts_with("127.0.0.1:")) else {
            return Err(format!(
                "the broker did not start: {}",
                fs::read_to_string(log)?.trim()
            )
            .into());
        };
        node.address = address.to_owned();
        Ok(node)
    }

    pub fn measure(&self, small_seconds: f64, bulk_seconds: f64) -> Fallible<Writes> {
        let small = self.produce(small_seconds, "--record-bytes 1024")?;
        let threads = self.shards;
        let streams = 4 * threads;
        let load = format!(
            "--record-bytes 65536 --in-flight 64 --threads {threads} --connections {streams} \
             --partitions {streams}"
        );
        let bulk = self.produce(bulk_seconds, &load)?;
        let figure = |value: &Value| {
            value
                .as_f64()
                .filter(|it| *it > 0.0)
                .ok_or("no record was acknowledged in time; raise --seconds")
        };
        Ok(Writes {
            p50_us: figure(&small["latency"]["p50_us"])?,
            p99_us: figure(&small["latency"]["p99_us"])?,
            bytes_per_second: figure(&bulk["bytes_per_s"])?,
        })
    }

    /// Returns the producers' series of the report.
    fn produce(&self, seconds: f64, load: &str) -> Fallible<Value> {
        let arguments = format!(
            "bench produce --json --quiet --closed-loop -b {} --seconds {seconds} --warm-up-seconds {} \
             {load}",
            self.address,
            seconds / 4.0
        );
        let output = highwater(&arguments)?.output()?;
        check_signals()?;
        if !output.status.success() {
            return Err(format!(
                "the load failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )
            .into());
        }
        let report: Value = serde_json::from_slice(&output.stdout)?;
        Ok(report["runs"][0]["series"][0].clone())
    }
}

impl Drop for TrialNode {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
