//! One partition of `__transaction_state`: its records in memory, and the writes that follow them.
//!
//! Memory is ahead of the log. The ids that changed in a turn are written together at its end, and nothing
//! that depends on a change leaves before that write is committed. After a failed write the partition is
//! loaded again. The log stays short because all records are written again from time to time.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::coordinator::{Loss, Phase, Rewrite, Ticket, WriteId, Writes};
use highwater_base::record_batch::{BatchHeader, HEADER_BYTES};
use highwater_base::transaction::Outcome;
use highwater_base::{Now, Offset};
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};

use crate::Output;
use crate::ids::Ids;
use crate::record::{Record, State, decode_key, encode_key};
use crate::request::Response;

/// The log is rewritten when it has so many records for each live one, beyond a minimum.
const RECORDS_PER_ID: usize = 4;
/// Ids in one part of a rewrite, or in one step of expiry or eviction.
pub(crate) const IDS_PER_STEP: usize = 256;
/// A write is issued before the turn ends once its ids have so many partitions.
const WRITE_PARTITIONS_ENOUGH: usize = 2000;

/// One batch, and the responses that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Write {
    pub ids: BTreeSet<Arc<str>>,
    pub responses: Vec<(Ticket, Response)>,
    partitions: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Partition {
    pub index: u32,
    pub phase: Phase,
    pub leader_epoch: i32,
    /// The leader epoch of the last unclean election.
    pub unclean_epoch: Option<i32>,
    pub entries: Ids,
    /// Ids were evicted while no tombstones could be written.
    pub needs_rewrite: bool,
    pub loss: Loss,
    /// It has been active during all of the hold in force.
    pub holds_commits: bool,
    /// The next write, and those that are issued.
    next: Write,
    issued: Writes<Write>,
    /// Records in the log.
    records: usize,
    /// With the id that it has written last.
    rewrite: Option<(Rewrite, Option<Arc<str>>)>,
}

impl Partition {
    pub fn new(index: u32, phase: Phase) -> Partition {
        Partition {
            index,
            phase,
            ..Partition::default()
        }
    }

    pub fn load(&mut self, header: &BatchHeader, batch: &[u8]) {
        for record in RecordIterator::new(header, &batch[HEADER_BYTES..]) {
            let decoded = record.and_then(|it| {
                Ok((
                    decode_key(it.key.unwrap_or_default())?,
                    it.value.map(Record::decode).transpose()?,
                ))
            });
            match decoded {
                Ok((id, Some(record))) => {
                    let entry = self.entries.insert(Arc::from(id), record);
                    entry.offset = Offset(header.base_offset);
                    entry.loaded_epoch = header.partition_leader_epoch;
                }
                Ok((id, None)) => self.entries.remove(id),
                Err(_) => self
                    .loss
                    .add(Offset(header.base_offset), header.next_offset()),
            }
            self.records += 1;
        }
    }

    /// Has the id's record written, or a tombstone if it has none.
    pub fn write(&mut self, id: &Arc<str>) {
        let (write, is_new) = (self.issued.next_id(), self.next.ids.insert(Arc::clone(id)));
        self.next.partitions += usize::from(is_new);
        if let Some(entry) = self.entries.get_mut(id) {
            entry.write = Some(write);
            self.next.partitions += usize::from(is_new) * entry.record.partition_count();
        }
    }

    /// Whether a write that is not committed has the decision to commit a transaction.
    pub fn is_writing_commit(&self) -> bool {
        let writes = self.issued.pending.iter().map(|(_, write)| write);
        let ids = writes.chain([&self.next]).flat_map(|write| &write.ids);
        ids.filter_map(|id| self.entries.get(id)).any(|entry| {
            entry.record.state == State::Prepare(Outcome::Commit) && entry.markers_missing.is_none()
        })
    }

    pub fn is_write_full(&self) -> bool {
        self.next.partitions >= WRITE_PARTITIONS_ENOUGH
    }

    pub fn respond_after(&mut self, write: WriteId, ticket: Ticket, response: Response) {
        let issued = self.issued.pending.iter_mut().rfind(|it| it.0 == write);
        let write = issued.map_or(&mut self.next, |(_, write)| write);
        write.responses.push((ticket, response));
    }

    /// Issues the next write, unless it is empty.
    pub fn flush(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.next.ids.is_empty() {
            return;
        }
        let mut batch = RecordBatchBuilder::new();
        for id in &self.next.ids {
            let value = self.entries.get(id).map(|it| it.record.encode());
            batch.append(now.wall_ms, Some(&encode_key(id)), value.as_deref(), &[]);
        }
        self.records += self.next.ids.len();
        out.push(Output::Append {
            partition: self.index,
            write: self.issued.push(std::mem::take(&mut self.next)),
            batch: batch.finish(),
        });
    }

    /// The oldest write is committed.
    pub fn commit(&mut self, id: WriteId, offset: Offset) -> Write {
        let (oldest, write) = self.issued.pop_committed(id).expect("it was issued");
        assert_eq!(oldest, id, "writes commit in order");
        for key in &write.ids {
            if let Some(entry) = self.entries.get_mut(key).filter(|it| it.write == Some(id)) {
                (entry.write, entry.offset) = (None, offset);
            }
        }
        write
    }

    /// The requests that wait for writes.
    pub fn into_tickets(self) -> impl Iterator<Item = Ticket> {
        let issued = self.issued.pending.into_iter().map(|(_, write)| write);
        issued
            .chain([self.next])
            .flat_map(|it| it.responses)
            .map(|it| it.0)
    }

    /// Begins with a tombstone of the empty id, which no producer can have.
    pub fn begin_rewrite(&mut self) {
        self.records = 0;
        self.needs_rewrite = false;
        self.write(&Arc::from(""));
        let (rewrite, _) = self.rewrite.insert(Default::default());
        rewrite.in_flight = Some(self.issued.next_id());
    }

    /// After a commit: writes the next part of a rewrite, ends it, or begins one that is due.
    pub fn step_rewrite(
        &mut self,
        committed: (WriteId, Offset),
        records_min: usize,
        out: &mut Vec<Output>,
    ) {
        if self.rewrite.is_none()
            && self.records > records_min + RECORDS_PER_ID * self.entries.len()
        {
            self.begin_rewrite();
        }
        let due = self
            .rewrite
            .take_if(|(it, _)| it.commit(committed.0, committed.1));
        let Some((mut rewrite, mut last_id)) = due else {
            return;
        };
        let rest = self.entries.after(last_id.as_deref());
        let ids = Vec::from_iter(rest.take(IDS_PER_STEP).cloned());
        if ids.is_empty() {
            return out.push(rewrite.finish(self.index));
        }
        for id in ids {
            self.write(&id);
            last_id = Some(id);
            if self.is_write_full() {
                break;
            }
        }
        rewrite.in_flight = Some(self.issued.next_id());
        self.rewrite = Some((rewrite, last_id));
    }
}
