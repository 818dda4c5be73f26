//! Writes that may reach new blocks, on another thread.
//!
//! The core's ring would run them on the core's own thread, where ext4 waits for a commit that is in
//! progress. So they go to the core's [`BulkWriter`], which has a second ring. Without that ring, and for
//! the rare writes that do not make way, each takes one of the file threads.

mod hand_over;
mod thread;

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};

use highwater_base::disk::{FileId, WriteClass};
use highwater_base::mutants::mutant;
use highwater_port::Service;

pub(crate) use self::hand_over::BulkWriter;
use self::thread::Job;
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
#[derive(Clone, Copy)]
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
        let is_sliced =
            self.len() > SMALL_BYTES_MAX && gate.is_limited(core.last_activity_ns.get());

        // With O_DSYNC each slice would cost a commit of the filesystem.
        let needs_sync = is_sliced && usage == Usage::Durable && !mutant("R14");
        let file = opening::open(core, file, if is_sliced { Usage::Plain } else { usage }).await?;
        let fd = file.as_raw_fd();

        if let Some(writer) = core.bulk_writer.get() {
            // SAFETY: the bytes and the file outlive the future, and the disk's workers leak none.
            return unsafe {
                let job = Job {
                    fd,
                    write: std::mem::transmute::<BulkWrite<'a>, BulkWrite<'static>>(*self),
                    class: is_sliced.then_some(class),
                    needs_sync,
                };
                writer.write(job).await
            };
        }

        let write_slices = || {
            if !is_sliced {
                return self.write_range(fd, 0..self.len());
            }
            let mut done = 0;
            while done < self.len() {
                let write = |bytes| self.write_range(fd, done..done + bytes).map(|()| bytes);
                done += gate.pass(class, self.len() - done, write)?;
            }
            if needs_sync {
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

    /// The vectors of a range of its bytes, and their number.
    fn vectors(&self, range: Range<usize>) -> ([libc::iovec; 2], usize) {
        let [first, second] = self.parts;
        let border = first.len();
        let mut parts = [
            &first[range.start.min(border)..range.end.min(border)],
            &second[range.start.saturating_sub(border)..range.end.saturating_sub(border)],
        ];

        // Direct I/O may reject the unaligned address of an empty vector.
        if parts[0].is_empty() {
            parts.swap(0, 1);
        }
        let vectors = parts.map(|it| libc::iovec {
            iov_base: it.as_ptr().cast_mut().cast(),
            iov_len: it.len(),
        });
        (vectors, 1 + usize::from(!parts[1].is_empty()))
    }

    fn write_range(&self, fd: RawFd, mut range: Range<usize>) -> io::Result<()> {
        while !range.is_empty() {
            let (vectors, count) = self.vectors(range.clone());
            let at = (self.offset + range.start as u64) as libc::off_t;

            // SAFETY: the bytes of the vectors live for the call.
            match checked(unsafe { libc::pwritev(fd, vectors.as_ptr(), count as i32, at) }) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => range.start += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
