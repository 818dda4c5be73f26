//! An open connection to another node, and what goes out on it with the next frame.

use std::collections::VecDeque;

use highwater_base::limits::IN_PLACE_BYTES_MIN;
use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::{Message, Partition};
use highwater_peer::{Frame, Lane, PieceName, Refusal};
use highwater_port::{ConnectionId, Outbox, SendPiece};

use crate::links::Process;

/// A frame with more batches than this leaves before the turn has ended.
const FRAME_BYTES_ENOUGH: usize = 1 << 20;
/// Where there is nothing to say, an empty frame says this often that this end is there.
const IDLE_MS: u64 = 100;
/// After this many bytes the other end is asked for a receipt.
const RECEIPT_BYTES: u64 = 128 << 10;
/// Marks a question as a request for a receipt. The other bits count the bytes sent.
pub const RECEIPT: u64 = 1 << 63;

/// What a link has sent and the other end has not confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub bytes: usize,
    /// When the oldest open receipt was requested.
    pub since_ns: Option<u64>,
}

/// What a receipt has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub bytes: usize,
    pub took_ns: u64,
    /// No earlier receipt was open when it was requested, so it has met no queue of this link's making.
    pub was_alone: bool,
}

/// See the module.
#[derive(Debug)]
pub struct Link {
    pub(crate) connection: ConnectionId,
    pub(crate) dialled_by: NodeId,
    /// The one at the other end.
    pub(crate) process: Process,
    /// Of the protocol: the highest that both ends know.
    pub version: u16,
    pub(crate) lane: Lane,
    frame: Frame,
    /// The batches that belong to the frame.
    batches: Vec<SendPiece>,
    /// When the next empty frame is due.
    idle_at_ns: u64,
    /// When the last byte arrived; `u64::MAX` once the link is being closed.
    heard_ns: u64,
    /// The link is closed after this much silence.
    pub(crate) timeout_ns: u64,
    sent_bytes: u64,
    confirmed_bytes: u64,
    confirmed_ns: u64,
    /// Open receipts, oldest first: the bytes sent before each, and its time.
    receipts: VecDeque<(u64, u64)>,
}

impl Link {
    pub(crate) fn new(
        connection: ConnectionId,
        dialled_by: NodeId,
        (process, version): (Process, u16),
        now: Now,
    ) -> Link {
        Link {
            connection,
            dialled_by,
            process,
            version,
            lane: Lane::default(),
            frame: Frame::default(),
            batches: Vec::new(),
            idle_at_ns: now.plus_ms(IDLE_MS),
            heard_ns: now.monotonic_ns,
            timeout_ns: 0,
            sent_bytes: 0,
            confirmed_bytes: 0,
            confirmed_ns: 0,
            receipts: VecDeque::new(),
        }
    }

    /// Whether it counts where `other` is there as well. Both ends come to the same answer.
    pub(crate) fn replaces(&self, other: &Link) -> bool {
        // Another disk takes the place of one that was lost.
        let (one, two) = (self.process, other.process);
        one.disk != two.disk
            || one.starts > two.starts
            || (one.starts == two.starts && self.dialled_by <= other.dialled_by)
    }

    /// Something about a partition of which both nodes have a replica.
    ///
    /// # Panics
    /// As [`Lane::encode`].
    pub fn message(&mut self, partition: Partition, message: &Message) {
        self.lane.encode(&mut self.frame, partition, message);
    }

    /// For everything that is not about one partition: reports, orders, ballots.
    pub fn frame(&mut self) -> &mut Frame {
        &mut self.frame
    }

    /// So many bytes of batches follow. Many get a frame of their own, which a follower receives in place.
    pub fn expect_batches<M>(&mut self, now: Now, bytes: usize, out: &mut Outbox<M>) {
        if bytes >= IN_PLACE_BYTES_MIN {
            self.flush(now, out);
        }
    }

    /// See [`Lane::sole_batches`].
    #[must_use]
    pub fn sole_batches(&self, head: &[u8], len: usize) -> Option<(Partition, usize)> {
        self.lane.sole_batches(head, len)
    }

    /// Whole batches of a log that this node leads, the first with offset `first`.
    ///
    /// # Panics
    /// As [`Lane::announce`].
    pub fn batches<M>(
        &mut self,
        now: Now,
        partition: Partition,
        (committed, first): (Offset, Offset),
        batches: impl Iterator<Item = SendPiece>,
        out: &mut Outbox<M>,
    ) {
        let before = self.batches.len();
        self.batches.extend(batches);
        let bytes = self.batches[before..].iter().map(SendPiece::len).sum();
        let frame = &mut self.frame;
        self.lane
            .announce(frame, partition, committed, (first, bytes));
        if bytes >= IN_PLACE_BYTES_MIN || frame.bytes() > FRAME_BYTES_ENOUGH {
            self.send(now, out);
        }
    }

    /// The answer to a node whose log is damaged from an offset on: what this one has there, if it is not
    /// damaged as well.
    pub fn found<M>(
        &mut self,
        now: Now,
        partition: Partition,
        from: Offset,
        batches: Option<impl Iterator<Item = SendPiece>>,
        out: &mut Outbox<M>,
    ) {
        let bytes = batches.map(|batches| {
            let before = self.batches.len();
            self.batches.extend(batches);
            self.batches[before..].iter().map(SendPiece::len).sum()
        });
        self.frame.found(partition, from, bytes);
        if self.frame.bytes() > FRAME_BYTES_ENOUGH {
            self.send(now, out);
        }
    }

