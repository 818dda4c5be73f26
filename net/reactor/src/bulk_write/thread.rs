//! The thread that submits a core's bulk writes to a ring of its own, and applies the window to them.
//! If the filesystem makes it sleep, only bulk waits.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::task::{Wake, Waker};

use highwater_base::disk::WriteClass;
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, opcode, squeue};
use rtrb::{Consumer, Producer};

use super::BulkWrite;
use crate::device::{LINES, Schedule, Slice, line_of};
use crate::mailbox::Doorbell;

/// Rings count as locked memory, so this one is small. The kernel keeps the completions that do not fit.
const RING_ENTRIES: u32 = 32;
/// The `user_data` of the read of the thread's bell. All others are slots.
const BELL: u64 = u64::MAX;

pub(super) struct Job {
    pub fd: RawFd,
    /// Its bytes live until the core has the outcome.
    pub write: BulkWrite<'static>,
    /// Set if it goes through the window, in slices.
    pub class: Option<WriteClass>,
    /// The bytes have to be made durable, although the descriptor does not do that.
    pub needs_sync: bool,
}

/// A job's slot, and its result.
pub(super) type Outcome = (usize, io::Result<()>);

/// A job that has begun.
struct Progress {
    job: Job,
    written: usize,
    /// The part of the window that its write in flight has.
    slice: Option<Slice>,
    /// The kernel reads them when that write is submitted.
    vectors: [libc::iovec; 2],
}

// SAFETY: the pointers in `vectors` are those of the job's bytes, which any thread may read.
unsafe impl Send for Progress {}

impl Wake for Doorbell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.ring();
    }
}

pub(super) struct Writer {
    ring: IoUring,
    jobs: Consumer<(usize, Job)>,
    outcomes: Producer<Outcome>,
    own_bell: Arc<Doorbell>,
    core_bell: Doorbell,
    schedule: Arc<Schedule>,
    slots: Box<[Option<Progress>]>,
    /// For each of [`LINES`], the slots that wait for the window.
    waiting: [VecDeque<usize>; 2],
    has_outcomes: bool,
}

impl Writer {
    pub fn new(
        jobs: Consumer<(usize, Job)>,
        outcomes: Producer<Outcome>,
        (own_bell, core_bell): (Arc<Doorbell>, Doorbell),
        schedule: Arc<Schedule>,
    ) -> io::Result<Writer> {
        let count = outcomes.slots();
        Ok(Writer {
            ring: IoUring::builder()
                .setup_coop_taskrun()
                .build(RING_ENTRIES)?,
            jobs,
            outcomes,
            own_bell,
            core_bell,
            schedule,
            slots: (0..count).map(|_| None).collect(),
            waiting: LINES.map(|_| VecDeque::with_capacity(count)),
            has_outcomes: false,
        })
    }

    /// Returns when the core has ended.
    pub fn run(mut self) {
        let waker = Waker::from(Arc::clone(&self.own_bell));
        let mut counter = 0u64;
        let bell = opcode::Read::new(Fd(self.own_bell.fd()), (&raw mut counter).cast(), 8);
        let bell = bell.build().user_data(BELL);
        self.push(&bell);

        loop {
            // From here on, a new job or room in the window rings the bell.
            self.own_bell.prepare_to_wait();
            while let Ok((slot, job)) = self.jobs.pop() {
                self.begin(slot, job);
            }
            self.pass_window(&waker);
            self.submit_and_report();
            self.own_bell.awake();

            while let Some(completion) = self.next_completion() {
                match completion.user_data() {
                    BELL if self.jobs.is_abandoned() => return,
                    BELL => self.push(&bell),
                    slot => self.complete(slot as usize, completion.result()),
                }
            }
        }
    }

    fn next_completion(&mut self) -> Option<io_uring::cqueue::Entry> {
        self.ring.completion().next()
    }

