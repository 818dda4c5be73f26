//! Compares what consumers have read with what brokers have acknowledged.
//!
//! A stream is the records of one producer in one partition, which count up from 0. Each consumer keeps a
//! [`Witness`], and the [`Ledger`] merges those of a group, whichever thread or host they are on.

use std::collections::BTreeMap;

use highwater_bench_report::model::Checks;
use highwater_client::consumer::{Reset, ResetCause};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::sequences::Sequences;
use crate::stamp::Stamp;

/// A witness with so many gaps hands them to the ledger. The members of a queue fill each other's gaps.
const WITNESS_GAPS_MAX: usize = 16_384;
/// In the whole ledger. Each takes 16 bytes.
const LEDGER_GAPS_MAX: usize = 4_000_000;

/// A producer and a partition.
pub type StreamId = (u32, i32);

/// What one consumer has read.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Testimony {
    streams: Vec<(StreamId, Sequences)>,
    repeated: u64,
    reordered: u64,
    /// Records that it had read, and that the log has lost since.
    vanished: u64,
}

/// What a consumer remembers of a stream besides its sequences.
#[derive(Debug, Default)]
struct Progress {
    /// The offset of the record with the highest sequence.
    highest_offset: i64,
    /// When it last had a new record.
    last_ns: u64,
}

#[derive(Debug, Default)]
pub struct Witness {
    testimony: Testimony,
    /// In the order of the testimony's streams.
    progress: Vec<Progress>,
    places: FxHashMap<StreamId, usize>,
    /// The place of the last record's stream, which is usually that of the next.
    last: usize,
    gaps: usize,
}

impl Witness {
    /// Takes a record of the run. If it is new, returns when its stream had the one before, or 0.
    pub fn take(&mut self, stamp: Stamp, partition: i32, offset: i64, now_ns: u64) -> Option<u64> {
        let (id, streams) = ((stamp.producer, partition), &mut self.testimony.streams);
        if streams.get(self.last).is_none_or(|(last, _)| *last != id) {
            self.last = *self.places.entry(id).or_insert_with(|| {
                streams.push((id, Sequences::default()));
                self.progress.push(Progress::default());
                streams.len() - 1
            });
        }
        let (sequences, progress) = (&mut streams[self.last].1, &mut self.progress[self.last]);

        let end = sequences.end();
        if !sequences.insert(stamp.sequence) {
            self.testimony.repeated += 1;
            return None;
        }
        self.gaps += usize::from(stamp.sequence != end);
        if stamp.sequence >= end {
            progress.highest_offset = offset;
        } else if offset > progress.highest_offset {
            // The offsets decide, because a queue or a rebalance may deliver an ordered log out of order.
            self.testimony.reordered += 1;
        }
        Some(std::mem::replace(&mut progress.last_ns, now_ns))
    }

    /// Takes note of a jump of its consumer. The sequences show records that it has not read.
    pub fn take_reset(&mut self, reset: &Reset) {
        self.testimony.vanished += match reset.cause {
            ResetCause::Deleted => 0,
            ResetCause::Truncated => reset.from.abs_diff(reset.to),
            // Nobody knows how much of the log is gone.
            _ => 1,
        };
    }

    pub fn is_full(&self) -> bool {
        self.gaps > WITNESS_GAPS_MAX
    }

    /// Returns what it has seen, and begins anew.
    pub fn testify(&mut self) -> Testimony {
        std::mem::take(self).testimony
    }
}

/// What the consumers of one reading have read together.
#[derive(Debug, Default)]
struct Read {
    streams: BTreeMap<StreamId, Sequences>,
    repeated: u64,
    reordered: u64,
    vanished: u64,
    is_behind: bool,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// By topic.
    acknowledged: BTreeMap<usize, Vec<(StreamId, Sequences)>>,
    /// By reading.
    read: BTreeMap<usize, Read>,
    gaps: usize,
}

impl Ledger {
    pub fn add_acknowledged(&mut self, topic: usize, streams: Vec<(StreamId, Sequences)>) {
        self.acknowledged.entry(topic).or_default().extend(streams);
    }

    /// # Errors
    /// The ledger is full.
    pub fn add_read(&mut self, reading: usize, testimony: Testimony) -> Result<(), String> {
        let read = self.read.entry(reading).or_default();
        read.repeated += testimony.repeated;
        read.reordered += testimony.reordered;
        read.vanished += testimony.vanished;
        for (id, sequences) in testimony.streams {
            let known = read.streams.entry(id).or_default();
            self.gaps -= known.runs().saturating_sub(1);
            read.repeated += known.merge(&sequences);
            self.gaps += known.runs().saturating_sub(1);
        }

        if self.gaps > LEDGER_GAPS_MAX {
            return Err(format!(
                "the consumers miss records in over {LEDGER_GAPS_MAX} places, which are too many to count"
            ));
        }
        Ok(())
    }

