//! At the end of each turn, leaders read what their followers lack from the store.

use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::Incarnation;
use highwater_store::{LogId, ReadError, Store};

use super::{Replicas, view};
use crate::outbox::{Outbox, Sent, ToSend};

/// Bytes of batches in one piece for a follower, but at least one batch.
const SEND_BYTES_MAX: usize = 256 << 10;

impl Replicas {
    /// Gives followers what their logs lack, as far as their windows have room.
    pub fn end_turn(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        // Who has waited in line goes before those that would join it.
        while let Some(log) = self
            .windows
            .next()
            .or_else(|| self.catch_up.next(now))
            .or_else(|| self.with_news.pop())
        {
            let Some(entry) = self.entry(log) else {
                continue;
            };
            entry.has_news = false;
            let mut at = 0;
            while let Some(follower) = self.follower(log, at) {
                while self.send_more(now, store, log, follower, out) {}
                at += 1;
            }
            self.plan_wake(store, log);
        }
    }

    /// Whether a piece of a generation may go to a node now. If so, it counts against the throttle.
    pub(crate) fn admit_piece(&mut self, now: Now, stream: (LogId, NodeId), bytes: usize) -> bool {
        let counts = self.replica(stream.0).is_some_and(|it| it.counts(stream.1));
        let is_admitted = self.windows.allow_requested(stream.1)
            && (counts || self.throttle.allow(now, stream, bytes).is_some());
        if is_admitted && !counts {
            self.throttle.sent(now, stream, bytes);
        }
        is_admitted
    }

    /// Whether an operator's throttle limits what a follower is sent.
    #[must_use]
    pub fn is_throttled(&self, log: LogId, node: NodeId) -> bool {
        self.throttle.applies(log, node) && !self.replica(log).is_some_and(|it| it.counts(node))
    }

    /// The durable end that each follower has last reported, in any epoch.
    pub fn reported_ends(&self, log: LogId) -> impl Iterator<Item = (NodeId, Offset)> {
        self.replica(log)
            .into_iter()
            .flat_map(|it| it.reported_ends())
    }

    fn follower(&mut self, log: LogId, at: usize) -> Option<Incarnation> {
        self.entry(log)?.replica.followers().nth(at)
    }

    /// Sends one piece to a follower. False when it gets no more for now.
    fn send_more(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        follower: Incarnation,
        out: &mut Outbox,
    ) -> bool {
        let Some(Some(entry)) = self.entries.get_mut(log.0 as usize) else {
            return false;
        };
        let replica = &mut entry.replica;
        let next = replica.next_for(follower.node);
        let (Some(next), Some(epoch)) = (next, replica.leads()) else {
            return false;
        };
        let to = follower.node;
        let (stream, counts) = ((log, to), replica.counts(to));
        let catches_up = next < store.committed_end(log);
        if next >= store.log_end(log)
            || !self.windows.allow_log(now, stream, store, catches_up)
            || catches_up && !self.catch_up.allow(stream)
        {
            return false;
        }
        let bytes_max = match counts {
            true => SEND_BYTES_MAX,
            false => match self.throttle.allow(now, stream, SEND_BYTES_MAX) {
                Some(bytes_max) => bytes_max,
                None => return false,
            },
        };
        let first = out.pieces.len();
        match store.read_for_replication(log, next, bytes_max, &mut out.pieces) {
            Ok(read) if read.bytes > 0 => {
                let log_now = view(store, log);
                let committed = log_now.committed;
                let upto = read.next_offset;
                replica.sent(now.monotonic_ns, &log_now, to, upto, read.bytes);
                self.windows.sent(to, read.bytes);
                if catches_up {
                    self.catch_up.sent(now, stream, upto);
                }
                if !counts {
                    self.throttle.sent(now, stream, read.bytes);
                }
                let sent = Sent::Batches {
                    epoch,
                    first: next,
                    committed,
                    pieces: first..out.pieces.len(),
                };
                out.to_send.push(ToSend { to, log, sent });
                true
            }
            // It goes on when the store has found the place, or what is missing is there again.
            Ok(_) | Err(ReadError::Locating | ReadError::Hole { .. }) => false,
            Err(error) => {
                self.step(store, log, out, |replica, log, outputs| match error {
                    // Retention was faster: the follower is led anew, and begins where this log does.
                    ReadError::OutOfRange { .. } => {
                        replica.peer_up(now.monotonic_ns, log, follower, outputs);
                    }
                    // What it lacks is damaged here. Somebody else has to lead.
                    _ => replica.resign(outputs),
                });
                false
            }
        }
    }
}
