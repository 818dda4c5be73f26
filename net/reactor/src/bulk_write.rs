//! Writes that may reach new blocks, on a helper thread.
//!
//! A ring would run them on the core's own thread, where ext4 waits for a commit that is in progress.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};

use highwater_base::disk::{FileId, WriteClass};
use highwater_base::mutants::mutant;
use highwater_port::Service;

use crate::core_state::Core;
use crate::file_io::checked;
use crate::file_table::Usage;
use crate::file_threads::FileThreads;
use crate::opening;
use crate::reserve::{CopyOnWrite, is_full};
use crate::stable_write::Piece;

/// A write up to this size holds nothing up, and a small append may be waiting for it.
pub(crate) const SMALL_BYTES_MAX: usize = 40 << 10;

/// Bytes in two places of memory that follow each other in a file.
pub(crate) struct BulkWrite<'a> {
    parts: [&'a [u8]; 2],
    offset: u64,
}

impl<'a> BulkWrite<'a> {
    /// The pieces come from `stable_write`, or never change.
    pub fn new(offset: u64, pieces: [Option<&'a Piece>; 2]) -> BulkWrite<'a> {
        let bytes_of = |piece: &'a Piece| {
            assert!(piece.start + piece.len <= piece.buffer.capacity());
            // SAFETY: the range is within the buffer and initialised, and nobody writes to it meanwhile.
            unsafe { std::slice::from_raw_parts(piece.buffer.as_ptr().add(piece.start), piece.len) }
        };
        BulkWrite {
            parts: pieces.map(|it| it.map(bytes_of).unwrap_or_default()),
            offset,
        }
    }

    fn len(&self) -> usize {
        self.parts[0].len() + self.parts[1].len()
    }

    /// Writes all bytes in one go.
    pub async fn at_once<S: Service>(
        &self,
        core: &Core<S>,
        file: FileId,
        usage: Usage,
    ) -> io::Result<()> {
        let file = opening::open(core, file, usage).await?;
        let fd = file.as_raw_fd();
        // SAFETY: the disk's workers await their futures, and leak none.
        unsafe { FileThreads::run(|| self.write_range(fd, 0..self.len())) }.await
    }

    /// Writes in slices while urgent writes arrive, so that few bytes are ahead of the next one.
    pub async fn making_way<S: Service>(
        &self,
        core: &Core<S>,
        file: FileId,
        usage: Usage,
        class: WriteClass,
    ) -> io::Result<()> {
        let gate = core.device.gate();
        if self.len() <= SMALL_BYTES_MAX || !gate.is_limited(core.last_activity_ns.get()) {
            return self.at_once(core, file, usage).await;
        }

        // With O_DSYNC each slice would cost a commit of the filesystem.
        let file = opening::open(core, file, Usage::Plain).await?;
        let fd = file.as_raw_fd();
        let write_slices = || {
            let mut done = 0;
            while done < self.len() {
                let write = |bytes| self.write_range(fd, done..done + bytes).map(|()| bytes);
                done += gate.pass(class, self.len() - done, write)?;
            }
            if usage == Usage::Durable && !mutant("R14") {
                // SAFETY: no memory is involved.
                checked(unsafe { libc::fdatasync(fd) } as isize)?;
            }
            Ok(())
        };
        // SAFETY: the disk's workers await their futures, and leak none.
        unsafe { FileThreads::run(write_slices) }.await
    }

    /// Repeats the write with space from the reserve, if the filesystem has found no blocks to copy it to.
    /// Such a filesystem rejects the bytes before it takes them, so no earlier write is in doubt. Elsewhere
    /// the error may be that of a flush, and stands.
    pub async fn after_failure<S: Service>(
        &self,
        core: &Core<S>,
        file: FileId,
        usage: Usage,
        error: io::Error,
    ) -> io::Result<()> {
        if !is_full(&error) || core.config.copy_on_write == CopyOnWrite::Never || mutant("R30") {
            return Err(error);
        }

        let file = opening::open(core, file, usage).await?;
        let (fd, reserve) = (file.as_raw_fd(), core.blocking.reserve());
        let repeat =
            || reserve.run_overwrite(self.len() as u64, || self.write_range(fd, 0..self.len()));
        // SAFETY: the disk's workers await their futures, and leak none.
        unsafe { FileThreads::run(repeat) }.await
    }

    fn write_range(&self, fd: RawFd, mut range: Range<usize>) -> io::Result<()> {
        let [first, second] = self.parts;
        let border = first.len();
        while !range.is_empty() {
            let vectors = [
                IoSlice::new(&first[range.start.min(border)..range.end.min(border)]),
                IoSlice::new(
                    &second[range.start.saturating_sub(border)..range.end.saturating_sub(border)],
                ),
            ];
            // Direct I/O may reject the unaligned address of an empty vector.
            let used =
                &vectors[usize::from(range.start >= border)..=usize::from(range.end > border)];
            let at = (self.offset + range.start as u64) as libc::off_t;

            // SAFETY: an `IoSlice` has the layout of an `iovec`, and its bytes live for the call.
            match checked(unsafe { libc::pwritev(fd, used.as_ptr().cast(), used.len() as i32, at) })
            {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => range.start += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
