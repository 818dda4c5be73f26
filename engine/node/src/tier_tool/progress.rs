//! Shows on standard error how far a restore or a verification is.

use std::cell::Cell;
use std::io::{Write, stderr};
use std::rc::Rc;

use highwater_cli_base::output::grouped;
use highwater_restore::Progress;

const INTERVAL_MS: u64 = 2_000;

/// Prints a line at the end of each step, and at intervals during a long one.
pub(super) fn on_stderr() -> Progress {
    let due_ns = Cell::new(highwater_reactor::now().plus_ms(INTERVAL_MS));
    Progress(Some(Rc::new(move |step, done, total| {
        let now = highwater_reactor::now();
        if done == total || now.reached(due_ns.get()) {
            due_ns.set(now.plus_ms(INTERVAL_MS));
            // A closed stream must not interrupt a restore.
            let _ = writeln!(
                stderr(),
                "{step}: {} of {}",
                grouped(done as u64),
                grouped(total as u64)
            );
        }
    })))
}
