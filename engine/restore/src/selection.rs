//! Decides which records of a partition are imported, by reading all of them before anything is changed.
//!
//! | a record | is copied up to a moment |
//! |---|---|
//! | of a transaction | if its marker is not later. All markers of a transaction have one timestamp. |
//! | with a timestamp after its own upload, so from a wrong clock | if a record after it is |
//! | any other | if its timestamp or its upload is not later |

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::BatchHeader;
use highwater_client::driver::Runtime;
use highwater_tiering::TierError;
use highwater_wire::record_stream::RawRecord;

use crate::error::RestoreError;
use crate::records::{Chunks, Entry, Lost};

/// Where a copy ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub until_ms: Timestamp,
    /// Every record of the partition was uploaded by this time.
    pub uploaded_ms: Timestamp,
    pub horizon: Option<Horizon>,
}

/// The last checkpoint. Other partitions may not have uploaded their part of a later transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Horizon {
    pub taken_ms: Timestamp,
    /// The partition's end at the checkpoint.
    pub end: i64,
}

/// A summary of some records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    first: i64,
    end: i64,
    pub oldest_ms: Timestamp,
    /// The timestamp of the record before `end`.
    pub last_ms: Timestamp,
}

impl Run {
    fn join(self, other: Run) -> Run {
        Run {
            first: self.first.min(other.first),
            oldest_ms: self.oldest_ms.min(other.oldest_ms),
            ..if self.end < other.end { other } else { self }
        }
    }
}

/// The records of one partition that are imported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// `None` selects every committed record.
    moment: Option<Moment>,
    pub start: i64,
    pub selected: Option<Run>,
    /// By producer: the offset from which its transactions are left out.
    excluded: BTreeMap<i64, i64>,
    /// By producer: the transaction whose marker has not been read yet.
    open: BTreeMap<i64, Run>,
    /// The first offset after the selected records that is later than the moment, and how many there are.
    late: Option<(i64, u64)>,
    unreadable: Vec<Lost>,
    /// How many of those are intact, but archived.
    archived: usize,
    gaps: Vec<Range<i64>>,
    /// Records between the selected ones that are left out for their timestamps.
    pub skipped: u64,
    pub transactions: u64,
    /// Transactions with a record up to the moment that were committed after it.
    pub committed_later: u64,
    /// Transactions up to the moment that are left out, because the bucket may have only a part of them.
    pub unconfirmed: u64,
}

impl Selection {
    /// Reads all chunks. A selection without any begins at `end`.
    pub async fn scan<R: Runtime>(
        mut chunks: Chunks<'_>,
        end: i64,
        moment: Option<Moment>,
    ) -> Result<Selection, RestoreError> {
        let mut selection = Selection {
            moment,
            start: end,
            ..Selection::default()
        };
        while let Some(piece) = chunks.next::<R>().await {
            // Only the chunks before the first one are skipped for their age.
            chunks.since = Timestamp::MIN;
            let offsets = piece.offsets.clone();
            selection.start = selection.start.min(offsets.start);

            let read = piece.visit(|header, entry| {
                match entry {
                    Entry::Record(record, _) => selection.add_record(header, &record),
                    Entry::Marker => selection.add_marker(header),
                }
                Ok(())
            });
            match read {
                Err(error) if error.is_loss() => {
                    let is_archived = matches!(error, RestoreError::Bucket(TierError::Archived(_)));
                    selection.archived += usize::from(is_archived);
                    selection.unreadable.push(Lost {
                        offsets,
                        why: error.to_string(),
                    });
                }
                other => other?,
            }
        }

        selection.gaps = chunks.gaps;
        selection.exclude_unmarked();
        Ok(selection)
    }

    fn add_record(&mut self, header: &BatchHeader, record: &RawRecord<'_>) {
        let run = Run {
            first: record.offset.0,
            end: record.offset.0 + 1,
            oldest_ms: record.timestamp,
            last_ms: record.timestamp,
        };
        let Some(moment) = self.moment else {
            return self.select(run);
        };

        if header.is_transactional() && !mutant("O43") {
            let open = self.open.entry(header.producer_id).or_insert(run);
            *open = open.join(run);
        } else if record.timestamp.min(moment.uploaded_ms) <= moment.until_ms {
            self.select(run);
        } else if record.timestamp <= moment.uploaded_ms {
            self.late.get_or_insert((run.first, 0)).1 += 1;
        }
    }