    /// Returns when there is a completion.
    fn submit_and_report(&mut self) {
        // A submission may sleep in the filesystem, and the core must not wait for that.
        if std::mem::take(&mut self.has_outcomes) {
            self.core_bell.count_one();
        }
        self.submit(1);
    }

    fn submit(&mut self, completions: usize) {
        if let Err(error) = self.ring.submit_and_wait(completions) {
            // The entries stay in the ring, and the next call submits them.
            let is_passing = matches!(
                error.raw_os_error(),
                Some(libc::EINTR | libc::EAGAIN | libc::EBUSY)
            );
            assert!(is_passing, "the bulk writer's ring has failed: {error}");
        }
    }

    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: an entry refers to a slot and its job's bytes, or to the counter in `run`. All of them
        // stay where they are until its completion.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            self.submit(0);
        }
    }

    fn progress(&mut self, slot: usize) -> &mut Progress {
        self.slots[slot].as_mut().expect("the slot has a job")
    }

    fn begin(&mut self, slot: usize, job: Job) {
        self.slots[slot] = Some(Progress {
            vectors: job.write.vectors(0..job.write.len()).0,
            job,
            written: 0,
            slice: None,
        });
        self.go_on(slot);
    }

    /// Takes the next step of a job that has nothing in flight.
    fn go_on(&mut self, slot: usize) {
        let progress = self.progress(slot);
        let rest = progress.job.write.len() - progress.written;
        match progress.job.class {
            _ if rest == 0 && std::mem::take(&mut progress.job.needs_sync) => {
                let sync = opcode::Fsync::new(Fd(progress.job.fd)).flags(FsyncFlags::DATASYNC);
                self.push(&sync.build().user_data(slot as u64));
            }
            _ if rest == 0 => self.finish(slot, Ok(())),
            None => self.write(slot, rest),
            Some(class) => self.waiting[line_of(class)].push_back(slot),
        }
    }

    /// Gives the classes slices in turn, until the window has no room.
    fn pass_window(&mut self, waker: &Waker) {
        let mut has_room = true;
        while std::mem::take(&mut has_room) {
            for (line, class) in LINES.into_iter().enumerate() {
                let Some(&slot) = self.waiting[line].front() else {
                    continue;
                };
                let progress = self.progress(slot);
                let rest = progress.job.write.len() - progress.written;
                if let Some(slice) = self.schedule.gate.try_begin(class, rest, waker) {
                    self.waiting[line].pop_front();
                    self.progress(slot).slice = Some(slice);
                    self.write(slot, slice.bytes);
                    has_room = true;
                }
            }
        }
    }

    fn write(&mut self, slot: usize, bytes: usize) {
        let progress = self.progress(slot);
        let (job, written) = (&progress.job, progress.written);
        let count;
        (progress.vectors, count) = job.write.vectors(written..written + bytes);

        let write = opcode::Writev::new(Fd(job.fd), progress.vectors.as_ptr(), count as u32)
            .offset(job.write.offset + written as u64);
        self.push(&write.build().user_data(slot as u64));
    }

    fn complete(&mut self, slot: usize, result: i32) {
        if let Some(slice) = self.progress(slot).slice.take() {
            self.schedule.gate.end(slice);
        }

        let progress = self.progress(slot);
        let is_sync = progress.written == progress.job.write.len();
        match usize::try_from(result) {
            Ok(0) if !is_sync => return self.finish(slot, Err(io::ErrorKind::WriteZero.into())),
            Ok(count) => progress.written += count,
            Err(_) if result == -libc::EINTR => progress.job.needs_sync |= is_sync,
            Err(_) => return self.finish(slot, Err(io::Error::from_raw_os_error(-result))),
        }
        self.go_on(slot);
    }

    fn finish(&mut self, slot: usize, result: io::Result<()>) {
        self.slots[slot] = None;
        let pushed = self.outcomes.push((slot, result));
        assert!(pushed.is_ok(), "the ring has room for each slot");
        self.has_outcomes = true;
    }
}
