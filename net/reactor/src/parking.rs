//! Parking for no time at all.
//!
//! The runtime looks at its timers only when it parks, and it parks only when no task is ready. While
//! tasks keep a core busy by yielding, `signal::wake_yielded` awaits this: a read that completes at
//! once, so that the core goes into the kernel and comes straight back.

use std::io;

use crate::mailbox::Doorbell;
use crate::readiness::BellReader;

/// The resolution of the runtime's timers.
const INTERVAL_NS: u64 = 1_000_000;
/// A core that yields less often goes to sleep by itself, and parking would only add system calls.
const PASSES_MIN: u32 = 8;

/// One task's way to park.
pub(crate) struct Parking {
    bell: Doorbell,
    reader: BellReader,
    due_at_ns: u64,
    passes: u32,
}

impl Parking {
    pub fn new() -> io::Result<Parking> {
        let bell = Doorbell::new()?;
        let reader = BellReader::new(&bell)?;
        Ok(Parking {
            bell,
            reader,
            due_at_ns: 0,
            passes: 0,
        })
    }

    /// Parks if that is due.
    pub async fn pass_by(&mut self, now_ns: u64) {
        self.passes += 1;
        if now_ns < self.due_at_ns || self.passes < PASSES_MIN {
            return;
        }
        self.passes = 0;
        self.due_at_ns = now_ns + INTERVAL_NS;
        self.park().await;
    }

    /// Returns when the core has submitted its operations and has taken their completions.
    pub async fn park(&mut self) {
        self.bell.count_one();
        self.reader.wait().await;
    }
}
