//! Appends to a log that rested: its window was taken away, and the disk is written in whole blocks, so
//! that the block its last batch ends in has to be read back.
//!
//! Appends do not wait for that. They go into a buffer of their own and move behind the block when it is
//! there. When the window is full before, the windows of the tail follow it. Nothing of the log is
//! written until it is among them.

use highwater_base::mutants::mutant;
use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, Offset};

use crate::log::{LogEnd, LogId, Quorum};
use crate::segment::block_floor;
use crate::store::{AppendError, Store, StoreEvent};
use crate::tokens::TokenKind;

/// Smallest window for a log that must read its last block back: appends that come before the
/// block is there have to fit.
const RELOAD_WINDOW_BYTES: usize = 64 * 1024;
/// Errno of fewer bytes than the file must have.
const EIO: i32 = 5;

/// An append window whose first, partly filled block is being read back from disk.
#[derive(Debug)]
pub(crate) struct Loading {
    /// Receives the block, and becomes the append window.
    window: Rc<AlignedBuffer>,
    /// Batches appended meanwhile, in order.
    pub interim: Rc<AlignedBuffer>,
    /// Bytes of the block that belong to the log.
    partial_bytes: usize,
    file_start: u64,
    first_offset: Offset,
    /// Where the last batch in `interim` ends.
    pub end: LogEnd,
    /// Whether the `Read` was issued.
    issued: bool,
}

impl Loading {
    /// Bytes that can still be appended.
    pub fn room(&self) -> usize {
        self.window.capacity() - self.partial_bytes - self.interim.filled()
    }

    /// The buffers, when nobody needs them any more.
    pub fn into_buffers(self) -> [Rc<AlignedBuffer>; 2] {
        [self.window, self.interim]
    }
}

impl Store {
    /// The log rested and lost its window: a fresh one, whose first block is read back from disk
    /// when the log ends inside a block.
    pub(crate) fn reopen_window(&mut self, log: LogId, bytes: usize) -> Result<(), AppendError> {
        let end = self.logs[log].memory_end();
        let file_start = block_floor(end.position);
        let partial_bytes = (end.position - file_start) as usize;
        let needed = partial_bytes + bytes;
        let first = (end.position, end.offset);
        if partial_bytes == 0 {
            let grown = self.logs[log].next_window_bytes();
            let window = self.take_window(grown, needed)?;
            let tail = &mut self.logs[log].tail;
            tail.push(window, end.segment_base, file_start, first);
        } else {
            let grown = needed.saturating_mul(2).max(RELOAD_WINDOW_BYTES);
            let window = self.take_window(grown, needed)?;
            let Some(interim) = self.take_buffer(window.capacity()) else {
                self.buffers.release(window);
                return Err(AppendError::NoMemory);
            };
            self.logs[log].tail.loading = Some(Box::new(Loading {
                window,
                interim,
                partial_bytes,
                file_start,
                first_offset: end.offset,
                end,
                issued: false,
            }));
        }
        self.buffers.note_window(log);
        Ok(())
    }

    /// A window that is still being loaded is full: another one takes over. Where the last block
    /// is not all in memory, that is the first window of a new segment.
    pub(crate) fn continue_loading_window(
        &mut self,
        log: LogId,
        bytes: usize,
    ) -> Result<(), AppendError> {
        let state = &self.logs[log];
        let end = state.memory_end();
        let file_start = block_floor(end.position);
        let partial = (end.position - file_start) as usize;
        let loading = state.tail.loading.as_ref();
        let interim = Rc::clone(&loading.expect("the caller saw it").interim);
        if interim.filled() < partial {
            return self.roll(log, bytes);
        }
        let grown = state.next_window_bytes();
        let buffer = self.take_window(grown, BLOCK_BYTES + bytes)?;
        buffer.append(interim.slice(interim.filled() - partial, partial));
        let first = (end.position, end.offset);
        let tail = &mut self.logs[log].tail;
        tail.push(buffer, end.segment_base, file_start, first);
        Ok(())
    }

    /// Reads the last block of a log back, if that is to be done.
    pub(crate) fn issue_load(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let Some(loading) = state.tail.loading.as_mut().filter(|it| !it.issued) else {
            return;
        };
        loading.issued = true;
        let (offset, buffer) = (loading.file_start, Rc::clone(&loading.window));
        let segment = state.segments.at_base(loading.end.segment_base);
        let file = segment.expect("its segment exists").file.file;
        let read = DiskOperation::Read {
            file,
            offset,
            len: BLOCK_BYTES,
            buffer,
            aside: false,
        };
        self.request(TokenKind::Load, log, read);
    }

    /// The last block of a log is back: the appends made meanwhile follow it, and the windows that
    /// followed those.
    pub(crate) fn load_done(&mut self, log: LogId, result: Result<usize, DiskError>) {
        if !self.operation_done(log) {
            return;
        }
        let tail = &mut self.logs[log].tail;
        let loading = tail
            .loading
            .take()
            .expect("a log loads until the read ends");
        let short = loading.window.filled() < loading.partial_bytes;
        let failed = result.err().or(short.then_some(DiskError::Io(EIO)));
        if let Some(error) = failed {
            return self.load_failed(log, *loading, error);
        }
        let (window, partial_bytes) = (loading.window, loading.partial_bytes);
        window.set_filled(partial_bytes);
        if mutant("S31") {
            window.set_filled(0);
            window.append_with(partial_bytes, |bytes| bytes.fill(0));
        }
        let interim = loading.interim;
        window.append(interim.slice(0, interim.filled()));
        let (file_start, end) = (loading.file_start, loading.end);
        let end_position = file_start + window.filled() as u64;
        assert_eq!(end_position, end.position, "the window holds every append");
        let first = (file_start + partial_bytes as u64, loading.first_offset);
        let is_continued = !tail.buffers.is_empty();
        tail.push_front(window, end.segment_base, file_start, first, end.offset);
        if is_continued {
            self.buffers.note_cached(log);
        }
        self.buffers.release(interim);
        self.group_commit.dirty.push(log);
    }

    /// The last block of a log cannot be read, so that nothing can be appended behind it: what came
    /// meanwhile is taken back, nobody was told of it, and the block is checked.
    fn load_failed(&mut self, log: LogId, loading: Loading, error: DiskError) {
        let (from, file_start) = (loading.first_offset, loading.file_start);
        for buffer in loading.into_buffers() {
            self.buffers.release(buffer);
        }

        // Other replicas may have the appends, so their offsets cannot be given out again.
        let state = &mut self.logs[log];
        if state.ends.quorum() == Quorum::OfSeveral {
            let path = state.directory();
            return self.fail(path, error);
        }

        let durable = state.ends.durable();
        assert_eq!(from, durable.offset, "a log that rests is durable");
        state.take_back(from);
        self.drop_segments_from(log, from);
        while let Some(buffer) = self.logs[log].tail.pop_oldest() {
            self.buffers.release(buffer);
        }
        let segment = self.logs[log].segments.at_base(durable.segment_base);
        let segment = segment.expect("the durable end is in a segment");
        segment.end_position = durable.position;
        segment.next_offset = from;
        segment.index.cut(durable.position);
        self.suspect_in(log, durable.segment_base, file_start);
        self.outbox
            .event(StoreEvent::Discarded { log, from, error });
    }
}
