//! Produced bytes that wait for the disk, and the connections that wait, unread, because there are too
//! many: the tail cache is for what is being written, and a producer that is faster than the disk is
//! slowed down at its socket.
//!
//! Light producers must not wait for heavy ones, whose records may take seconds. So half as much again is
//! kept for connections with a few small requests.

use highwater_port::{ConnectionId, Outbox};

use crate::base::message::Message;

/// Produce requests are taken while fewer bytes than the tail cache divided by this wait for the
/// disk. All append windows together grow to at most a quarter of it, too.
const SHARES: usize = 4;
/// A light producer has no larger requests, and no more of them in flight.
const LIGHT_BYTES_MAX: usize = 64 << 10;
const LIGHT_REQUESTS_MAX: usize = 5;

/// See the module.
#[derive(Debug)]
pub struct Backlog {
    bytes: usize,
    bytes_max: usize,
    /// With the size of the request that waits.
    waiting: Vec<(ConnectionId, usize)>,
}

impl Backlog {
    /// Nothing waits; `cache_bytes` is the size of the tail cache.
    #[must_use]
    pub fn new(cache_bytes: usize) -> Backlog {
        Backlog {
            bytes: 0,
            bytes_max: cache_bytes / SHARES,
            waiting: Vec::new(),
        }
    }

    /// Bytes that wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Beyond so many no produce request is taken.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Connections that wait.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.waiting.len()
    }

    /// Whether a request has to wait. `in_flight` counts the other requests of its connection.
    #[inline]
    pub fn holds_back(&self, bytes: usize, in_flight: impl FnOnce() -> usize) -> bool {
        self.is_full()
            && !(self.has_spare_room()
                && bytes <= LIGHT_BYTES_MAX
                && in_flight() < LIGHT_REQUESTS_MAX)
    }

    fn has_spare_room(&self) -> bool {
        self.bytes <= self.bytes_max + self.bytes_max / 2
    }

    /// Whether heavy producers have to wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Bytes begin to wait.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// They are on disk, or given up.
    pub fn remove(&mut self, bytes: usize) {
        assert!(bytes <= self.bytes, "nobody waits twice for the same bytes");
        self.bytes -= bytes;
    }

    /// A connection's produce request was not taken; it comes again when the connection is resumed.
    pub fn defer(&mut self, connection: ConnectionId, bytes: usize) {
        self.waiting.push((connection, bytes));
    }

    /// Resumes all connections once half of the room is free, and light ones as soon as they may go on.
    #[inline]
    pub fn resume(&mut self, in_flight: impl Fn(ConnectionId) -> usize, out: &mut Outbox<Message>) {
        if self.waiting.is_empty() || !self.has_spare_room() {
            return;
        }
        let is_roomy = self.bytes <= self.bytes_max / 2;
        let may_go = |(id, bytes): &mut (ConnectionId, usize)| {
            is_roomy || *bytes <= LIGHT_BYTES_MAX && in_flight(*id) < LIGHT_REQUESTS_MAX
        };
        self.waiting
            .extract_if(.., may_go)
            .for_each(|(id, _)| out.resume(id));
    }
}

#[cfg(test)]
mod tests {
    use highwater_port::Command;

    use super::*;

    #[test]
    fn light_producers_pass_a_full_backlog_up_to_a_second_limit() {
        let (mut backlog, mut out) = (Backlog::new(4_000), Outbox::default());
        backlog.add(1_001);
        assert!(!backlog.holds_back(100, || 4));
        assert!(backlog.holds_back(100, || 5) && backlog.holds_back(1 << 20, || 0));
        backlog.defer(ConnectionId(1), 1 << 20);
        backlog.defer(ConnectionId(2), 100);
        backlog.resume(|_| 0, &mut out);
        assert!(matches!(
            out.take_commands()[..],
            [Command::Resume(ConnectionId(2))]
        ));
        backlog.add(500);
        assert!(backlog.holds_back(100, || 0));
    }
}
