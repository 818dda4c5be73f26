//! A clean stop. A member of a cluster first transfers its leaderships (Kafka's controlled shutdown).
//!
//! ```text
//! draining ─▶ transferring ─▶ awaiting leaders ─▶ redirecting ─▶ flushing ─▶ stopped
//! ```
//! New produce requests stay in their sockets until others lead, and those that were taken are committed
//! first. So no record is both stored and refused, and every refusal can name the new leader (KIP-951). One
//! that is named before it leads would refuse as well, and the client would back off for 200 ms.

use highwater_base::Now;

/// The timeout of each phase.
const DRAIN_MS: u64 = 300;
const TRANSFER_MS: u64 = 1_200;
const AWAIT_LEADERS_MS: u64 = 100;
/// How long clients are redirected to the new leaders before their connections close.
const REDIRECT_MS: u64 = 150;
/// How long a flushed core waits for the responses that other cores owe its clients.
const OTHER_CORES_MS: u64 = 500;

/// How far a shard has come in stopping. The numbers are deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Serving,
    Draining(u64),
    Transferring(u64),
    AwaitingLeaders(u64),
    Redirecting(u64),
    /// The shard accepts no request, and the store writes what it has.
    Flushing,
    /// Everything is on disk.
    Flushed(u64),
    Stopped,
}

/// What the phases of a controlled shutdown wait for.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub is_drained: bool,
    pub is_transferred: bool,
    pub has_new_leaders: bool,
}

impl Stop {
    /// The first phase of a controlled shutdown.
    #[must_use]
    pub fn draining(now: Now) -> Stop {
        Stop::Draining(now.plus_ms(DRAIN_MS))
    }

    /// The store has finished.
    #[must_use]
    pub fn flushed(now: Now) -> Stop {
        Stop::Flushed(now.plus_ms(OTHER_CORES_MS))
    }

    /// Whether the shard accepts requests and input from other nodes.
    #[must_use]
    pub fn is_active(self) -> bool {
        !matches!(self, Stop::Flushing | Stop::Flushed(_) | Stop::Stopped)
    }

    /// Whether produce requests wait for other leaders.
    #[must_use]
    pub fn holds_produces(self) -> bool {
        matches!(
            self,
            Stop::Draining(_) | Stop::Transferring(_) | Stop::AwaitingLeaders(_)
        )
    }

    /// When the current phase times out.
    #[must_use]
    pub fn deadline_ns(self) -> Option<u64> {
        match self {
            Stop::Draining(at_ns)
            | Stop::Transferring(at_ns)
            | Stop::AwaitingLeaders(at_ns)
            | Stop::Redirecting(at_ns)
            | Stop::Flushed(at_ns) => Some(at_ns),
            Stop::Serving | Stop::Flushing | Stop::Stopped => None,
        }
    }

    /// The next phase, if the current one is complete or has timed out.
    #[must_use]
    pub fn next(self, now: Now, progress: Progress) -> Option<Stop> {
        let (is_complete, next) = match self {
            Stop::Draining(_) => (
                progress.is_drained,
                Stop::Transferring(now.plus_ms(TRANSFER_MS)),
            ),
            Stop::Transferring(_) => (
                progress.is_transferred,
                Stop::AwaitingLeaders(now.plus_ms(AWAIT_LEADERS_MS)),
            ),
            Stop::AwaitingLeaders(_) => (
                progress.has_new_leaders,
                Stop::Redirecting(now.plus_ms(REDIRECT_MS)),
            ),
            Stop::Redirecting(_) => (false, Stop::Flushing),
            Stop::Flushed(_) => (progress.is_drained, Stop::Stopped),
            Stop::Serving | Stop::Flushing | Stop::Stopped => return None,
        };
        (is_complete || now.reached(self.deadline_ns()?)).then_some(next)
    }
}
