//! A core's end of its bulk writer. All writes of a turn cost one wake-up of that thread, and all that end
//! together cost one of the core. The core neither locks nor allocates for them.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_base::CoreId;
use rtrb::{Consumer, Producer, RingBuffer};

use super::thread::{Job, Outcome, Writer};
use crate::device::Schedule;
use crate::mailbox::Doorbell;
use crate::pinning::spawn_io_thread;
use crate::readiness::BellReader;
use crate::signal::Signal;
use crate::topology::Cpu;

/// Where a task waits for its write.
#[derive(Default)]
struct Slot {
    result: RefCell<Option<io::Result<()>>>,
    ended: Signal,
}

pub(crate) struct BulkWriter {
    jobs: RefCell<Producer<(usize, Job)>>,
    outcomes: RefCell<Consumer<Outcome>>,
    slots: Box<[Slot]>,
    free_slots: RefCell<Vec<usize>>,
    has_new_jobs: Signal,
    /// Is dropped after `jobs`.
    thread: ThreadBell,
}

/// Wakes the thread once more when the core has ended, so that it ends too.
struct ThreadBell(Arc<Doorbell>);

impl Drop for ThreadBell {
    fn drop(&mut self) {
        self.0.count_one();
    }
}

impl BulkWriter {
    /// Starts the thread on these CPUs, for at most `writes_max` writes at once.
    pub fn start(
        core: CoreId,
        cpus: Vec<Cpu>,
        schedule: Arc<Schedule>,
        writes_max: usize,
    ) -> io::Result<Rc<BulkWriter>> {
        let (jobs, jobs_end) = RingBuffer::new(writes_max);
        let (outcomes_end, outcomes) = RingBuffer::new(writes_max);
        let (thread_bell, core_bell) = (Arc::new(Doorbell::new()?), Doorbell::new()?);
        let mut has_outcomes = BellReader::new(&core_bell)?;

        let bells = (Arc::clone(&thread_bell), core_bell);
        let thread = Writer::new(jobs_end, outcomes_end, bells, schedule)?;
        spawn_io_thread(format!("bulk-io-{core}"), cpus, move || thread.run())?;

        let writer = Rc::new(BulkWriter {
            jobs: RefCell::new(jobs),
            outcomes: RefCell::new(outcomes),
            slots: (0..writes_max).map(|_| Slot::default()).collect(),
            free_slots: RefCell::new((0..writes_max).collect()),
            has_new_jobs: Signal::default(),
            thread: ThreadBell(thread_bell),
        });

        // This task runs behind all those that the turn has given a write.
        let sending = Rc::clone(&writer);
        monoio::spawn(async move {
            loop {
                sending.has_new_jobs.wait().await;
                sending.thread.0.ring();
            }
        });
        let receiving = Rc::clone(&writer);
        monoio::spawn(async move {
            loop {
                has_outcomes.wait().await;
                receiving.take_outcomes();
            }
        });
        Ok(writer)
    }

    /// Whether a write is under way.
    pub fn is_busy(&self) -> bool {
        self.free_slots.borrow().len() < self.slots.len()
    }

    /// # Safety
    /// The job's descriptor and bytes outlive the future, which is not leaked. Dropping it waits for the
    /// write.
    pub(super) async unsafe fn write(&self, job: Job) -> io::Result<()> {
        let number = self.free_slots.borrow_mut().pop();
        let number = number.expect("each task that writes has a slot");
        let pushed = self.jobs.borrow_mut().push((number, job));
        assert!(pushed.is_ok(), "the ring has room for each slot");
        self.has_new_jobs.set();

        let slot = &self.slots[number];
        let running = RunningWrite { writer: self, slot };
        slot.ended.wait().await;
        drop(running);

        self.free_slots.borrow_mut().push(number);
        slot.result.take().expect("the write has ended")
    }

    fn take_outcomes(&self) {
        while let Ok((number, result)) = self.outcomes.borrow_mut().pop() {
            self.slots[number].result.replace(Some(result));
            self.slots[number].ended.set();
        }
    }
}

/// Keeps the bytes of a write borrowed until the kernel is done with them.
struct RunningWrite<'a> {
    writer: &'a BulkWriter,
    slot: &'a Slot,
}

impl Drop for RunningWrite<'_> {
    fn drop(&mut self) {
        // Only a runtime that ends drops a write that is still running. It wakes no task any more.
        while self.slot.result.borrow().is_none() {
            self.writer.thread.0.ring();
            std::thread::sleep(Duration::from_millis(1));
            while let Ok((number, result)) = self.writer.outcomes.borrow_mut().pop() {
                self.writer.slots[number].result.replace(Some(result));
            }
        }
    }
}
