//! The coordinator's count of its memory, compared with the allocator's.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use highwater_base::allowance::NodeLimit;
use highwater_base::coordinator::{Ticket, WriteId};
use highwater_base::{Now, Offset};
use highwater_transactions::{Action, Config, Coordinator, Limits, Request};

/// Counts each thread's live bytes, with the header and rounding of a usual `malloc`.
struct Counting;

thread_local! {
    static LIVE_BYTES: Cell<isize> = const { Cell::new(0) };
}

fn count(layout: Layout, sign: isize) {
    let bytes = (layout.size() + 8).next_multiple_of(16) as isize;
    LIVE_BYTES.set(LIVE_BYTES.get() + sign * bytes);
}

// SAFETY: every call is passed on to the system allocator unchanged, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout, 1);
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(layout, -1);
        // SAFETY: `memory` came from the system allocator.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn the_counted_bytes_are_the_heap_in_use() {
    let config = Config {
        partitions: 1,
        timeout_max_ms: 1,
        id_expiration_ms: 1,
        epoch_max: 1,
        rewrite_records_min: 1,
    };
    let limits = Limits {
        ids: NodeLimit::of_one_core(1 << 30),
        bytes: NodeLimit::of_one_core(1 << 30),
    };
    let now = Now {
        monotonic_ns: 1,
        wall_ms: 1,
    };
    let before = LIVE_BYTES.get();
    let mut coordinator = Coordinator::new(config, limits);
    coordinator.supply(now, 0..10_000, &mut Vec::new());
    coordinator.begin_loading(0);
    coordinator.finish_loading(now, 0, 0, None, &mut Vec::new());
    // Ascending keys leave the trees emptiest.
    for number in 0..5000 {
        let out = &mut Vec::new();
        let action = Action::Init {
            timeout_ms: 1,
            resumes: None,
        };
        coordinator.handle(
            now,
            Ticket(0),
            Request::new(&format!("sink-{number:04}"), action),
            out,
        );
        coordinator.end_turn(now, out);
        coordinator.committed(now, 0, (WriteId(number), Offset(number as i64)), out);
    }
    let counted = coordinator.bytes() as isize;
    let real = LIVE_BYTES.get() - before;
    assert!(
        (real..real * 5 / 4).contains(&counted),
        "{counted} counted, {real} in use"
    );
}
