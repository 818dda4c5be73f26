//! The helper threads on which a core without a ring reads and writes files.
//!
//! A thread is started when a call finds none idle, up to [`THREADS_MAX`], so a durable write does not
//! queue behind slow reads. The threads inherit the core's CPU. The number of calls is limited by the tasks
//! that make them, each of which has two at most. Threads and core share one mutex, which a ring does
//! without.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::mailbox::Doorbell;
use crate::readiness::BellReader;

/// Of one core. Further calls are queued.
const THREADS_MAX: usize = 32;
/// A thread only makes system calls.
const STACK_BYTES: usize = 128 << 10;

/// A system call on a file. Reads and writes have memory, its length, and a position in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    Read(*mut u8, usize, u64),
    Write(*const u8, usize, u64),
    SyncData,
}

// SAFETY: `FileThreads::run` requires that the memory is left to the call until it has ended.
unsafe impl Send for Call {}

#[derive(Default)]
struct Queues {
    /// With their slots and files.
    calls: VecDeque<(usize, RawFd, Call)>,
    results: Vec<(usize, io::Result<usize>)>,
    threads: usize,
    /// Threads that are not in a system call.
    idle: usize,
    is_closed: bool,
}

struct Shared {
    queues: Mutex<Queues>,
    has_calls: Condvar,
    has_results: Condvar,
    bell: Doorbell,
}

/// What the core knows of one call.
#[derive(Default)]
struct Slot {
    result: Option<io::Result<usize>>,
    waker: Option<Waker>,
}

/// See the module.
pub(crate) struct FileThreads {
    shared: Arc<Shared>,
    slots: RefCell<Vec<Slot>>,
    free_slots: RefCell<Vec<usize>>,
}

thread_local! {
    static THREADS: RefCell<Option<Rc<FileThreads>>> = const { RefCell::new(None) };
}

impl FileThreads {
    /// Starts the first thread of this core, and the task that takes results.
    pub fn start() -> io::Result<()> {
        let shared = Arc::new(Shared {
            queues: Mutex::default(),
            has_calls: Condvar::new(),
            has_results: Condvar::new(),
            bell: Doorbell::new()?,
        });
        let mut bell = BellReader::new(&shared.bell)?;
        shared.add_thread(&mut shared.lock())?;
        let threads = Rc::new(FileThreads {
            shared,
            slots: RefCell::default(),
            free_slots: RefCell::default(),
        });
        THREADS.set(Some(Rc::clone(&threads)));
        monoio::spawn(async move {
            loop {
                bell.wait().await;
                threads.take_results(&mut threads.shared.lock(), Waker::wake);
            }
        });
        Ok(())
    }

    /// Begins a call on a helper thread.
    ///
    /// # Safety
    /// The file stays open, and the call's memory valid and otherwise unused, until the future is dropped.
    /// Dropping it waits for the call.
    pub unsafe fn run(file: RawFd, call: Call) -> RunningCall {
        let threads = THREADS.with_borrow(Option::clone);
        let threads = threads.expect("a core under epoll has started its threads");
        let free = threads.free_slots.borrow_mut().pop();
        let slot = free.unwrap_or_else(|| {
            let mut slots = threads.slots.borrow_mut();
            slots.push(Slot::default());
            slots.len() - 1
        });
        let mut queues = threads.shared.lock();
        queues.calls.push_back((slot, file, call));
        if queues.calls.len() > queues.idle && queues.threads < THREADS_MAX {
            // At the process's limit of threads, those that exist do the work.
            let _ = threads.shared.add_thread(&mut queues);
        }
        drop(queues);
        threads.shared.has_calls.notify_one();
        RunningCall {
            threads,
            slot: Some(slot),
        }
    }

    fn take_results(&self, queues: &mut Queues, mut wake: impl FnMut(Waker)) {
        let mut slots = self.slots.borrow_mut();
        for (slot, result) in queues.results.drain(..) {
            slots[slot].result = Some(result);
            slots[slot].waker.take().map(&mut wake);
        }
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.has_calls.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_thread(self: &Arc<Shared>, queues: &mut Queues) -> io::Result<()> {
        let (shared, name) = (Arc::clone(self), "file-io".to_owned());
        let thread = std::thread::Builder::new()
            .name(name)
            .stack_size(STACK_BYTES);
        thread.spawn(move || shared.serve())?;
        queues.threads += 1;
        queues.idle += 1;
        Ok(())
    }

    fn serve(&self) {
        loop {
            let has_nothing = |it: &mut Queues| it.calls.is_empty() && !it.is_closed;
            let queues = self.has_calls.wait_while(self.lock(), has_nothing);
            let mut queues = queues.unwrap_or_else(PoisonError::into_inner);
            let Some((slot, file, call)) = queues.calls.pop_front() else {
                return;
            };
            queues.idle -= 1;
            drop(queues);
            let result = perform(file, call);
            let mut queues = self.lock();
            queues.idle += 1;
            queues.results.push((slot, result));
            let is_first = queues.results.len() == 1;
            drop(queues);
            self.has_results.notify_one();
            if is_first {
                self.bell.count_one();
            }
        }
    }
}

fn perform(file: RawFd, call: Call) -> io::Result<usize> {
    // SAFETY: see `FileThreads::run`.
    let result = unsafe {
        match call {
            Call::Read(into, len, at) => libc::pread(file, into.cast(), len, at as libc::off_t),
            Call::Write(from, len, at) => libc::pwrite(file, from.cast(), len, at as libc::off_t),
            Call::SyncData => libc::fdatasync(file) as isize,
        }
    };
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// The result of a call that has begun.
pub(crate) struct RunningCall {
    threads: Rc<FileThreads>,
    /// Until the result is taken.
    slot: Option<usize>,
}

impl Future for RunningCall {
    type Output = io::Result<usize>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let number = self.slot.expect("a future is not polled after its end");
        let mut slots = self.threads.slots.borrow_mut();
        let Some(result) = slots[number].result.take() else {
            slots[number].waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        drop(slots);
        self.threads.free_slots.borrow_mut().push(number);
        self.slot = None;
        Poll::Ready(result)
    }
}

/// Only a runtime that ends drops a call. It cannot schedule tasks any more, so nobody is woken.
impl Drop for RunningCall {
    fn drop(&mut self) {
        let Some(slot) = self.slot else {
            return;
        };
        let (threads, mut wakers) = (&self.threads, Vec::new());
        let mut queues = threads.shared.lock();
        loop {
            threads.take_results(&mut queues, |waker| wakers.push(waker));
            if threads.slots.borrow()[slot].result.is_some() {
                break;
            }
            let woken = threads.shared.has_results.wait(queues);
            queues = woken.unwrap_or_else(PoisonError::into_inner);
        }
        // A waker may be the last owner of another task with a call.
        drop(queues);
    }
}
