//! When the records of one phase are due. It owns no clock.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use highwater_cli_base::timeline::{Schedule, Timeline, Timing};
use highwater_client::driver::on_tokio;

use crate::clock::ns_of;

/// Records per second.
pub const RATES: RangeInclusive<f64> = 0.001..=1e9;
pub const BURST_MAX: usize = 1_000_000;
pub const IN_FLIGHT_MAX: usize = 1_000_000;
/// Each takes eight bytes of memory.
const RECORDED_MAX: usize = 20_000_000;
/// Where a recording's records are kept while their times are read.
const SPOOL_DIRECTORY: &str = "/var/tmp";

/// The rate of all producers of an entry together.
#[derive(Clone, Debug)]
pub enum Pace {
    Idle,
    /// `burst` records are due at one moment.
    Steady {
        per_s: f64,
        burst: u64,
    },
    /// The rate changes evenly over the phase.
    Ramp {
        from: f64,
        to: f64,
    },
    /// The recording's gaps, again and again.
    Replay {
        recording: Arc<Recording>,
        speed: f64,
    },
    /// A closed loop: each producer keeps this many records unanswered.
    Closed {
        in_flight: usize,
    },
}

/// The moments of saved records.
#[derive(Debug)]
pub struct Recording {
    /// From the first record, in ascending order.
    moments_ns: Vec<u64>,
    /// From the first record until the first of the next round, which follows after a mean gap.
    period_ns: u64,
}

impl Recording {
    /// Reads the output of `consume --json` or `--raw`. A header may have finer times than the timestamps.
    pub fn read(path: &Path, time_header: Option<&str>) -> Result<Recording, String> {
        let mut input = std::fs::File::open(path).map_err(|it| format!("cannot read it: {it}"))?;
        let timing = Timing {
            time_header: time_header.map(String::from),
            max_gap: None,
        };
        let moments = async {
            let schedule = Schedule::new(timing, 1.0);
            let timeline = Timeline::of_file(&mut input, Path::new(SPOOL_DIRECTORY), schedule);
            let mut timeline = timeline.await.map_err(|it| it.to_string())?;

            let mut moments_ns = Vec::new();
            while let Some((_, timed)) = timeline.next().await.map_err(|it| it.to_string())? {
                if moments_ns.len() == RECORDED_MAX {
                    return Err(format!("save at most {RECORDED_MAX} records"));
                }
                moments_ns.push(timed.due_ns);
            }
            Recording::of(moments_ns)
        };
        on_tokio::block_on(moments).map_err(|it| it.to_string())?
    }

    fn of(moments_ns: Vec<u64>) -> Result<Recording, String> {
        let Some(&last_ns @ 1..) = moments_ns.last() else {
            return Err("save records with different timestamps".to_owned());
        };
        let gaps = (moments_ns.len() as u64 - 1).max(1);
        Ok(Recording {
            moments_ns,
            period_ns: last_ns.saturating_add(last_ns / gaps),
        })
    }

    fn per_s(&self) -> f64 {
        self.moments_ns.len() as f64 * 1e9 / self.period_ns as f64
    }
}

impl Pace {
    pub fn steady(per_s: f64, burst: u64) -> Pace {
        if per_s > 0.0 {
            Pace::Steady { per_s, burst }
        } else {
            Pace::Idle
        }
    }

    pub fn ramp(from: f64, to: f64) -> Pace {
        if from == to {
            Pace::steady(from, 1)
        } else {
            Pace::Ramp { from, to }
        }
    }

    pub fn is_closed(&self) -> bool {
        matches!(self, Pace::Closed { .. })
    }

    /// How many records may be due at one moment by design.
    pub fn burst(&self) -> u64 {
        match self {
            Pace::Steady { burst, .. } => *burst,
            _ => 1,
        }
    }

    /// The pace of a warm-up in front of a phase with this one.
    pub fn warming_up(&self) -> Pace {
        match self {
            Pace::Ramp { from, .. } => Pace::steady(*from, 1),
            _ => self.clone(),
        }
    }

    /// Multiplies the rate. A burst keeps its size, and a closed loop stays as it is.
    pub fn scale(&mut self, factor: f64) {
        match self {
            Pace::Idle | Pace::Closed { .. } => {}
            Pace::Steady { per_s, .. } => *per_s *= factor,
            Pace::Ramp { from, to } => (*from, *to) = (*from * factor, *to * factor),
            Pace::Replay { speed, .. } => *speed *= factor,
        }
    }

