//! Wake-ups within one core: a flag with one waiter, and a yield.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use crate::clock::monotonic_ns;
use crate::parking::Parking;

/// A flag that one task waits for. Setting it before the wait is not lost.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    set: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Signal {
    /// Raises the flag.
    pub fn set(&self) {
        if !self.set.replace(true)
            && let Some(waiter) = self.waiter.borrow_mut().take()
        {
            waiter.wake();
        }
    }

    pub fn is_set(&self) -> bool {
        self.set.get()
    }

    /// Lowers the flag without waiting.
    pub fn clear(&self) {
        self.set.set(false);
    }

    /// Waits for the flag and lowers it.
    pub async fn wait(&self) {
        poll_fn(|context| self.poll(context)).await;
    }

    /// [`Signal::wait`] for a flag that cannot be borrowed across an `await`.
    pub fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.set.replace(false) {
            return Poll::Ready(());
        }
        let mut waiter = self.waiter.borrow_mut();
        if !waiter
            .as_ref()
            .is_some_and(|known| known.will_wake(context.waker()))
        {
            *waiter = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

/// Tasks of one thread that another task wakes together.
#[derive(Default)]
pub(crate) struct WaitList {
    tasks: RefCell<Vec<Waker>>,
    any: Signal,
}

impl WaitList {
    fn with_capacity(tasks: usize) -> WaitList {
        WaitList {
            tasks: RefCell::new(Vec::with_capacity(tasks)),
            any: Signal::default(),
        }
    }

    pub fn push(&self, context: &Context<'_>) {
        self.tasks.borrow_mut().push(context.waker().clone());
        self.any.set();
    }

    /// Ready once a task has been pushed.
    pub fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        self.any.poll(context)
    }

    /// Wakes the tasks. `spare` is an empty vector that lends its memory.
    pub fn wake_all(&self, spare: &mut Vec<Waker>) {
        self.any.clear();
        std::mem::swap(spare, &mut *self.tasks.borrow_mut());
        spare.drain(..).for_each(Waker::wake);
    }
}

/// A task may yield for the first time long after the start, when a step happens to be slow. Room for so
/// many is therefore reserved.
const YIELDED_RESERVED: usize = 64;

thread_local! {
    /// Tasks that let others run first.
    static YIELDED: WaitList = WaitList::with_capacity(YIELDED_RESERVED);
}

/// Lets every other ready task of the core run first; needs [`wake_yielded`] on the same thread.
///
/// A task that wakes itself would be put at the front of monoio's queue, before all others.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    poll_fn(|context| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        YIELDED.with(|list| list.push(context));
        Poll::Pending
    })
    .await;
}

/// The task that wakes those that yielded: woken by them, it comes behind everything ready then. It
/// parks up to once a millisecond, so tasks that keep yielding do not stop the runtime's timers.
pub(crate) async fn wake_yielded() {
    let mut parking = Parking::new().expect("an eventfd can be made");
    let mut tasks = Vec::with_capacity(YIELDED_RESERVED);
    loop {
        poll_fn(|context| YIELDED.with(|list| list.poll(context))).await;
        parking.pass_by(monotonic_ns()).await;
        YIELDED.with(|list| list.wake_all(&mut tasks));
    }
}