    fn add_marker(&mut self, header: &BatchHeader) {
        // The records of an aborted transaction were never added.
        let Some((run, moment)) = self.open.remove(&header.producer_id).zip(self.moment) else {
            return;
        };
        let precedes_marker = |horizon: Horizon| {
            horizon.taken_ms < header.max_timestamp && horizon.end <= header.base_offset
        };

        if header.max_timestamp > moment.until_ms {
            self.committed_later += u64::from(run.oldest_ms <= moment.until_ms);
            self.late.get_or_insert((header.base_offset, 0));
        } else if moment.horizon.is_some_and(precedes_marker) && !mutant("O49") {
            self.unconfirmed += 1;
        } else {
            // If the coordinator's clock went back, the transactions before this one count too.
            self.excluded.remove(&header.producer_id);
            self.transactions += 1;
            return self.select(run);
        }
        self.excluded.entry(header.producer_id).or_insert(run.first);
    }

    /// A transaction whose marker is not uploaded has no time. It ended after the last checkpoint.
    fn exclude_unmarked(&mut self) {
        let Some(Moment {
            until_ms, horizon, ..
        }) = self.moment
        else {
            return;
        };
        let may_count =
            horizon.is_none_or(|it| it.taken_ms < until_ms) || !self.unreadable.is_empty();
        for (producer_id, run) in std::mem::take(&mut self.open) {
            self.excluded.entry(producer_id).or_insert(run.first);
            self.unconfirmed += u64::from(may_count && run.oldest_ms <= until_ms);
        }
    }

    fn select(&mut self, run: Run) {
        self.selected = Some(self.selected.map_or(run, |it| it.join(run)));
        if let Some((_, count)) = self.late.take_if(|(first, _)| *first < run.end) {
            self.skipped += count;
        }
    }

    /// The offset after the last selected record.
    pub fn end(&self) -> i64 {
        self.selected.map_or(self.start, |it| it.end)
    }

    pub fn takes(&self, header: &BatchHeader, record: &RawRecord<'_>) -> bool {
        let is_in_time = |moment: Moment| {
            if header.is_transactional() {
                let excluded = self.excluded.get(&header.producer_id);
                excluded.is_none_or(|first| record.offset.0 < *first)
            } else {
                let has_wrong_clock = record.timestamp > moment.uploaded_ms && !mutant("O44");
                record.timestamp <= moment.until_ms || has_wrong_clock
            }
        };
        record.offset.0 < self.end() && self.moment.is_none_or(is_in_time)
    }

    /// Whether the first records are gone, and all others are later than the moment.
    pub fn begins_later(&self) -> bool {
        self.start > 0 && self.selected.is_none() && self.late.is_some()
    }

    /// Whether the last records that were read are later than the moment.
    pub fn passes_moment(&self) -> bool {
        self.late.is_some()
    }

    /// Whether all offsets can be read once the store has brought its archived objects back.
    pub fn lacks_only_archived(&self) -> bool {
        self.archived == self.unreadable.len() && self.gaps.is_empty()
    }

    /// Offsets after a record that is later than the moment are not asked for.
    fn needs(&self, offsets: &Range<i64>) -> bool {
        self.start < offsets.end && self.late.is_none_or(|(first, _)| offsets.start < first)
    }

    pub fn unreadable(&self) -> impl Iterator<Item = &Lost> {
        self.unreadable.iter().filter(|it| self.needs(&it.offsets))
    }

    pub fn gaps(&self) -> impl Iterator<Item = &Range<i64>> {
        self.gaps.iter().filter(|it| self.needs(it))
    }

    /// Ignores a loss that the scan has found too, and that the operator has therefore accepted.
    pub fn excuse(
        &self,
        offsets: &Range<i64>,
        read: Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let is_known = |lost: &Lost| lost.offsets.contains(&offsets.start);
        match read {
            Err(error) if error.is_loss() && self.unreadable.iter().any(is_known) => Ok(()),
            other => other,
        }
    }
}