    /// A consumer of this reading had not reached the end when the run ended.
    pub fn mark_behind(&mut self, reading: usize) {
        self.read.entry(reading).or_default().is_behind = true;
    }

    /// Adds to `checks` what a topic lacks at least, whose partitions have got so many offsets.
    pub fn count_stored(&self, topic: usize, offsets: &[u64], checks: &mut Checks) {
        let mut owed = BTreeMap::<i32, u64>::new();
        for ((_, partition), sequences) in self.acknowledged.get(&topic).into_iter().flatten() {
            *owed.entry(*partition).or_default() += sequences.count();
        }

        for (partition, owed) in owed {
            let stored = offsets.get(partition as usize).copied().unwrap_or(0);
            checks.owed += owed;
            checks.lost += owed.saturating_sub(stored);
        }
    }

    /// Adds the counts of one reading to `checks`. Only a queue may pass a record and get it later.
    pub fn count(&self, reading: usize, topic: usize, is_queue: bool, checks: &mut Checks) {
        let (nothing, no_sequences) = (Read::default(), Sequences::default());
        let read = self.read.get(&reading).unwrap_or(&nothing);
        checks.repeated += read.repeated;
        checks.reordered += read.reordered;
        checks.lost += read.vanished;

        for (id, acknowledged) in self.acknowledged.get(&topic).into_iter().flatten() {
            let seen = read.streams.get(id).unwrap_or(&no_sequences);
            let mut both = seen.clone();
            both.merge(acknowledged);
            let missing = both.count() - seen.count();
            let passed = both.count_below(seen.end()) - seen.count();

            let lost = match (read.is_behind, is_queue) {
                (false, _) => missing,
                (true, false) => passed,
                (true, true) => 0,
            };
            checks.owed += acknowledged.count();
            checks.lost += lost;
            checks.unread += missing - lost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each consumer reads the log's records at these offsets. The sequences 0 to 5 were acknowledged.
    fn checks(log: &[u64], consumers: &[&[usize]], is_behind: bool) -> [u64; 4] {
        let mut ledger = Ledger::default();
        let acknowledged = Sequences::from(vec![0..3, 3..6]);
        ledger.add_acknowledged(0, vec![((7, 0), acknowledged)]);
        for offsets in consumers {
            let mut witness = Witness::default();
            for &offset in *offsets {
                let stamp = Stamp {
                    producer: 7,
                    sequence: log[offset],
                    ..Stamp::default()
                };
                witness.take(stamp, 0, offset as i64, 1);
            }
            ledger.add_read(0, witness.testify()).expect("it has room");
        }
        if is_behind {
            ledger.mark_behind(0);
        }

        let mut checks = Checks::default();
        ledger.count(0, 0, false, &mut checks);
        assert_eq!(checks.owed, 6);
        [
            checks.lost,
            checks.unread,
            checks.repeated,
            checks.reordered,
        ]
    }

    const WHOLE: [u64; 6] = [0, 1, 2, 3, 4, 5];

    #[test]
    fn a_group_repeats_only_what_two_members_have_read() {
        assert_eq!(checks(&WHOLE, &[&[0, 1, 5], &[2, 3, 4]], false), [0; 4]);
        assert_eq!(
            checks(&WHOLE, &[&[0, 1, 2, 3], &[2, 3, 4, 5]], false),
            [0, 0, 2, 0]
        );
    }

    #[test]
    fn only_the_order_of_the_log_counts() {
        assert_eq!(checks(&WHOLE, &[&[3, 4, 5, 0, 1, 2]], false), [0; 4]);
        let swapped = [0, 3, 1, 2, 4, 5];
        assert_eq!(
            checks(&swapped, &[&[0, 1, 2, 3, 4, 5]], false),
            [0, 0, 0, 2]
        );
    }

    #[test]
    fn the_end_is_lost_only_if_the_consumers_have_reached_it() {
        assert_eq!(checks(&[0, 2, 3], &[&[0, 1, 2]], false), [3, 0, 0, 0]);
        assert_eq!(checks(&[0, 2, 3], &[&[0, 1, 2]], true), [1, 2, 0, 0]);
        assert_eq!(checks(&[], &[], false), [6, 0, 0, 0]);
    }

    #[test]
    fn a_stored_record_without_an_acknowledgement_hides_no_loss() {
        assert_eq!(
            checks(&[0, 1, 2, 3, 4, 6], &[&[0, 1, 2, 3, 4, 5]], false),
            [1, 0, 0, 0]
        );
    }
}
