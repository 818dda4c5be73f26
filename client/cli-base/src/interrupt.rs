//! Ctrl-C and SIGTERM as a flag, for commands that have something to finish.

use std::cell::Cell;
use std::io::{IsTerminal, Write, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::CommandError;

/// How often a command that waits looks at the flag.
pub const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Set by the first signal; a second one ends the process at once.
#[derive(Debug)]
pub struct Interrupt {
    flag: Arc<AtomicBool>,
    is_noticed: Cell<bool>,
}

impl Interrupt {
    pub fn catch() -> Result<Interrupt, CommandError> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            let second = Arc::clone(&flag);
            let ends = signal_hook::flag::register_conditional_default(signal, second);
            ends.and_then(|_| signal_hook::flag::register(signal, Arc::clone(&flag)))
                .map_err(|error| {
                    CommandError::Failed(format!("cannot wait for Ctrl-C: {error}"))
                })?;
        }
        Ok(Interrupt {
            flag,
            is_noticed: Cell::new(false),
        })
    }

    /// Also takes the loss of the terminal as the first signal, unless `nohup` has turned that off.
    pub fn or_hang_up(self) -> Result<Interrupt, CommandError> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());

        if ignored.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) == 0) {
            signal_hook::flag::register(SIGHUP, Arc::clone(&self.flag)).map_err(|error| {
                CommandError::Failed(format!("cannot wait for a hang-up: {error}"))
            })?;
        }
        Ok(self)
    }

    pub fn has_come(&self) -> bool {
        let has_come = self.flag.load(Ordering::Relaxed);
        // The terminal has shown ^C, behind which neither our last words nor the prompt belong.
        if has_come && !self.is_noticed.replace(true) && stderr().is_terminal() {
            let _ = stderr().write_all(b"\n");
        }
        has_come
    }
}
