//! Disk requests: writes, reads and zeroing by direct I/O.
//!
//! A fixed set of worker tasks takes requests from a queue, so that no task is made per write.
//! Bulk writes have their own workers, so that they never hold up an urgent one.
//! Zeroing has a worker of its own, one chunk at a time, so that it never starves appends, and so
//! have requests that nobody waits for: one slice at a time. Those and large reads wait for the
//! schedule of the [`crate::device`].

mod zeroing;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

use highwater_base::disk::{
    DiskCompletion, DiskOperation, DiskRequest, DiskToken, FileId, WriteClass,
};
use highwater_base::{AlignedBuffer, BufferSlice};
use highwater_port::Service;
use monoio::buf::{IoBuf, IoBufMut};
use monoio::fs::File;

use self::zeroing::zero_work;
use crate::blocking::{Task, disk_error};
use crate::bulk_write::{BulkWrite, BulkWriter, SMALL_BYTES_MAX};
use crate::core_state::Core;
use crate::driver::is_epoll;
use crate::file_table::Usage;
use crate::signal::Signal;
use crate::stable_write::{Piece, PrivateCopy};
use crate::{file_io, opening, pinning};

/// A larger read makes way for durable writes.
const HOT_READ_BYTES_MAX: usize = 64 * 1024;
/// Beside writes, a request that nobody waits for transfers slices of at least this size.
const ASIDE_SLICE_BYTES: usize = 64 * 1024;
/// Large reads under way at once on a core.
const BULK_READS_MAX: usize = 16;
/// Without a ring each bulk write takes a thread, so the cores divide this many workers for each size.
const NODE_WRITERS: usize = 512;
const CORE_WRITERS_MIN: usize = 8;

/// Requests that wait for a worker.
#[derive(Debug, Default)]
pub(crate) struct DiskQueues {
    hot: Queue,
    zero: Queue,
    bulk_reads: Queue,
    /// Bulk writes that may wait for the window, and those that do not.
    large_writes: Queue,
    small_writes: Queue,
    aside: Queue,
}

#[derive(Debug, Default)]
struct Queue {
    requests: RefCell<VecDeque<DiskRequest>>,
    idle_workers: RefCell<Vec<Waker>>,
}

impl Queue {
    fn push(&self, request: DiskRequest) {
        self.requests.borrow_mut().push_back(request);
        self.wake_worker();
    }

    fn push_front(&self, request: DiskRequest) {
        self.requests.borrow_mut().push_front(request);
        self.wake_worker();
    }

    fn wake_worker(&self) {
        if let Some(worker) = self.idle_workers.borrow_mut().pop() {
            worker.wake();
        }
    }

