//! Closes connections that hold memory for too long.
//!
//! | a connection is closed when | provided that |
//! |---|---|
//! | its large frame has not arrived within the timeout, from when it got its memory | |
//! | its large frame arrives too slowly for that timeout | a frame waits for memory |
//! | its party holds much receive memory | a party with little has waited for [`PATIENCE`] |
//! | its responses leave too slowly for that timeout | its party has to yield their memory (`unsent`) |
//!
//! Only the first rule applies to peers. The others count rounds and not time, so a core that was
//! unresponsive does not blame its clients.

mod unsent;

use std::cell::Cell;
use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_port::{CloseKind, CloseReason, ConnectionClass, Service};

use crate::clock::now;
use crate::connection::Connection;
use crate::core_state::Core;
use crate::signal::Signal;

const ROUND: Duration = Duration::from_millis(250);
const PATIENCE_ROUNDS: u32 = 12;
const PATIENCE: Duration = ROUND.saturating_mul(PATIENCE_ROUNDS);
/// How much later than its time a frame may be found late, as a share of that time.
const LOOKS_PER_TIMEOUT: u32 = 4;
/// Connections that one rule closes in a round, which other requests wait for.
const CLOSED_PER_ROUND_MAX: usize = 128;
/// The same while only parties that hold much memory wait for more.
const CLOSED_FOR_HEAVY_MAX: usize = 8;

/// The progress of a connection in one direction.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    moved_bytes: Cell<usize>,
    slow_rounds: Cell<u32>,
}

impl Pace {
    #[inline]
    pub fn add(&self, bytes: usize) {
        self.moved_bytes.update(|it| it.wrapping_add(bytes));
    }

    pub fn reset(&self) {
        self.moved_bytes.set(0);
        self.slow_rounds.set(0);
    }

    /// Counts a round. True after [`PATIENCE`] at a rate too low to move `bytes` in `timeout`.
    fn observe(&self, bytes: usize, timeout: Duration) -> bool {
        let required = bytes as f64 * PATIENCE.div_duration_f64(timeout);
        if self.moved_bytes.get() as f64 > required || mutant("A73") {
            self.reset();
        }
        self.slow_rounds.update(|it| it.saturating_add(1));
        self.slow_rounds.get() > PATIENCE_ROUNDS
    }
}

/// The large frame that a connection is receiving, or that the service has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct LargeFrame {
    /// When it got its memory.
    began_ns: Cell<Option<u64>>,
    /// Its size while the reader waits for the client, and otherwise 0.
    awaited_bytes: Cell<usize>,
    pace: Pace,
}

impl LargeFrame {
    pub fn awaited_bytes(&self) -> usize {
        self.awaited_bytes.get()
    }

    #[inline]
    pub fn received(&self, bytes: usize) {
        self.awaited_bytes.set(0);
        self.pace.add(bytes);
    }
}

/// Tells the task of one core when there is something to watch.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    large_frames: Cell<usize>,
    pub watch: Signal,
}

impl Stalls {
    /// Notes the size of the large frame for which a connection is about to read, if there is one.
    #[inline]
    pub fn note(&self, frame: &LargeFrame, bytes: Option<usize>) {
        frame.awaited_bytes.set(bytes.unwrap_or(0));
        if bytes.is_some() == frame.began_ns.get().is_some() {
            return;
        }
        if bytes.is_some() {
            frame.began_ns.set(Some(now().monotonic_ns));
            frame.pace.reset();
            self.large_frames.update(|it| it + 1);
            self.watch.set();
        } else {
            frame.began_ns.set(None);
            self.large_frames.update(|it| it - 1);
        }
    }
}

/// No event announces a shortage on another core, or the reset of a connection that is not read.
#[inline]
pub(crate) fn has_unsent_to_watch<S: Service>(core: &Core<S>) -> bool {
    core.send_budget.taken() > 0 || core.accounts.shared.holds_records()
}

pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    let timeout = core.config.frame_receive_timeout;
    let between_looks = timeout / LOOKS_PER_TIMEOUT;
    let mut look_at_ns = 0;
    let mut rounds = 0;
    loop {
        core.stalls.watch.wait().await;
        while core.stalls.large_frames.get() > 0 || has_unsent_to_watch(&core) {
            monoio::time::sleep(ROUND.min(between_looks)).await;
            if now().reached(look_at_ns) {
                look_at_ns = now().monotonic_ns + between_looks.as_nanos() as u64;
                close_late(&core, timeout);
            }
            free_receive_memory(&core, timeout);
            unsent::free_memory(&core, timeout);
            rounds = (rounds + 1) % PATIENCE_ROUNDS;
            if rounds == 0 && has_unsent_to_watch(&core) {
                unsent::close_broken(&core);
            }
            core.send_budget.wake();
        }
    }
}

