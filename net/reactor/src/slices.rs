//! Work that can wait runs in slices of time, and the core serves new inputs between two of them.
//!
//! That is a client's request that is not urgent, and each step of a background job. Beside small appends
//! it is also each part of a client's large request or response. Disk completions, peers and urgent
//! requests never wait here, so one slice of each kind at most is ahead of them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use highwater_port::{ConnectionClass, Service};

use crate::clock::monotonic_ns;
use crate::core_state::Core;
use crate::parking::Parking;
use crate::signal::{Signal, yield_now};

/// A slice ends with the step that passes this time.
pub(crate) const SLICE_NS: u64 = 250_000;
/// The most that a core copies from or into a socket in one slice.
pub(crate) const SLICE_BYTES: usize = 256 << 10;
/// A smaller transfer needs no slice of its own.
const BULK_BYTES_MIN: usize = (64 << 10) + 1;
const STREAK_FRAMES_MAX: usize = 32;

/// The frames of one connection that are stepped in a row, before other tasks run.
#[derive(Default)]
pub(crate) struct Streak {
    frames: usize,
    began_ns: u64,
}

impl Streak {
    /// Counts a frame whose step began at `step_ns`, and returns whether the connection has to yield.
    pub fn ends_with(&mut self, step_ns: u64) -> bool {
        if self.frames == 0 {
            self.began_ns = step_ns;
        }
        self.frames += 1;

        let ends = self.frames == STREAK_FRAMES_MAX || step_ns >= self.began_ns + SLICE_NS;
        if ends {
            self.frames = 0;
        }
        ends
    }
}

/// The current slice of a core, and the work that waits for the next ones.
pub(crate) struct Slices<M> {
    spent_ns: Cell<u64>,
    /// Tasks in order of arrival: two per connection at most.
    line: RefCell<VecDeque<Rc<Signal>>>,
    /// The first task of the line takes it while it parks.
    parking: Cell<Option<Parking>>,
    /// The message of `Outbox::continue_later`. The service queues its jobs, so there is one at a time.
    job: Cell<Option<M>>,
    has_job: Signal,
}

impl<M> Slices<M> {
    pub fn new() -> Slices<M> {
        Slices {
            spent_ns: Cell::new(0),
            line: RefCell::default(),
            parking: Cell::new(Some(Parking::new().expect("an eventfd can be made"))),
            job: Cell::new(None),
            has_job: Signal::default(),
        }
    }

    /// Whether work may run without [`wait`].
    pub fn has_room(&self) -> bool {
        self.spent_ns.get() < SLICE_NS && self.line.borrow().is_empty()
    }

    /// Counts a step that has just ended against the slice.
    pub fn charge(&self, began_ns: u64) {
        let took_ns = monotonic_ns() - began_ns;
        self.spent_ns.update(|it| it + took_ns);
    }

    pub fn push_job(&self, message: M) {
        let earlier = self.job.replace(Some(message));
        assert!(earlier.is_none(), "a service awaits one slice at a time");
        self.has_job.set();
    }
}

/// Waits until the caller may step one request. `own` is used for nothing else meanwhile, and the
/// caller does not cancel the wait.
pub(crate) async fn wait<S: Service>(core: &Core<S>, own: &Rc<Signal>) {
    let slices = &core.slices;
    slices.line.borrow_mut().push_back(Rc::clone(own));
    if slices.line.borrow().len() > 1 {
        own.wait().await;
    }

    if slices.spent_ns.get() >= SLICE_NS {
        let parking = slices.parking.take();
        let mut parking = parking.expect("only the first of the line parks");
        serve_inputs(core, &mut parking).await;
        slices.parking.set(Some(parking));
        slices.spent_ns.set(0);
    }

    // The next task runs when the caller has done its step.
    let mut line = slices.line.borrow_mut();
    line.pop_front();
    if let Some(next) = line.front() {
        next.set();
    }
}

fn limits_transfers<S: Service>(core: &Core<S>, class: ConnectionClass) -> bool {
    class == ConnectionClass::Client && core.device.has_small_appends(core.last_activity_ns.get())
}

/// The most that one call on a socket of this class may transfer.
pub(crate) fn transfer_bytes_max<S: Service>(core: &Core<S>, class: ConnectionClass) -> usize {
    match limits_transfers(core, class) {
        true => SLICE_BYTES,
        false => usize::MAX,
    }
}

/// Whether so many bytes are transferred in slices. Many connections would otherwise copy megabytes in
/// one turn.
pub(crate) fn is_bulk<S: Service>(core: &Core<S>, class: ConnectionClass, bytes: usize) -> bool {
    bytes >= BULK_BYTES_MIN && limits_transfers(core, class)
}

/// [`wait`] for one call on a socket. It takes a whole slice, because the kernel may do its work later.
pub(crate) async fn wait_to_transfer<S: Service>(core: &Core<S>, own: &Rc<Signal>) {
    wait(core, own).await;
    core.slices.spent_ns.set(SLICE_NS);
}

async fn serve_inputs<S: Service>(core: &Core<S>, parking: &mut Parking) {
    let active_ns = core.last_activity_ns.get();

    parking.park().await;
    yield_now().await;

    // The writes of what has just run reach the kernel only with the next entry into the ring.
    if core.last_activity_ns.get() != active_ns {
        parking.park().await;
    }
}

/// The task that gives background jobs their slices. In the line, many clients would starve it.
pub(crate) async fn run_jobs<S: Service>(core: Rc<Core<S>>) {
    let slices = &core.slices;
    let mut parking = Parking::new().expect("an eventfd can be made");
    loop {
        let Some(message) = slices.job.take() else {
            slices.has_job.wait().await;
            continue;
        };

        // A job chooses the size of its steps, so each one is a slice.
        serve_inputs(&core, &mut parking).await;
        if core.stopped.get() {
            return;
        }

        core.step(|service, now, out| service.on_message(now, core.id, message, out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first two frames after which a connection yields.
    fn yields(frame_ns: u64) -> Vec<u64> {
        let mut streak = Streak::default();
        (1..)
            .filter(|it| streak.ends_with(it * frame_ns))
            .take(2)
            .collect()
    }

    #[test]
    fn a_connection_yields_after_many_cheap_frames_or_few_costly_ones() {
        assert_eq!(yields(1), [32, 64]);
        assert_eq!(yields(SLICE_NS), [2, 4]);
    }
}
