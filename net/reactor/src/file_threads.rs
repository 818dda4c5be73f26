//! The helper threads of a core, for calls that may sleep in the filesystem: opens, syncs, some writes,
//! and under epoll all reads and writes.
//!
//! The core hands a call to an idle thread through one atomic pointer, so it neither locks nor allocates.
//! A thread that gets its first call starts the next one. The tasks that make calls limit their number.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::ptr::null_mut;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::task::{Poll, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use highwater_base::CoreId;

use crate::mailbox::Doorbell;
use crate::pinning::spawn_io_thread;
use crate::readiness::BellReader;
use crate::signal::Signal;
use crate::topology::Cpu;

/// Of one core. Further calls wait.
const THREADS_MAX: usize = 64;

type Call<'a> = &'a mut (dyn FnMut() + Send);

/// What a core and one thread share.
#[derive(Default)]
struct Helper {
    /// Set once the thread exists.
    thread: OnceLock<Thread>,
    /// The core sets it to a [`Call`], and the thread resets it when the call has ended.
    call: AtomicPtr<()>,
}

struct Shared {
    helpers: [Helper; THREADS_MAX],
    /// Rung when a call has ended or a thread has started.
    bell: Doorbell,
    is_closed: AtomicBool,
    core: CoreId,
    /// Where the threads run; if empty, wherever their core may.
    cpus: Vec<Cpu>,
}

/// A core's view of its threads.
pub(crate) struct FileThreads {
    shared: Arc<Shared>,
    /// One bit for each thread that a task is using.
    taken: Cell<u64>,
    ended: [Signal; THREADS_MAX],
    /// Tasks that have found no idle thread.
    waiting: RefCell<Vec<Waker>>,
}

thread_local! {
    static THREADS: RefCell<Option<Rc<FileThreads>>> = const { RefCell::new(None) };
}

impl FileThreads {
    /// Starts the first thread of this core, and the task that notices the ends of calls.
    pub fn start(core: CoreId, cpus: Vec<Cpu>) -> io::Result<()> {
        let shared = Arc::new(Shared {
            helpers: std::array::from_fn(|_| Helper::default()),
            bell: Doorbell::new()?,
            is_closed: AtomicBool::new(false),
            core,
            cpus,
        });
        let mut bell = BellReader::new(&shared.bell)?;
        shared.add_thread(0)?;

        let threads = Rc::new(FileThreads {
            shared,
            taken: Cell::new(0),
            ended: std::array::from_fn(|_| Signal::default()),
            waiting: RefCell::new(Vec::with_capacity(2 * THREADS_MAX)),
        });
        THREADS.set(Some(Rc::clone(&threads)));
        monoio::spawn(async move {
            loop {
                bell.wait().await;
                threads.wake_callers();
                threads.wake_waiting();
            }
        });
        Ok(())
    }

    /// Whether a call of this core is under way.
    pub fn is_busy() -> bool {
        THREADS.with_borrow(|threads| threads.as_ref().is_some_and(|it| it.taken.get() != 0))
    }

    /// Whether a call of this core would begin at once.
    pub fn has_idle() -> bool {
        THREADS.with_borrow(|threads| threads.as_ref().is_some_and(|it| it.first_idle().is_some()))
    }

    /// Runs `work` on a helper thread.
    ///
    /// # Safety
    /// The future is not leaked while `work` borrows anything. Dropping it waits for the call.
    pub async unsafe fn run<T: Send>(work: impl FnOnce() -> T + Send) -> T {
        let threads = THREADS.with_borrow(Option::clone);
        let threads = threads.expect("a core has started its threads");
        let number = threads.take_idle().await;

        let (mut work, mut result) = (Some(work), None);
        let mut call: Call<'_> = &mut || result = work.take().map(|work| work());
        let running = threads.shared.helpers[number].begin(&mut call);
        threads.ended[number].wait().await;
        drop(running);

        threads.taken.update(|it| it & !(1 << number));
        threads.wake_waiting();
        result.expect("the call has ended")
    }

    /// Prefers the first threads, so that no more start than were ever needed at once.
    fn first_idle(&self) -> Option<usize> {
        let number = self.taken.get().trailing_ones() as usize;
        let has_started = self.shared.helpers.get(number)?.thread.get().is_some();
        has_started.then_some(number)
    }

    async fn take_idle(&self) -> usize {
        poll_fn(|context| {
            if let Some(number) = self.first_idle() {
                self.taken.update(|it| it | 1 << number);
                return Poll::Ready(number);
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn wake_callers(&self) {
        let mut rest = self.taken.get();
        while rest != 0 {
            let number = rest.trailing_zeros() as usize;
            rest &= rest - 1;
            if self.shared.helpers[number].is_idle() {
                self.ended[number].set();
            }
        }
    }

    fn wake_waiting(&self) {
        let mut waiting = self.waiting.borrow_mut();
        if !waiting.is_empty() {
            waiting.drain(..).for_each(Waker::wake);
        }
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::Release);
        self.shared.helpers.iter().for_each(Helper::wake);
    }
}

impl Helper {
    fn is_idle(&self) -> bool {
        self.call.load(Ordering::Acquire).is_null()
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    fn begin<'a>(&'a self, call: &'a mut Call<'_>) -> RunningCall<'a> {
        self.call
            .store(std::ptr::from_mut(call).cast(), Ordering::Release);
        self.wake();
        RunningCall(self)
    }
}

/// Keeps a call borrowed until its thread is done with it.
struct RunningCall<'a>(&'a Helper);

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        // Only a runtime that ends drops a call that is still running.
        while !self.0.is_idle() {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Shared {
    fn add_thread(self: &Arc<Shared>, number: usize) -> io::Result<()> {
        let shared = Arc::clone(self);
        let name = format!("file-io-{}", self.core);
        let started = spawn_io_thread(name, self.cpus.clone(), move || shared.serve(number))?;

        self.helpers[number]
            .thread
            .get_or_init(|| started.thread().clone());
        self.bell.count_one();
        Ok(())
    }

    fn serve(self: &Arc<Shared>, number: usize) {
        let (own, next) = (&self.helpers[number], self.helpers.get(number + 1));
        while !self.is_closed.load(Ordering::Acquire) {
            let call = own.call.load(Ordering::Acquire);
            if call.is_null() {
                thread::park();
                continue;
            }

            if next.is_some_and(|it| it.thread.get().is_none())
                && let Err(error) = self.add_thread(number + 1)
            {
                warn_of_thread_limit(&error);
            }

            // SAFETY: `RunningCall` keeps the call valid and exclusively borrowed until the store below.
            unsafe { (*call.cast::<Call<'_>>())() };
            own.call.store(null_mut(), Ordering::Release);
            self.bell.count_one();
        }
    }
}

fn warn_of_thread_limit(error: &io::Error) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(%error, "cannot start another thread, so disk I/O is slower and name lookups may \
            fail; raise the limit on threads (ulimit -u, TasksMax= in systemd, --pids-limit in Docker)");
    });
}