fn is_older(frame: &LargeFrame, now_ns: u64, age: Duration) -> bool {
    frame
        .began_ns
        .get()
        .is_some_and(|began_ns| now_ns >= began_ns + age.as_nanos() as u64)
}

fn close_late<S: Service>(core: &Core<S>, timeout: Duration) {
    let now_ns = now().monotonic_ns;
    let connections = core.connections.borrow();
    for connection in connections
        .values()
        .filter(|it| is_older(&it.large_frame, now_ns, timeout))
    {
        let words = format!(
            "a frame of more than {} bytes did not arrive within {} ms",
            core.config.receive_buffer_bytes,
            timeout.as_millis()
        );
        let class = core.classes.of(connection.info.class);
        class.count(|counts| counts.frames_late += 1);
        connection.abort(CloseReason::of(CloseKind::Late, words));
    }
}

fn close<M>(connection: &Connection<M>, kind: CloseKind, why: &str) {
    let party = connection.account().party().clone();
    connection.abort(CloseReason::of(kind, format!("{party} {why}")));
}

fn free_receive_memory<S: Service>(core: &Core<S>, timeout: Duration) {
    let budget = &core.classes.of(ConnectionClass::Client).receive_budget;
    let Some(next) = budget.count_round() else {
        return;
    };
    let connections = core.connections.borrow();
    let holders = connections.values().filter(|it| {
        it.large_frame.began_ns.get().is_some()
            && it.info.class == ConnectionClass::Client
            && it.lease.bytes() > 0
    });
    let (mut stalled, mut moving): (Vec<_>, Vec<_>) = holders.partition(|it| {
        let bytes = it.large_frame.awaited_bytes.get();
        (bytes > 0 || it.is_choked()) && it.large_frame.pace.observe(bytes, timeout)
    });
    stalled.sort_by_key(|it| Reverse(it.lease.bytes()));
    stalled.truncate(if budget.is_heavy(&next) {
        CLOSED_FOR_HEAVY_MAX
    } else {
        CLOSED_PER_ROUND_MAX
    });
    for connection in &stalled {
        let why = "sends a large request too slowly while others wait for receive_buffers_mb";
        close(connection, CloseKind::Stalled, why);
    }
    if budget.is_heavy(&next) || next.rounds_waited.get() <= PATIENCE_ROUNDS || mutant("A75") {
        return;
    }
    let now_ns = now().monotonic_ns;
    let wanted = next.receive_queue.first_bytes();
    moving.retain(|it| {
        let account = it.account();
        budget.is_heavy(&account)
            && account.receiving.bytes() > next.receiving.bytes() + wanted
            && it.lease.common_bytes() > 0
            && is_older(&it.large_frame, now_ns, PATIENCE)
    });
    // The newest frames have the least to lose.
    moving.sort_by_key(|it| Reverse(it.large_frame.began_ns.get()));
    let mut room = budget.common_room()
        + stalled
            .iter()
            .map(|it| it.lease.common_bytes())
            .sum::<usize>();
    for connection in moving.into_iter().take(CLOSED_PER_ROUND_MAX) {
        if room >= wanted {
            break;
        }
        room += connection.lease.common_bytes();
        close(
            connection,
            CloseKind::Share,
            "holds more than its share of receive_buffers_mb while others wait",
        );
    }
}

/// Ends a closing client connection after [`PATIENCE`], whether or not its last responses have been read.
pub(crate) fn limit_closing<M: 'static>(connection: &Rc<Connection<M>>) {
    let watched = Rc::downgrade(connection);
    monoio::spawn(async move {
        monoio::time::sleep(PATIENCE).await;
        if let Some(connection) = watched.upgrade() {
            connection.shut_down();
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pace_that_would_miss_the_timeout_is_a_stall() {
        let timeout = ROUND * 480;
        for (bytes_per_round, stalls_in) in [(0, Some(12)), (900, Some(12)), (1100, None)] {
            let pace = Pace::default();
            let found = (0..480).position(|_| {
                pace.add(bytes_per_round);
                pace.observe(480_000, timeout)
            });
            assert_eq!(found, stalls_in, "{bytes_per_round} bytes a round");
        }
    }
}
