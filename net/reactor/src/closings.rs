//! Why connections end: every end of a client's connection is counted by its kind, and one that
//! neither the other end nor the network has brought about is in the log, with the address of the
//! other end. Clients that come back at once, by the thousand, must not fill the log: what is
//! beyond a few lines in ten seconds is only counted.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;

use highwater_port::{CloseKind, CloseReason, ConnectionClass, ConnectionInfo};

use crate::class::Full;
use crate::clock::now;

/// Lines in one interval.
const LINES_MAX: u64 = 10;
const INTERVAL_NS: u64 = 10_000_000_000;

/// Lets a few lines through in each interval and counts the others.
#[derive(Debug, Default)]
struct FewLines {
    began_ns: u64,
    written: u64,
    left_out: u64,
}

impl FewLines {
    /// Whether a line may be written now; with it, how many were left out since the last one.
    fn admit(&mut self, now_ns: u64) -> Option<u64> {
        if now_ns.saturating_sub(self.began_ns) >= INTERVAL_NS {
            self.began_ns = now_ns;
            self.written = 0;
        }
        if self.written >= LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

thread_local! {
    static COUNTS: Cell<[u64; CloseKind::ALL.len()]> = const { Cell::new([0; CloseKind::ALL.len()]) };
    static CLOSED: RefCell<FewLines> = RefCell::default();
    static REFUSED: RefCell<FewLines> = RefCell::default();
    static DROPPED: RefCell<FewLines> = RefCell::default();
}

/// Notes the end of a connection of this core.
pub(crate) fn closed(info: &ConnectionInfo, reason: &CloseReason) {
    let (kind, peer) = (reason.kind(), info.peer);
    if info.class == ConnectionClass::Client {
        COUNTS.with(|counts| {
            let mut now = counts.get();
            now[kind as usize] += 1;
            counts.set(now);
        });
    }
    if matches!(kind, CloseKind::Client | CloseKind::Network) {
        tracing::debug!(%peer, %reason, "connection closed");
        return;
    }
    let admitted = CLOSED.with(|lines| lines.borrow_mut().admit(now().monotonic_ns));
    if let Some(left_out) = admitted {
        tracing::info!(%peer, %reason, left_out, "closed a connection");
    }
}

/// Notes that a connection was refused because there are too many.
pub(crate) fn refused(peer: SocketAddr, Full(setting, limit): Full) {
    let admitted = REFUSED.with(|lines| lines.borrow_mut().admit(now().monotonic_ns));
    if let Some(left_out) = admitted {
        tracing::warn!(%peer, setting, limit, left_out, "connection refused: too many");
    }
}

/// Clients' connections of this thread's core that ended, in the order of [`CloseKind::ALL`].
pub(crate) fn counted() -> [u64; CloseKind::ALL.len()] {
    COUNTS.with(Cell::get)
}

/// Notes a datagram that is not from a node of this cluster, as far as this node can tell.
pub(crate) fn dropped_datagram(peer: SocketAddr, reason: &str) {
    if let Some(left_out) = DROPPED.with_borrow_mut(|lines| lines.admit(now().monotonic_ns)) {
        tracing::warn!(%peer, reason, left_out, "dropped a datagram");
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_come_back_at_once_do_not_fill_the_log() {
        let mut lines = FewLines::default();
        let begin = 5 * INTERVAL_NS;
        let written = (0..1000).filter(|at| lines.admit(begin + at).is_some());
        assert_eq!(written.count() as u64, LINES_MAX);
        assert_eq!(lines.admit(begin + INTERVAL_NS), Some(1000 - LINES_MAX));
        assert_eq!(lines.admit(begin + INTERVAL_NS + 1), Some(0));
    }

    #[test]
    fn every_end_of_a_client_is_counted_by_its_kind() {
        let client = ConnectionInfo::in_memory();
        closed(&client, &CloseReason::of(CloseKind::Tls, "it speaks TLS"));
        closed(&client, &CloseReason::new("nonsense"));
        let peer = ConnectionInfo {
            class: ConnectionClass::Peer,
            ..client
        };
        closed(&peer, &CloseReason::new("nonsense"));
        let counted = CloseKind::ALL.into_iter().zip(counted());
        let counted: Vec<_> = counted.filter(|one| one.1 > 0).collect();
        assert_eq!(counted, [(CloseKind::Tls, 1), (CloseKind::Request, 1)]);
    }
}
