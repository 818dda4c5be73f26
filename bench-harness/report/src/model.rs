//! The model of a measurement, as it is handed over, written to JSON and read back.
//!
//! Owns the shapes and the conversion between a histogram and its summary. Histograms hold
//! nanoseconds, summaries microseconds. Field names are an interface: they are never renamed, new
//! ones may come. It judges nothing; that is `warnings`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{
    DeserializeError, Deserializer, Serializer, V2DeflateSerializer,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Everything one invocation measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// What was measured, in a few words.
    pub title: String,
    pub broker: Broker,
    pub client: ClientMachine,
    /// The settings of the load, in the order in which they are shown.
    pub settings: Vec<Setting>,
    /// One run, or one for each step of a ladder of rates.
    pub runs: Vec<Run>,
    /// The result of a ladder, where there was one and a rate held the bound.
    pub knee: Option<Knee>,
    /// What a reader has to know before the figures are believed.
    pub warnings: Vec<Warning>,
    /// An earlier report to show beside this one.
    #[serde(skip)]
    pub baseline: Option<Box<Report>>,
}

/// The cluster under load, as far as the client can know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// The addresses that were given, `host:port` separated by commas.
    pub bootstrap: String,
    /// Name and version of the broker's software, where the caller gave them.
    pub software: Option<String>,
    /// How many brokers the cluster has.
    pub brokers: usize,
}

/// The machine that made the load, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientMachine {
    /// Release of the kernel.
    pub kernel: String,
    /// CPUs that this machine has online.
    pub cpus: usize,
    /// The kernel's current clock source, such as `tsc`.
    pub clock_source: String,
    pub highwater_version: String,
    /// When the first run started, milliseconds since 1970, UTC.
    pub started_unix_ms: i64,
    /// Threads that made load, one a core.
    pub threads: usize,
}

/// One setting of the load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    pub name: String,
    /// The value with its unit.
    pub value: String,
}

/// One load at one rate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// What distinguishes it from the other runs; unique within a report.
    pub label: String,
    /// Records that were to be sent, per second. None: a closed loop, as fast as answers come.
    pub rate_target_per_s: Option<f64>,
    /// Seconds in front of the measured time that count nowhere.
    pub warm_up_s: f64,
    /// Seconds that count.
    pub measured_s: f64,
    pub series: Vec<Series>,
    /// The measured time in pieces, series by series, in order of time.
    pub intervals: Vec<Interval>,
    /// CPU time of the busiest thread over measured time: 1.0 is one core in full.
    pub client_cpu_share: f64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// Empty if the workload has only one.
    #[serde(default)]
    pub phases: Vec<Phase>,
    /// With several load hosts: the most by which their clocks differed. An end-to-end latency may be wrong
    /// by this much, in either direction.
    pub clock_error_us: Option<f64>,
    /// The workload's own expectations, and the defaults that were missed.
    #[serde(default)]
    pub verdicts: Vec<Verdict>,
}

/// One part of a run's measured time. A latency belongs to the phase in which its record was due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Phase {
    pub name: String,
    /// Seconds from the start of the measured time.
    pub start_s: f64,
    pub length_s: f64,
    /// The CPU time of all load threads together.
    pub client_cpu_s: f64,
    pub series: Vec<Series>,
}

/// One expectation, and what the run has shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub series: String,
    /// `None` for the whole run.
    pub phase: Option<String>,
    /// Its key in a workload file, such as "p99".
    pub figure: String,
    /// These two are in words.
    pub expected: String,
    pub found: String,
    /// Who expects it, such as "line 7". Empty for a default.
    pub origin: String,
    pub is_met: bool,
}

/// What has become of the run's records, also those of the warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// The acknowledged records, once for each group and each lone consumer.
    pub owed: u64,
    /// Those that the log lacks. It is a lower bound if consumers had read them before.
    pub lost: u64,
    /// Those that they had not reached when the run ended.
    pub unread: u64,
    /// Deliveries of a record after its first.
    pub repeated: u64,
    /// Records that follow a later one of their producer in their partition.
    pub reordered: u64,
}

/// The load that a replay has offered, and how well it has kept the pace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replay {
    /// From when a record was due until the producer took it.
    pub lateness: Latency,
    /// By how much the gap between two consecutive records differed from the wanted one, either way.
    pub gap_error: Latency,
    /// Records that were older than their predecessor, and were sent right after it.
    pub out_of_order: u64,
    /// The same for records without a valid time.
    pub untimed: u64,
    /// How often the next record had not been read when it was due.
    pub source_stalls: u64,
    /// Only the periods in which a record was due.
    pub offered: Vec<Offered>,
    /// The length of each period of `offered`.
    pub period_s: u64,
}

