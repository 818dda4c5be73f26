//! Messages between cores: one small ring per ordered pair.
//!
//! The work of a turn depends on the cores that it exchanges messages with, and not on how many there are.
//! A sender lists the rings that it has filled, and sets its bit in each receiver's set of senders. The
//! receiver visits only those rings. Messages that do not fit wait with the sender, and the receiver wakes
//! the sender once it has made room.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_base::CoreId;
use highwater_base::limits::{MAILBOX_MESSAGES_MAX, MAILBOX_SLOT_BYTES};
use highwater_base::mutants::mutant;
use rtrb::{Consumer, Producer, PushError, RingBuffer};

use crate::mailbox::{CONTROL_ROOM, Doorbell};

/// Messages that wait with the sender when a ring is full. Beyond it the process ends, because a core
/// that does not read for so long has failed.
const OVERFLOW_MESSAGES_MAX: usize = 1_000_000;
const GROUP_CORES: usize = u64::BITS as usize;

/// Neighbouring messages share no cache line.
#[repr(align(64))]
struct Slot<T>(T);

const _: () = assert!(align_of::<Slot<u8>>() == MAILBOX_SLOT_BYTES);

/// What a group of 64 senders signals to one receiver, with a bit for each.
#[derive(Default)]
#[repr(align(64))]
struct Flags {
    /// Set after messages are pushed, and after `blocked`.
    sent: AtomicU64,
    /// The sender has messages that did not fit.
    blocked: AtomicU64,
}

/// The part of a core's inbox that all cores reach.
struct Address {
    flags: Box<[Flags]>,
    doorbell: Arc<Doorbell>,
}

/// The sending ends of one core.
pub(crate) struct Post<T> {
    core: usize,
    addresses: Arc<[Address]>,
    outgoing: Vec<Outgoing<T>>,
    /// The receivers with `is_listed`.
    unflushed: Vec<usize>,
    sent: u64,
}

struct Outgoing<T> {
    ring: Producer<Slot<T>>,
    overflow: VecDeque<T>,
    is_listed: bool,
}

impl<T> Outgoing<T> {
    /// Moves waiting messages into the ring, and returns whether all have fitted.
    fn refill(&mut self) -> bool {
        while let Some(message) = self.overflow.pop_front() {
            if let Err(PushError::Full(Slot(message))) = self.ring.push(Slot(message)) {
                self.overflow.push_front(message);
                return false;
            }
        }
        // Memory that every pair kept after a burst would grow with the square of the cores.
        self.overflow.shrink_to_fit();
        true
    }
}

impl<T> Post<T> {
    /// Queues a message. The receiver learns of it with [`Post::flush`].
    pub fn send(&mut self, to: CoreId, message: T) {
        let to = usize::from(to.0);
        let outgoing = &mut self.outgoing[to];
        self.sent += 1;
        if !std::mem::replace(&mut outgoing.is_listed, true) {
            self.unflushed.push(to);
        }
        if !outgoing.overflow.is_empty() {
            outgoing.overflow.push_back(message);
        } else if let Err(PushError::Full(Slot(message))) = outgoing.ring.push(Slot(message)) {
            outgoing.overflow.push_back(message);
        }
        assert!(
            outgoing.overflow.len() <= OVERFLOW_MESSAGES_MAX,
            "core {to} has not read its mailbox for {OVERFLOW_MESSAGES_MAX} messages"
        );
    }

    /// Messages that did not fit their rings yet.
    pub fn overflow(&self) -> usize {
        self.outgoing.iter().map(|it| it.overflow.len()).sum()
    }

    /// Messages since the start.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Wakes the cores that were sent something. If a ring is full, [`CONTROL_ROOM`] follows, and the
    /// caller has to flush again.
    pub fn flush(&mut self) {
        let bit = 1 << (self.core % GROUP_CORES);
        self.unflushed.retain(|to| {
            let outgoing = &mut self.outgoing[*to];
            let address = &self.addresses[*to];
            let flags = &address.flags[self.core / GROUP_CORES];
            outgoing.is_listed = !outgoing.refill();
            if outgoing.is_listed && !mutant("R04") {
                flags.blocked.fetch_or(bit, Ordering::SeqCst);
            }
            flags.sent.fetch_or(bit, Ordering::SeqCst);
            address.doorbell.ring();
            outgoing.is_listed
        });
    }
}

/// The receiving ends of one core.
pub(crate) struct Inbox<T> {
    core: usize,
    addresses: Arc<[Address]>,
    incoming: Vec<Consumer<Slot<T>>>,
    /// The group of senders whose turn it is, and those of them that are still to be visited.
    group: usize,
    unvisited: u64,
    /// Messages taken in the present visit.
    taken: usize,
    pub doorbell: Arc<Doorbell>,
}

