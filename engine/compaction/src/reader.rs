//! The batches of a range of a log, in order and verified, with one read ahead.

use std::collections::VecDeque;

use highwater_base::disk::{DiskError, DiskRequest};
use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, BufferSlice, Offset};
use highwater_store::{Hole, LogId, Lookup, Store};

/// Of the cleaner's reads in [`highwater_store::StoreEvent::LookupRead`]. It has one at a time.
pub const READ_TICKET: u64 = highwater_store::BACKGROUND_LOOKUP;
const CHUNKS_MAX: usize = 2;

/// What comes next.
#[derive(Debug)]
pub(crate) enum Next<'a> {
    Batch(BatchHeader, &'a [u8]),
    /// The log lacks the records from this offset on.
    Hole(Offset),
    /// A read is under way, or has to be tried again.
    Waiting,
    End,
}

/// The records that a reader may do without.
#[derive(Debug)]
pub(crate) struct Absent {
    pub log_start: Offset,
    /// Ascending.
    pub holes: Vec<Hole>,
}

impl Absent {
    fn next_present(&self, from: Offset) -> Offset {
        let skip = |at: Offset, hole: &Hole| {
            if (hole.from..hole.to).contains(&at.0) {
                Offset(hole.to)
            } else {
                at
            }
        };
        self.holes.iter().fold(from.max(self.log_start), skip)
    }
}

#[derive(Debug)]
pub(crate) struct Reader {
    /// The first offset that was not passed on.
    pub next: Offset,
    pub end: Offset,
    chunks: VecDeque<BufferSlice>,
    /// Of the next batch in the first chunk.
    position: usize,
    /// The end of the last chunk.
    fetched: Offset,
    /// Reads that failed in a row, and why the last one did.
    pub failures: Option<(u32, DiskError)>,
}

impl Reader {
    pub fn new(from: Offset, end: Offset) -> Reader {
        Reader {
            next: from,
            end,
            chunks: VecDeque::new(),
            position: 0,
            fetched: from,
            failures: None,
        }
    }

    /// Whether [`Reader::peek`] has something else to say than that it waits.
    pub fn has_input(&self) -> bool {
        !self.chunks.is_empty() || self.fetched >= self.end
    }

    /// Reads ahead. Returns whether it has begun a read of the disk.
    pub fn fetch(&mut self, store: &mut Store, log: LogId, disk: &mut Vec<DiskRequest>) -> bool {
        while self.chunks.len() < CHUNKS_MAX && self.fetched < self.end {
            match store.read_batches(log, self.fetched, READ_TICKET, disk) {
                Lookup::Ready(bytes) => self.take(Ok(bytes)),
                Lookup::Empty => self.fetched = self.end,
                Lookup::Pending => return true,
                Lookup::Busy => break,
            }
            if self.failures.is_some() {
                break;
            }
        }
        false
    }

    /// A read has ended.
    pub fn take(&mut self, result: Result<BufferSlice, DiskError>) {
        let end = |bytes: &BufferSlice| {
            batches_in(bytes.bytes())
                .last()
                .map(|(last, _)| last.next_offset())
        };
        let read = result.and_then(
            |bytes| match end(&bytes).filter(|end| *end > self.fetched) {
                Some(end) => Ok((end, bytes)),
                None => Err(DiskError::Io(5)),
            },
        );
        self.failures = match read {
            Ok((end, bytes)) => {
                self.fetched = end;
                self.chunks.push_back(bytes);
                None
            }
            Err(error) => Some((self.failures.map_or(1, |it| it.0 + 1), error)),
        };
    }

    /// The next batch, until [`Reader::advance`].
    pub fn peek(&mut self, absent: &Absent) -> Next<'_> {
        let needed = absent.next_present(self.next);
        let header = loop {
            let Some(chunk) = self.chunks.front().filter(|_| self.next < self.end) else {
                return match (needed >= self.end, self.fetched >= self.end) {
                    (true, _) => Next::End,
                    (false, true) => Next::Hole(needed),
                    (false, false) => Next::Waiting,
                };
            };
            let header = batches_in(&chunk.bytes()[self.position..])
                .next()
                .map(|(header, _)| header);
            match header {
                Some(header) if header.next_offset() > self.next => break header,
                Some(header) => self.position += header.total_bytes(),
                None => {
                    self.chunks.pop_front();
                    self.position = 0;
                }
            }
        };
        if needed.0 < header.base_offset.min(self.end.0) {
            Next::Hole(needed)
        } else if header.base_offset >= self.end.0 {
            Next::End
        } else {
            Next::Batch(
                header,
                &self.chunks[0].bytes()[self.position..][..header.total_bytes()],
            )
        }
    }

    /// The batch is done.
    pub fn advance(&mut self, header: &BatchHeader) {
        self.next = header.next_offset();
    }
}