/// The windows in which a replay counts bursts.
pub const BURST_WINDOWS_MS: [u64; 4] = [1, 10, 100, 1000];

/// The records that were due in one period of a replay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Offered {
    pub start_s: u64,
    pub records: u64,
    /// The rate in the busiest window of each length of [`BURST_WINDOWS_MS`].
    pub peaks_per_s: [u64; BURST_WINDOWS_MS.len()],
}

/// One kind of operation of a run, over the whole measured time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Series {
    /// "produce", "end to end", "fetch", or a name from the workload file.
    pub name: String,
    /// Records that succeeded.
    pub records: u64,
    /// Bytes of keys and values of those records.
    pub bytes: u64,
    /// Records that failed, also in the warm-up, or stayed unread.
    pub errors: u64,
    /// A few of the failures in words, each kind once.
    pub error_examples: Vec<String>,
    /// Records that succeeded, per second of measured time.
    pub records_per_s: f64,
    /// Bytes of those records per second of measured time.
    pub bytes_per_s: f64,
    pub latency: Latency,
    /// Empty unless the broker reports its stages.
    #[serde(default)]
    pub stages: Vec<Stages>,
    /// The mean rate that producers in an open loop were to send.
    pub rate_target_per_s: Option<f64>,
    /// From when a record was due until its producer had it, unless the broker held that up.
    pub lateness: Option<Latency>,
    /// The longest time in which a record waited, and none of its producer and partition got through.
    pub longest_gap_us: Option<f64>,
    /// Of producers, only `owed` and `lost` count: they compare their topics' offsets with the
    /// acknowledgements.
    pub checks: Option<Checks>,
}

/// The mean microseconds that the slowest batches spent in each stage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stages {
    /// 100 covers all batches.
    pub slowest_percent: f64,
    pub queue_us: f64,
    pub disk_us: f64,
    pub replication_us: f64,
    /// In the client, the network and the broker's sockets, from when the first record of a batch was due.
    pub outside_us: f64,
}

/// A distribution of latencies, each counted from the moment its record was due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// How many values there are.
    pub samples: u64,
    /// Microseconds, as all that follow; 0 where there are no values.
    pub mean_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p99_9_us: f64,
    pub p99_99_us: f64,
    pub max_us: f64,
    /// The whole distribution in nanoseconds: HdrHistogram's V2 encoding, deflated, in base64, as
    /// its interval logs and the libraries of other languages have it.
    pub histogram: String,
}

/// One piece of a run's time, for one series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Interval {
    /// Name of the series it belongs to.
    pub series: String,
    /// Seconds from the start of the measured time.
    pub start_s: f64,
    /// Seconds that it covers.
    pub length_s: f64,
    /// Records that succeeded in it.
    pub records: u64,
    /// Bytes of those records.
    pub bytes: u64,
    /// Records that failed in it.
    pub errors: u64,
    /// Microseconds, as all that follow, of what ended in it; 0 where nothing did.
    pub p50_us: f64,
    pub p99_us: f64,
    pub p99_9_us: f64,
    pub max_us: f64,
    /// Records due but not yet sent at its end.
    pub overdue: u64,
}

/// Where a ladder of rates ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Knee {
    /// The bound that p99 had to hold, in microseconds. `None` if a workload file had the expectations.
    pub p99_bound_us: Option<f64>,
    /// The highest rate held under the bound, in records per second.
    pub rate_per_s: f64,
    /// p99 at that rate, in microseconds.
    pub p99_us: f64,
    /// How many rates were tried.
    pub tried: usize,
}

/// A reason to doubt figures, in words for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    pub kind: WarningKind,
    /// What was seen, what it means and what to do.
    pub text: String,
}

/// Kinds of reasons to doubt, for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarningKind {
    /// The client's own core was near its limit.
    ClientBottleneck,
    /// Time was read from something slow, or was set meanwhile.
    Clock,
    /// A percentile rests on too few values.
    TooFewSamples,
    /// Records were not sent as fast as they were due.
    RateNotReached,
    /// Requests failed.
    Errors,
    /// The client had to share its core with something else.
    SharedCore,
    /// The load has departed from its pace.
    Pace,
    /// The load generator is not an optimised build.
    NotOptimised,
}