    /// Sends a piece of a generation, or why there is none.
    pub fn piece<M>(
        &mut self,
        now: Now,
        (partition, name): (Partition, PieceName),
        bytes: Result<SendPiece, Refusal>,
        out: &mut Outbox<M>,
    ) {
        self.frame.piece(
            partition,
            name,
            bytes.as_ref().map(SendPiece::len).map_err(|it| *it),
        );
        self.batches.extend(bytes);
        if self.frame.bytes() > FRAME_BYTES_ENOUGH {
            self.send(now, out);
        }
    }

    /// The other end has sent something.
    pub(crate) fn hear(&mut self, now: Now) {
        self.heard_ns = self.heard_ns.max(now.monotonic_ns);
    }

    /// This core has not read its sockets for so long, which is no silence of the other end.
    pub(crate) fn excuse(&mut self, now: Now, stall_ns: u64) {
        let excused_ns = self.heard_ns.saturating_add(stall_ns);
        self.heard_ns = self.heard_ns.max(excused_ns.min(now.monotonic_ns));
    }

    /// Returns true once, when the other end has been silent for too long.
    pub(crate) fn time_out(&mut self, now: Now) -> bool {
        let is_silent = now.reached(self.heard_ns.saturating_add(self.timeout_ns));
        if is_silent {
            self.heard_ns = u64::MAX;
        }
        is_silent
    }

    /// Marks the link as being closed. Returns false if it already was.
    pub(crate) fn retire(&mut self) -> bool {
        std::mem::replace(&mut self.heard_ns, u64::MAX) != u64::MAX
    }

    /// The other end has answered a question with [`RECEIPT`].
    pub fn confirm(&mut self, now: Now, receipt: u64) -> Option<Delivery> {
        let (bytes_before, mut delivery) = (self.confirmed_bytes, None);
        while let Some((bytes, requested_ns)) = self.receipts.front().copied()
            && bytes <= receipt & !RECEIPT
        {
            self.receipts.pop_front();
            delivery = Some(Delivery {
                bytes: (bytes - bytes_before) as usize,
                took_ns: now.monotonic_ns.saturating_sub(requested_ns),
                was_alone: self.confirmed_ns <= requested_ns,
            });
            (self.confirmed_bytes, self.confirmed_ns) = (bytes, now.monotonic_ns);
        }
        delivery
    }

    /// Sends what is there and asks for a receipt, however little it is.
    pub fn request_receipt<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        self.send_with_receipt_from(0, now, out);
    }

    /// It leaves out the bytes after the last request for a receipt.
    pub(crate) fn backlog(&self) -> Backlog {
        Backlog {
            bytes: (self.requested_bytes() - self.confirmed_bytes) as usize,
            since_ns: self.receipts.front().map(|it| it.1),
        }
    }

    fn requested_bytes(&self) -> u64 {
        self.receipts.back().map_or(self.confirmed_bytes, |it| it.0)
    }

    /// Sends what is there.
    pub(crate) fn flush<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        if !self.frame.is_empty() {
            self.idle_at_ns = now.plus_ms(IDLE_MS);
            self.send(now, out);
        }
    }

    /// Sends an empty frame when nothing else was sent for a while.
    pub(crate) fn tick<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        if now.reached(self.idle_at_ns) {
            self.idle_at_ns = now.plus_ms(IDLE_MS);
            self.send(now, out);
        }
    }

    /// When [`Link::tick`] has something to do, or the other end is given up.
    pub(crate) fn deadline_ns(&self) -> u64 {
        self.idle_at_ns
            .min(self.heard_ns.saturating_add(self.timeout_ns))
    }

    fn send<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        self.send_with_receipt_from(RECEIPT_BYTES, now, out);
    }

    fn send_with_receipt_from<M>(&mut self, bytes_min: u64, now: Now, out: &mut Outbox<M>) {
        self.sent_bytes += self.frame.bytes() as u64;
        if self.sent_bytes - self.requested_bytes() >= bytes_min {
            self.frame.ask(RECEIPT | self.sent_bytes);
            self.receipts.push_back((self.sent_bytes, now.monotonic_ns));
        }
        let mut bytes = out.take_bytes();
        self.frame.finish(&mut bytes);
        out.send(self.connection, SendPiece::Bytes(bytes));
        for piece in self.batches.drain(..) {
            out.send(self.connection, piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::DiskId;

    use super::*;

    #[test]
    fn of_two_connections_both_ends_keep_the_same_one() {
        let now = Now {
            monotonic_ns: 1,
            wall_ms: 0,
        };
        let link = |dialled_by, starts| {
            let disk = DiskId([1; 16]);
            let process = Process { disk, starts };
            Link::new(ConnectionId(1), NodeId(dialled_by), (process, 3), now)
        };
        // Each end may have seen either of them first.
        assert!(link(1, 5).replaces(&link(2, 5)));
        assert!(!link(2, 5).replaces(&link(1, 5)));
        assert!(
            link(2, 5).replaces(&link(2, 5)),
            "who dials again has lost the former one"
        );
        assert!(
            link(2, 6).replaces(&link(1, 5)),
            "the process of the former one has ended"
        );
        assert!(!link(1, 5).replaces(&link(2, 6)));
    }
}
