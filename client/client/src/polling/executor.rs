//! Runs the driver's tasks inside the caller's `poll`, so the polling client shares the driver's
//! connections, logins and retries.
//!
//! A client has a few tasks for each broker, so a turn simply looks at all of them. There is no table of
//! timers either: a sleep that is polled records its end as the deadline of the running task.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use super::sockets::{Sockets, Stream};
use crate::driver::{Runtime, on_thread, unless};

/// Tasks that wake each other get so many passes, and then wait for the next turn.
const PASSES_MAX: usize = 16;
const NEVER: Duration = Duration::MAX;

thread_local! {
    /// Set only during a call of an executor, so several clients can share a thread.
    static CURRENT: RefCell<Option<Rc<Shared>>> = const { RefCell::new(None) };
}

fn current<T>(act: impl FnOnce(&Shared) -> T) -> T {
    CURRENT.with_borrow(|shared| act(shared.as_ref().expect("tasks run inside their executor")))
}

/// What tasks reach through [`Polled`]. Its times count from `start`.
struct Shared {
    sockets: Rc<Sockets>,
    spawned: RefCell<Vec<Task>>,
    start: Instant,
    now: Cell<Duration>,
    /// The earliest end of a sleep in the running task.
    deadline: Cell<Duration>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    woken: Arc<Woken>,
    waker: Waker,
    deadline: Duration,
}

impl Task {
    fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::Relaxed)
    }

    fn run(&mut self, shared: &Shared) -> Poll<()> {
        self.woken.0.store(false, Ordering::Relaxed);
        shared.deadline.set(NEVER);
        let result = self
            .future
            .as_mut()
            .poll(&mut Context::from_waker(&self.waker));
        self.deadline = shared.deadline.get();
        result
    }
}

/// Restores the thread's previous executor, also after a panic.
pub(super) struct Entered(Option<Rc<Shared>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

pub(super) struct Executor {
    shared: Rc<Shared>,
    tasks: Vec<Task>,
}

impl Executor {
    #[allow(
        clippy::disallowed_methods,
        reason = "the executor is where time is read"
    )]
    pub fn new() -> io::Result<Executor> {
        let shared = Shared {
            sockets: Rc::new(Sockets::new()?),
            spawned: RefCell::default(),
            start: Instant::now(),
            now: Cell::default(),
            deadline: Cell::new(NEVER),
        };
        Ok(Executor {
            shared: Rc::new(shared),
            tasks: Vec::new(),
        })
    }

    /// Lets the caller spawn tasks until the result is dropped.
    pub fn enter(&self) -> Entered {
        Entered(CURRENT.replace(Some(Rc::clone(&self.shared))))
    }

    /// Does all that can be done now. If that is nothing, it waits up to `limit` for a socket or a timer.
    pub fn turn(&mut self, limit: Duration) {
        let _entered = self.enter();
        self.read_clock();

        // New records leave before anything else is looked at.
        let has_run = self.run_woken();
        if has_run || limit.is_zero() {
            self.shared.sockets.wait(Duration::ZERO);
        } else {
            let next = self.tasks.iter().map(|task| task.deadline).min();
            let until_next = next.unwrap_or(NEVER).saturating_sub(self.shared.now.get());
            self.shared.sockets.wait(limit.min(until_next));
            self.read_clock();
        }

        // Responses come before timeouts, because the caller may not have polled for a long time.
        self.run_woken();
        let now = self.shared.now.get();
        for task in self.tasks.iter().filter(|task| task.deadline <= now) {
            task.waker.wake_by_ref();
        }
        self.run_woken();
    }

    fn read_clock(&self) {
        self.shared.now.set(self.shared.start.elapsed());
    }

    /// Returns whether any task ran.
    fn run_woken(&mut self) -> bool {
        for pass in 0..PASSES_MAX {
            self.tasks.append(&mut self.shared.spawned.borrow_mut());
            if !self.tasks.iter().any(Task::is_woken) {
                return pass > 0;
            }
            self.tasks
                .retain_mut(|task| !task.is_woken() || task.run(&self.shared).is_pending());
        }
        true
    }
}

/// The runtime of the executor that the thread has entered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Polled;

impl Runtime for Polled {
    type Reader = Stream;
    type Writer = Stream;

    async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }

        // The system's resolver blocks.
        let name = address.to_owned();
        on_thread::<Polled, _>("resolver", move || {
            name.to_socket_addrs().map(Vec::from_iter)
        })
        .await?
    }

    async fn connect(address: SocketAddr) -> io::Result<(Stream, Stream)> {
        let sockets = current(|shared| Rc::clone(&shared.sockets));
        let stream = sockets.connect(address).await?;
        Ok((stream.clone(), stream))
    }

    fn spawn(task: impl Future<Output = ()> + 'static) {
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        let task = Task {
            future: Box::pin(task),
            waker: Waker::from(Arc::clone(&woken)),
            woken,
            deadline: NEVER,
        };
        current(|shared| shared.spawned.borrow_mut().push(task));
    }

    fn sleep(duration: Duration) -> impl Future<Output = ()> {
        let end = current(|shared| shared.now.get().saturating_add(duration));
        poll_fn(move |_| {
            current(|shared| {
                if shared.now.get() >= end {
                    return Poll::Ready(());
                }
                shared.deadline.set(shared.deadline.get().min(end));
                Poll::Pending
            })
        })
    }

    async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
        // `unless` polls its first argument first, so a result that is there wins over the limit.
        let mut result = None;
        unless(async { result = Some(future.await) }, Polled::sleep(limit)).await;
        result
    }
}