impl<T> Inbox<T> {
    /// The next message and its sender. Each sender's messages are in order, and senders take turns.
    pub fn receive(&mut self) -> Option<(CoreId, T)> {
        while self.unvisited != 0 || self.find_senders() {
            let index = self.unvisited.trailing_zeros() as usize;
            let from = self.group * GROUP_CORES + index;
            // Any later message was pushed after this visit began, so its sender sets the bit again.
            if self.taken < MAILBOX_MESSAGES_MAX
                && let Ok(Slot(message)) = self.incoming[from].pop()
            {
                self.taken += 1;
                return Some((CoreId(from as u16), message));
            }
            let bit = 1 << index;
            self.taken = 0;
            self.unvisited &= !bit;
            let blocked = &self.addresses[self.core].flags[self.group].blocked;
            if blocked.load(Ordering::SeqCst) & bit != 0 {
                blocked.fetch_and(!bit, Ordering::SeqCst);
                self.addresses[from].doorbell.set_control(CONTROL_ROOM);
            }
        }
        None
    }

    fn find_senders(&mut self) -> bool {
        let flags = &self.addresses[self.core].flags;
        for _ in 0..flags.len() {
            self.group = (self.group + 1) % flags.len();
            let sent = &flags[self.group].sent;
            if sent.load(Ordering::SeqCst) != 0 {
                self.unvisited = sent.swap(0, Ordering::SeqCst);
                return true;
            }
        }
        false
    }

    pub fn is_empty(&self) -> bool {
        let mut flags = self.addresses[self.core].flags.iter();
        self.unvisited == 0 && flags.all(|it| it.sent.load(Ordering::SeqCst) == 0)
    }

    /// Messages that wait.
    pub fn waiting(&self) -> usize {
        self.incoming.iter().map(Consumer::slots).sum()
    }
}

/// The sending and receiving ends of each core.
pub(crate) fn mailboxes<T>(cores: usize) -> io::Result<Vec<(Post<T>, Inbox<T>)>> {
    let address = |_| {
        Ok(Address {
            flags: (0..cores.div_ceil(GROUP_CORES))
                .map(|_| Flags::default())
                .collect(),
            doorbell: Arc::new(Doorbell::new()?),
        })
    };
    let addresses: Arc<[Address]> = (0..cores).map(address).collect::<io::Result<_>>()?;
    let mut inboxes = Vec::from_iter((0..cores).map(|core| Inbox {
        core,
        addresses: Arc::clone(&addresses),
        incoming: Vec::with_capacity(cores),
        group: 0,
        unvisited: 0,
        taken: 0,
        doorbell: Arc::clone(&addresses[core].doorbell),
    }));
    let connect = |inbox: &mut Inbox<T>| {
        let (ring, consumer) = RingBuffer::new(MAILBOX_MESSAGES_MAX);
        inbox.incoming.push(consumer);
        Outgoing {
            ring,
            overflow: VecDeque::new(),
            is_listed: false,
        }
    };
    let posts = Vec::from_iter((0..cores).map(|core| Post {
        core,
        addresses: Arc::clone(&addresses),
        outgoing: inboxes.iter_mut().map(connect).collect(),
        unflushed: Vec::with_capacity(cores),
        sent: 0,
    }));
    Ok(posts.into_iter().zip(inboxes).collect())
}

#[cfg(test)]
mod tests {
    use highwater_base::limits::MAILBOX_BYTES;

    use super::*;

    #[test]
    fn a_sender_with_a_full_ring_is_woken_until_all_has_arrived_in_order() {
        let mut boxes = mailboxes::<usize>(2).expect("eventfds");
        let (_, mut inbox) = boxes.pop().expect("core 1");
        let (mut post, own) = boxes.pop().expect("core 0");
        let sent = Vec::from_iter(0..3 * MAILBOX_MESSAGES_MAX + 10);
        sent.iter().for_each(|number| post.send(CoreId(1), *number));
        let mut received = Vec::new();
        loop {
            post.flush();
            received.extend(std::iter::from_fn(|| inbox.receive()).map(|(_, number)| number));
            if own.doorbell.take_control() != CONTROL_ROOM {
                break;
            }
        }
        assert_eq!(received, sent);
        assert!(inbox.is_empty() && post.unflushed.is_empty());
    }

    #[test]
    fn a_sender_that_never_stops_starves_no_other_of_130() {
        let mut boxes = mailboxes::<usize>(130).expect("eventfds");
        let (_, mut inbox) = boxes.pop().expect("core 129");
        for (core, (post, _)) in boxes.iter_mut().enumerate() {
            post.send(CoreId(129), core);
            post.flush();
        }
        let mut heard = [false; 129];
        for _ in 0..MAILBOX_MESSAGES_MAX + heard.len() {
            let (from, core) = inbox.receive().expect("a message");
            assert_eq!(usize::from(from.0), core);
            heard[core] = true;
            boxes[64].0.send(CoreId(129), 64);
            boxes[64].0.flush();
        }
        assert_eq!(heard, [true; 129]);
    }

    #[test]
    fn the_stated_size_of_a_ring_covers_its_parts() {
        type Line = [u8; MAILBOX_SLOT_BYTES];
        let slots = MAILBOX_MESSAGES_MAX * size_of::<Slot<Line>>();
        let ends = size_of::<Outgoing<Line>>() + size_of::<Consumer<Line>>();
        assert!(slots + ends + size_of::<RingBuffer<Line>>() <= MAILBOX_BYTES);
    }
}