/// Why a histogram's text could not be read.
#[derive(Debug, Error)]
pub enum DecodeError {
    #[error("the field `histogram` is not base64: {0}")]
    Text(#[from] base64::DecodeError),
    #[error("the field `histogram` is not a deflated HdrHistogram V2: {0}")]
    Bytes(#[from] DeserializeError),
}

impl Interval {
    /// Extends this interval by the next one. Each percentile becomes the higher of the two.
    pub fn absorb(&mut self, next: &Interval) {
        self.length_s += next.length_s;
        self.records += next.records;
        self.bytes += next.bytes;
        self.errors += next.errors;
        self.p50_us = self.p50_us.max(next.p50_us);
        self.p99_us = self.p99_us.max(next.p99_us);
        self.p99_9_us = self.p99_9_us.max(next.p99_9_us);
        self.max_us = self.max_us.max(next.max_us);
        self.overdue = next.overdue;
    }
}

impl Latency {
    /// The summary of a histogram of nanoseconds.
    #[must_use]
    pub fn of(histogram: &Histogram<u64>) -> Latency {
        let us = |quantile: f64| {
            if histogram.is_empty() {
                return 0.0;
            }
            microseconds(histogram.value_at_quantile(quantile))
        };
        Latency {
            samples: histogram.len(),
            mean_us: histogram.mean() / 1e3,
            p50_us: us(0.5),
            p90_us: us(0.9),
            p99_us: us(0.99),
            p99_9_us: us(0.999),
            p99_99_us: us(0.9999),
            max_us: us(1.0),
            histogram: encode(histogram),
        }
    }

    /// The whole distribution, in nanoseconds.
    ///
    /// # Errors
    /// When the text is none that [`Latency::of`] could have written.
    pub fn decode(&self) -> Result<Histogram<u64>, DecodeError> {
        let bytes = STANDARD.decode(&self.histogram)?;
        Ok(Deserializer::new().deserialize(&mut bytes.as_slice())?)
    }
}

/// Nanoseconds as microseconds.
#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits of nanoseconds are a hundred days"
)]
fn microseconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e3
}

fn encode(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    V2DeflateSerializer::new()
        .serialize(histogram, &mut bytes)
        .expect("a vector takes every byte, and a histogram that exists has room to be encoded");
    STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(values: impl IntoIterator<Item = u64>) -> Histogram<u64> {
        let mut histogram = Histogram::new(3).expect("three digits are allowed");
        for value in values {
            histogram.record(value).expect("the histogram grows");
        }
        histogram
    }

    #[test]
    fn a_histogram_survives_its_text() {
        let original = histogram((1..=10_000).map(|n| n * 1_000));
        let latency = Latency::of(&original);
        assert_eq!(latency.decode().expect("own text"), original);
        assert!(
            latency.histogram.starts_with("HISTF"),
            "the deflated cookie"
        );
    }

    #[test]
    fn percentiles_are_microseconds() {
        let latency = Latency::of(&histogram((1..=10_000).map(|n| n * 1_000)));
        assert_eq!(latency.samples, 10_000);
        let near = |got: f64, wanted: f64| (got - wanted).abs() <= wanted / 1_000.0;
        assert!(near(latency.mean_us, 5_000.5), "{latency:?}");
        assert!(near(latency.p50_us, 5_000.0), "{latency:?}");
        assert!(near(latency.p90_us, 9_000.0), "{latency:?}");
        assert!(near(latency.p99_us, 9_900.0), "{latency:?}");
        assert!(near(latency.p99_9_us, 9_990.0), "{latency:?}");
        assert!(near(latency.p99_99_us, 9_999.0), "{latency:?}");
        assert!(near(latency.max_us, 10_000.0), "{latency:?}");
    }

    #[test]
    fn nothing_measured_is_zero_and_no_error() {
        let latency = Latency::of(&histogram([]));
        assert_eq!(
            (latency.samples, latency.max_us, latency.mean_us),
            (0, 0.0, 0.0)
        );
        assert!(latency.decode().expect("own text").is_empty());
    }

    #[test]
    fn what_is_no_histogram_is_refused() {
        let mut latency = Latency::of(&histogram([1]));
        latency.histogram = "no base64!".to_string();
        assert!(matches!(latency.decode(), Err(DecodeError::Text(_))));
        latency.histogram = STANDARD.encode("no histogram, but long enough to look like one");
        assert!(matches!(latency.decode(), Err(DecodeError::Bytes(_))));
        latency.histogram.clear();
        assert!(matches!(latency.decode(), Err(DecodeError::Bytes(_))));
    }

    #[test]
    fn kinds_of_warnings_have_names_for_programs() {
        let names = |kind: WarningKind| serde_json::to_string(&kind).expect("a string");
        assert_eq!(
            names(WarningKind::ClientBottleneck),
            "\"client-bottleneck\""
        );
        assert_eq!(names(WarningKind::TooFewSamples), "\"too-few-samples\"");
    }
}
