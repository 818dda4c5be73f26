//! Where the helper threads of all cores wait for the [`Window`]. A core only uses one atomic number here.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};
use std::thread::{self, Thread};

use highwater_base::disk::WriteClass;

use super::window::Window;
use crate::clock::monotonic_ns;

/// Bulk writes stay limited for so long after an urgent one.
const LIMITED_NS: u64 = 2_000_000_000;
const POISONED: &str = "a panic ends the process";

/// The class of each line, in the order in which the lines get the window.
pub(crate) const LINES: [WriteClass; 2] = [WriteClass::Pressing, WriteClass::Bulk];

/// The index into [`LINES`] at which a write waits.
pub(crate) fn line_of(class: WriteClass) -> usize {
    usize::from(class != WriteClass::Pressing)
}

#[derive(Debug, Default)]
pub(crate) struct BulkGate {
    limited_until_ns: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    window: Window,
    /// The threads with pressing writes, and those with others. Only the first of each line may use the
    /// window. So pressing writes get about half of it, however many others wait.
    lines: [VecDeque<Waker>; 2],
}

/// Bytes that may be written now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slice {
    pub bytes: usize,
    began_ns: u64,
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

thread_local! {
    static UNPARK: Waker = Arc::new(Unpark(thread::current())).into();
}

impl BulkGate {
    /// An urgent write begins. Cores rarely store here, so they do not contend for the number.
    pub fn note_urgent(&self, now_ns: u64) {
        if self.limited_until_ns.load(Relaxed) < now_ns + LIMITED_NS * 3 / 4 {
            self.limited_until_ns.store(now_ns + LIMITED_NS, Relaxed);
        }
    }

    pub fn is_limited(&self, now_ns: u64) -> bool {
        now_ns < self.limited_until_ns.load(Relaxed)
    }

    /// Grants some of `wanted` bytes. After `None` the thread is in line, and has to ask again for this
    /// class whenever it is woken.
    pub fn try_begin(&self, class: WriteClass, wanted: usize, thread: &Waker) -> Option<Slice> {
        let State { window, lines } = &mut *self.state.lock().expect(POISONED);
        let line = &mut lines[line_of(class)];
        let is_own = |it: &Waker| it.data() == thread.data();

        if line.front().is_none_or(is_own)
            && let Some(bytes) = window.begin(wanted)
        {
            line.pop_front();
            line.front().inspect(|next| next.wake_by_ref());
            let began_ns = monotonic_ns();
            return Some(Slice { bytes, began_ns });
        }
        if !line.iter().any(is_own) {
            line.push_back(thread.clone());
        }
        None
    }

    /// The write of a slice has ended.
    pub fn end(&self, slice: Slice) {
        let took_ns = monotonic_ns() - slice.began_ns;
        let State { window, lines } = &mut *self.state.lock().expect(POISONED);
        window.end(slice.bytes, took_ns);
        lines
            .iter()
            .filter_map(VecDeque::front)
            .for_each(Waker::wake_by_ref);
    }

    /// Blocks until some of `wanted` bytes may be written, and calls `write` with their number.
    pub fn pass<T>(&self, class: WriteClass, wanted: usize, write: impl FnOnce(usize) -> T) -> T {
        let slice = loop {
            match UNPARK.with(|thread| self.try_begin(class, wanted, thread)) {
                Some(slice) => break slice,
                None => thread::park(),
            }
        };
        let result = write(slice.bytes);
        self.end(slice);
        result
    }
}

#[cfg(test)]
mod tests {
    use WriteClass::{Bulk, Pressing};

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicU64);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn threads_take_turns_and_a_pressing_write_has_a_line_of_its_own() {
        let gate = BulkGate::default();
        let wakes: [Arc<Wakes>; 3] = Default::default();
        let [first, second, third] = wakes.clone().map(Waker::from);
        let woken = || wakes.each_ref().map(|it| it.0.swap(0, Relaxed));

        // The first slices of a window run alone.
        let slice = gate.try_begin(Bulk, 4096, &first).expect("it is idle");
        assert!(gate.try_begin(Bulk, 4096, &second).is_none());
        assert!(gate.try_begin(Bulk, 4096, &first).is_none());
        gate.end(slice);
        assert_eq!(woken(), [0, 1, 0]);
        assert!(gate.try_begin(Bulk, 4096, &first).is_none());

        let slice = gate.try_begin(Pressing, 4096, &third);
        gate.end(slice.expect("its line is empty"));
        assert!(gate.try_begin(Bulk, 4096, &second).is_some());
        assert_eq!(woken(), [1, 1, 0]);
    }
}