    /// When a record is due, from the start of a phase of this length. `None` if the phase has fewer.
    pub fn due_ns(&self, index: u64, length_ns: u64) -> Option<u64> {
        let due_ns = match self {
            Pace::Idle | Pace::Closed { .. } => return None,
            Pace::Steady { per_s, burst } => (index - index % burst) as f64 * 1e9 / per_s,
            Pace::Ramp { .. } if index == 0 => 0.0,
            Pace::Ramp { from, to } => {
                // Solves `index = from * t + slope * t * t / 2`. Beyond a falling ramp the root is NaN.
                let slope = (to - from) * 1e9 / length_ns as f64;
                let rate = (from * from + 2.0 * slope * index as f64).sqrt();
                2e9 * index as f64 / (from + rate)
            }
            Pace::Replay { recording, speed } => {
                let count = recording.moments_ns.len() as u64;
                let rounds_ns = (index / count) as f64 * recording.period_ns as f64;
                (rounds_ns + recording.moments_ns[(index % count) as usize] as f64) / speed
            }
        };
        (due_ns < length_ns as f64).then_some(due_ns as u64)
    }

    /// How many records are due before `elapsed_ns` of such a phase.
    pub fn due_before(&self, elapsed_ns: u64, length_ns: u64) -> u64 {
        let (mut low, mut high) = (0, 1 << 62);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.due_ns(middle, length_ns) {
                Some(due_ns) if due_ns < elapsed_ns => low = middle + 1,
                _ => high = middle,
            }
        }
        low
    }

    /// The mean rate in the first `elapsed_s` of a phase. `None` for a closed loop.
    pub fn mean_per_s(&self, elapsed_s: f64, length_s: f64) -> Option<f64> {
        Some(match self {
            Pace::Closed { .. } => return None,
            Pace::Idle => 0.0,
            Pace::Steady { per_s, .. } => *per_s,
            Pace::Ramp { from, to } => from + (to - from) * elapsed_s / length_s / 2.0,
            Pace::Replay { .. } => {
                self.due_before(ns_of(elapsed_s), ns_of(length_s)) as f64 / elapsed_s
            }
        })
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pace::Idle => write!(out, "no records"),
            Pace::Steady { per_s, burst: 1 } => write!(out, "open loop, {per_s} records/s"),
            Pace::Steady { per_s, burst } => {
                write!(out, "open loop, {per_s} records/s, {burst} at a time")
            }
            Pace::Ramp { from, to } => write!(out, "open loop, from {from} to {to} records/s"),
            Pace::Replay { recording, speed } => write!(
                out,
                "open loop, the gaps of {} records at {:.1} records/s",
                recording.moments_ns.len(),
                recording.per_s() * speed
            ),
            Pace::Closed { in_flight } => {
                write!(out, "closed loop, {in_flight} in flight a producer")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn moments_ms(pace: &Pace, length_ns: u64) -> Vec<u64> {
        let moments = (0..).map_while(|index| pace.due_ns(index, length_ns));
        moments.map(|it| it / 1_000_000).collect()
    }

    #[test]
    fn a_burst_is_due_at_one_moment_and_the_rate_stays() {
        assert_eq!(
            moments_ms(&Pace::steady(6.0, 3), SECOND_NS),
            [0, 0, 0, 500, 500, 500]
        );
    }

    #[test]
    fn a_ramp_has_a_quarter_of_its_records_in_its_slow_half() {
        let length_ns = 10 * SECOND_NS;
        for (pace, in_first_half) in [(Pace::ramp(0.0, 80.0), 100), (Pace::ramp(80.0, 0.0), 300)] {
            assert_eq!(pace.due_before(length_ns, length_ns), 400, "{pace}");
            assert_eq!(pace.due_before(length_ns / 2, length_ns), in_first_half);
            assert_eq!(pace.mean_per_s(5.0, 10.0), Some(in_first_half as f64 / 5.0));
            assert!(moments_ms(&pace, length_ns).is_sorted());
        }
    }

    #[test]
    fn a_recording_repeats_at_its_speed() {
        let recording = Recording::of(vec![0, 100_000_000, 800_000_000]).expect("it has gaps");
        let pace = Pace::Replay {
            recording: Arc::new(recording),
            speed: 2.0,
        };
        assert_eq!(moments_ms(&pace, SECOND_NS), [0, 50, 400, 600, 650]);
        assert!(Recording::of(vec![0, 0]).is_err());
    }
}