    async fn next(&self) -> DiskRequest {
        poll_fn(|context| match self.requests.borrow_mut().pop_front() {
            Some(request) => Poll::Ready(request),
            None => {
                self.idle_workers.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}

/// Names files before anything else of the turn may use them.
pub(crate) fn attach<S: Service>(core: &Core<S>, requests: &mut Vec<DiskRequest>) {
    let mut files = core.files.borrow_mut();
    for request in requests.iter() {
        if let DiskOperation::Attach { file, path, former } = &request.operation {
            files.attach(*file, path, former.as_deref());
        }
    }
    drop(files);
    requests.retain(|request| !matches!(request.operation, DiskOperation::Attach { .. }));
}

/// Starts everything else.
pub(crate) fn dispatch<S: Service>(core: &Rc<Core<S>>, requests: &mut Vec<DiskRequest>) {
    for request in requests.drain(..) {
        let token = request.token;
        match request.operation {
            DiskOperation::Attach { .. } => unreachable!("attached before"),
            DiskOperation::Detach { file } => core.files.borrow_mut().detach(file),
            DiskOperation::Write { file, .. } | DiskOperation::Read { file, .. } => {
                core.files.borrow_mut().hold(file);
                queue_transfer(core, request);
            }
            DiskOperation::Zero { file, .. } => {
                core.files.borrow_mut().hold(file);
                core.disk.zero.push(request);
            }
            DiskOperation::Create {
                file,
                size_bytes,
                first_block,
                first_len,
                is_essential,
            } => {
                // The first appends may have megabytes, and one turn may create several files.
                let len = first_len.min(first_block.filled());
                let first = BufferSlice::new(first_block, 0, len).lend();
                with_paths(core, token, file, |path, former| Task::Create {
                    path: former.unwrap_or(path),
                    size_bytes,
                    first,
                    is_essential,
                });
            }
            DiskOperation::Truncate { file, size_bytes } => {
                with_paths(core, token, file, |path, former| Task::Truncate {
                    path,
                    former,
                    size_bytes,
                });
            }
            DiskOperation::WriteWhole { path, bytes } => {
                let path = core.files.borrow().full_path(&path);
                core.blocking
                    .submit(token, Task::WriteWhole { path, bytes });
            }
            DiskOperation::Rename { from, to } => {
                let files = core.files.borrow();
                let (from, to) = (files.full_path(&from), files.full_path(&to));
                core.opener.tidy(token, Task::Rename { from, to });
            }
            DiskOperation::Remove { path } => {
                let path = core.files.borrow().full_path(&path);
                core.opener.tidy(token, Task::Remove { path });
            }
        }
    }
}

fn queue_transfer<S: Service>(core: &Core<S>, request: DiskRequest) {
    match request.operation {
        DiskOperation::Write {
            class: WriteClass::Aside,
            ..
        }
        | DiskOperation::Read { aside: true, .. } => core.disk.aside.push(request),
        DiskOperation::Write {
            class: WriteClass::Bulk,
            len,
            ..
        } if len > SMALL_BYTES_MAX => core.disk.large_writes.push(request),
        DiskOperation::Read { len, .. } if len > HOT_READ_BYTES_MAX => {
            core.disk.bulk_reads.push(request)
        }
        DiskOperation::Write {
            class: WriteClass::Pressing,
            len,
            ..
        } if len > SMALL_BYTES_MAX => core.disk.large_writes.push_front(request),
        DiskOperation::Write {
            class: WriteClass::Bulk | WriteClass::Pressing,
            ..
        } => core.disk.small_writes.push(request),
        DiskOperation::Write {
            class: WriteClass::Urgent,
            ..
        } => {
            core.device
                .note_urgent(core.last_activity_ns.get(), core.config.has_journal_device);
            core.disk.hot.push(request);
        }
        _ => core.disk.hot.push(request),
    }
}

fn with_paths<S: Service>(
    core: &Rc<Core<S>>,
    token: DiskToken,
    file: FileId,
    task: impl FnOnce(PathBuf, Option<PathBuf>) -> Task,
) {
    let paths = core.files.borrow().paths(file);
    match paths {
        Some((path, former)) => match task(path, former) {
            // It has to stay in order with the rename of its file.
            task @ Task::Truncate { .. } => core.opener.tidy(token, task),
            task => core.blocking.submit(token, task),
        },
        None => {
            let result = Err(highwater_base::disk::DiskError::NotFound);
            core.blocking
                .doorbell
                .push_completion(DiskCompletion { token, result });
        }
    }
}

/// Starts the workers of a core.
pub(crate) fn start<S: Service>(core: &Rc<Core<S>>) {
    monoio::spawn(opening::run(Rc::clone(core)));
    let spawn = |count: usize, queue: fn(&DiskQueues) -> &Queue| {
        for _ in 0..count.max(1) {
            let core = Rc::clone(core);
            monoio::spawn(async move { work(&core, queue(&core.disk)).await });
        }
    };

    // Only bulk writes end within a block, so their workers share the memory for copies.
    let half = core.config.disk_operations_max / 2;
    let writers = (NODE_WRITERS / core.config.cores)
        .max(CORE_WRITERS_MIN)
        .min(half);
    spawn(half, |it| &it.hot);
    spawn(writers, |it| &it.small_writes);
    spawn(writers, |it| &it.large_writes);
    // One more write is that of `zero_work`.
    start_bulk_writer(core, 2 * writers.max(1) + 1);

    let zeroing = Rc::clone(core);
    monoio::spawn(async move { zero_work(&zeroing).await });
    for _ in 0..BULK_READS_MAX {
        let core = Rc::clone(core);
        monoio::spawn(async move { read_in_bulk(&core).await });
    }
    let core = Rc::clone(core);
    monoio::spawn(async move { work_aside(&core).await });
}

fn start_bulk_writer<S: Service>(core: &Core<S>, writes_max: usize) {
    if is_epoll() {
        return;
    }
    let cpus = pinning::file_cpus(&core.config, core.id.0.into());
    match BulkWriter::start(core.id, cpus, core.device.schedule(), writes_max) {
        Ok(writer) => drop(core.bulk_writer.set(writer)),
        Err(error) => tracing::warn!(%error, core = core.id.0,
            "this core has no second ring, so its large writes take more CPU; raise the limits on \
             locked memory (ulimit -l) and on threads (ulimit -u)"),
    }
}

async fn read_in_bulk<S: Service>(core: &Rc<Core<S>>) {
    let turn = Rc::new(Signal::default());
    let mut private = PrivateCopy::default();
    loop {
        let DiskRequest { token, operation } = core.disk.bulk_reads.next().await;
        let (_, len) = transfer_of(&operation);
        let grant = core.device.admit(len as u64, &turn).await;
        let result = perform(core, &operation, 0..len, &mut private).await;
        drop(grant);
        finish(core, DiskRequest { token, operation }, result);
    }
}

/// The file and length of a read or write.
fn transfer_of(operation: &DiskOperation) -> (FileId, usize) {
    let (DiskOperation::Write { file, len, .. } | DiskOperation::Read { file, len, .. }) =
        *operation
    else {
        unreachable!("{operation:?} does not go through the ring");
    };
    (file, len)
}

async fn work_aside<S: Service>(core: &Rc<Core<S>>) {
    let turn = Rc::new(Signal::default());
    let mut private = PrivateCopy::default();
    loop {
        let DiskRequest { token, operation } = core.disk.aside.next().await;
        let (_, len) = transfer_of(&operation);
        let (mut done, mut result) = (0, Ok(0));
        while done < len {
            let slice = |limit: u64| (limit as usize / 2).next_multiple_of(ASIDE_SLICE_BYTES);
            let end = core
                .device
                .limit()
                .map_or(len, |it| len.min(done + slice(it)));
            let _grant = core.device.admit((end - done) as u64, &turn).await;
            result = perform(core, &operation, done..end, &mut private).await;
            // A read ends early at the end of the file.
            done = if result.as_ref().is_ok_and(|it| *it == end) {
                end
            } else {
                len
            };
        }
        finish(core, DiskRequest { token, operation }, result);
    }
}

async fn work<S: Service>(core: &Rc<Core<S>>, queue: &Queue) {
    let mut private = PrivateCopy::default();
    loop {
        let request = queue.next().await;
        let (_, len) = transfer_of(&request.operation);
        let write = match request.operation {
            DiskOperation::Write { durable, class, .. } => {
                Some((core.device.begin_write(durable), durable, class))
            }
            _ => None,
        };
        let result = perform(core, &request.operation, 0..len, &mut private).await;
        if let Some((started_ns, durable, class)) = write {
            core.device.end_write(started_ns, len, durable);
            core.overwrites.note(class, started_ns);
        }
        finish(core, request, result);
    }
}

fn finish<S: Service>(core: &Rc<Core<S>>, request: DiskRequest, result: io::Result<usize>) {
    core.files
        .borrow_mut()
        .release(transfer_of(&request.operation).0);
    // The service may reuse the buffer.
    drop(request.operation);
    complete(core, request.token, result);
}

fn complete<S: Service>(core: &Rc<Core<S>>, token: DiskToken, result: io::Result<usize>) {
    let result = result.map_err(|error| disk_error(&error));
    let completion = DiskCompletion { token, result };
    core.step(|service, now, out| service.on_disk(now, completion, out));
}

/// Transfers a part of an operation's bytes, and returns where the transfer has ended.
async fn perform<S: Service>(
    core: &Rc<Core<S>>,
    operation: &DiskOperation,
    part: Range<usize>,
    private: &mut PrivateCopy,
) -> io::Result<usize> {
    match *operation {
        DiskOperation::Write {
            file,
            offset,
            ref buffer,
            start,
            durable,
            class,
            ..
        } => {
            let usage = if durable {
                Usage::Durable
            } else {
                Usage::Plain
            };
            let offset = offset + part.start as u64;
            assert!(
                start + part.end <= buffer.capacity(),
                "a write stays within its buffer"
            );
            let (kept, copied) = private.pieces_of(Piece {
                buffer: Rc::clone(buffer),
                start: start + part.start,
                len: part.len(),
                offset,
            });

            write(core, (file, usage), class, offset, kept, copied).await?;
            Ok(part.end)
        }
        DiskOperation::Read {
            file,
            offset,
            ref buffer,
            ..
        } => {
            let file = opening::open(core, file, Usage::Plain).await?;
            read_all(&file, buffer, part, offset).await
        }
        ref other => unreachable!("{other:?} does not go through the ring"),
    }
}

/// Writes two adjacent pieces in the ring or on a helper thread, as their class requires.
async fn write<S: Service>(
    core: &Core<S>,
    (file, usage): (FileId, Usage),
    class: WriteClass,
    offset: u64,
    kept: Option<Piece>,
    copied: Option<Piece>,
) -> io::Result<()> {
    let bulk = || BulkWrite::new(offset, [kept.as_ref(), copied.as_ref()]);
    let has_small_appends = || core.device.has_small_appends(core.last_activity_ns.get());
    let written = match class {
        WriteClass::Bulk | WriteClass::Pressing if has_small_appends() => {
            bulk().making_way(core, file, usage, class).await
        }
        // The schedule has already admitted it.
        WriteClass::Aside => bulk().at_once(core, file, usage).await,
        WriteClass::Urgent | WriteClass::Overwrite
            if core.overwrites.leaves_ring(class, has_small_appends) =>
        {
            bulk().at_once(core, file, usage).await
        }
        // Bulk alone is faster in the ring, and holds up no small append there.
        WriteClass::Urgent | WriteClass::Overwrite | WriteClass::Bulk | WriteClass::Pressing => {
            let file = opening::open(core, file, usage).await?;
            write_pieces(&file, kept.as_ref(), copied.as_ref()).await
        }
    };
    match written {
        Ok(()) => Ok(()),
        Err(error) => bulk().after_failure(core, file, usage, error).await,
    }
}

/// Writes both pieces at once and ends when both are written.
async fn write_pieces(
    file: &File,
    first: Option<&Piece>,
    second: Option<&Piece>,
) -> io::Result<()> {
    let (first, second) = match (first, second) {
        (Some(first), Some(second)) => (first, second),
        (Some(one), None) | (None, Some(one)) => return write_all(file, one).await,
        (None, None) => return Ok(()),
    };
    let (mut first, mut second) = (pin!(write_all(file, first)), pin!(write_all(file, second)));
    let (mut first_end, mut second_end) = (None, None);
    poll_fn(|context| {
        if first_end.is_none()
            && let Poll::Ready(end) = first.as_mut().poll(context)
        {
            first_end = Some(end);
        }
        if second_end.is_none()
            && let Poll::Ready(end) = second.as_mut().poll(context)
        {
            second_end = Some(end);
        }
        if first_end.is_some() && second_end.is_some() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    first_end.into_iter().chain(second_end).collect()
}

/// Writes all of a piece: what the kernel leaves of it is written by a further call.
async fn write_all(file: &File, piece: &Piece) -> io::Result<()> {
    let Piece {
        buffer,
        start,
        len,
        offset,
    } = piece;
    let (start, len, offset) = (*start, *len, *offset);
    let mut done = 0;
    while done < len {
        let slice = WriteSlice {
            buffer: Rc::clone(buffer),
            start: start + done,
            len: len - done,
        };
        match file_io::write_at(file, slice, offset + done as u64).await {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn read_all(
    file: &File,
    buffer: &Rc<AlignedBuffer>,
    part: Range<usize>,
    offset: u64,
) -> io::Result<usize> {
    let (mut done, len) = (part.start, part.end);
    assert!(
        len <= buffer.capacity() && buffer.filled() == done,
        "a read fills its buffer from the front"
    );
    while done < len {
        let slice = ReadSlice {
            buffer: Rc::clone(buffer),
            start: done,
            len: len - done,
        };
        let (result, _) = file_io::read_at(file, slice, offset + done as u64).await;
        match result {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.set_filled(done);
    Ok(done)
}

/// A range of a buffer the kernel writes to a file; may reach beyond the filled part (padding).
struct WriteSlice {
    buffer: Rc<AlignedBuffer>,
    start: usize,
    len: usize,
}

// SAFETY: the memory is fully initialised, does not move and lives as long as the buffer's count;
// the range was checked in `perform`. Nobody writes to it meanwhile: see `stable_write`.
unsafe impl IoBuf for WriteSlice {
    fn read_ptr(&self) -> *const u8 {
        // SAFETY: `start` is within the buffer.
        unsafe { self.buffer.as_ptr().add(self.start) }
    }

    fn bytes_init(&self) -> usize {
        self.len
    }
}

/// A range of an empty buffer the kernel reads into.
struct ReadSlice {
    buffer: Rc<AlignedBuffer>,
    start: usize,
    len: usize,
}

// SAFETY: as for `WriteSlice`; nobody reads the bytes before `set_filled`.
unsafe impl IoBufMut for ReadSlice {
    fn write_ptr(&mut self) -> *mut u8 {
        // SAFETY: `start` is within the buffer.
        unsafe { self.buffer.as_ptr().add(self.start) }
    }

    fn bytes_total(&mut self) -> usize {
        self.len
    }

    unsafe fn set_init(&mut self, _pos: usize) {}
}
