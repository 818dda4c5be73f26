//! Where the helper threads of all cores wait for the [`Window`]. A core only uses one atomic number here.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex};

use highwater_base::disk::WriteClass;

use super::window::Window;
use crate::clock::monotonic_ns;

/// Bulk writes stay limited for so long after an urgent one.
const LIMITED_NS: u64 = 2_000_000_000;
const POISONED: &str = "a panic ends the process";

#[derive(Debug, Default)]
pub(crate) struct BulkGate {
    limited_until_ns: AtomicU64,
    /// Only the first thread of each line waits for the window. So pressing writes get about half of it,
    /// however many others wait.
    line: Mutex<()>,
    pressing_line: Mutex<()>,
    window: Mutex<Window>,
    has_room: Condvar,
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

    /// Blocks until some of `wanted` bytes may be written, and calls `write` with their number.
    pub fn pass<T>(&self, class: WriteClass, wanted: usize, write: impl FnOnce(usize) -> T) -> T {
        let bytes = self.wait(class, wanted);

        let began_ns = monotonic_ns();
        let result = write(bytes);
        let took_ns = monotonic_ns() - began_ns;

        self.window.lock().expect(POISONED).end(bytes, took_ns);
        self.has_room.notify_all();
        result
    }

    fn wait(&self, class: WriteClass, wanted: usize) -> usize {
        let line = match class {
            WriteClass::Pressing => &self.pressing_line,
            _ => &self.line,
        };
        let _first = line.lock().expect(POISONED);
        let mut window = self.window.lock().expect(POISONED);
        loop {
            if let Some(bytes) = window.begin(wanted) {
                return bytes;
            }
            window = self.has_room.wait(window).expect(POISONED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pressing_write_does_not_wait_in_the_line_of_the_others() {
        let gate = BulkGate::default();
        let _others = gate.line.lock().expect(POISONED);
        assert_eq!(gate.pass(WriteClass::Pressing, 4096, |bytes| bytes), 4096);
    }
}
