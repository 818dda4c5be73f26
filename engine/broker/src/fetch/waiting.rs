//! Who waits for something new in a partition: fetches of this core and of others.
//!
//! A fetch that waits is on the lists of all its partitions under one number, its watch. Whatever wakes it
//! ends the watch, and so does its end; entries under that number on other lists are stale then and are
//! taken off later, when a list has grown to twice what was alive in it. So waiting and waking cost the
//! same however many others wait.

use highwater_base::{CoreId, Now};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::pending::NO_WATCH;
use super::pending::{FetchState, PendingFetch};
use super::table::Fetches;
use super::waiters::FetchWaiter;
use crate::message::{FetchPart, Message};
use crate::partition_table::Owner;
use crate::shard::core::Core;
use crate::slab::Key;

impl Fetches {
    /// Puts a fetch on the lists of its partitions of this core, unless it is there already.
    pub(super) fn subscribe(&mut self, key: Key) {
        let fetch = self.fetch(key);
        if fetch.watch != NO_WATCH {
            return;
        }
        let local = std::mem::take(&mut fetch.local);
        let watch = self.watches.next();
        self.fetch(key).watch = watch;
        for (_, log) in &local {
            let waiter = FetchWaiter::Here { key, watch };
            self.waiters[*log].push(waiter, &mut self.pending, &self.watches);
        }
        self.fetch(key).local = local;
    }

    /// A fetch that has ended waits for nothing any more. Its entries on this core's lists are stale
    /// with its key.
    pub(super) fn unsubscribe(key: Key, fetch: &mut PendingFetch, out: &mut Outbox<Message>) {
        for core in fetch.watching.drain(..) {
            let ticket = key.to_ticket();
            out.mail(core, Message::FetchUnwatch { ticket });
        }
    }

    /// Another core's fetch waits for something new in these partitions of this one.
    pub(super) fn watch_for(
        &mut self,
        core: &Core,
        (from, ticket): (CoreId, u64),
        parts: &[FetchPart],
    ) {
        let watch = self.watches.next();
        self.watches.foreign.insert((from, ticket), watch);
        for part in parts {
            if let Some(Owner::Here(log)) = core.owner_of(part.topic_id, part.partition) {
                let waiter = FetchWaiter::Core {
                    core: from,
                    ticket,
                    watch,
                };
                self.waiters[log].push(waiter, &mut self.pending, &self.watches);
            }
        }
    }

    /// Another core no longer waits.
    pub fn unwatch(&mut self, core: CoreId, ticket: u64) {
        self.watches.foreign.remove(&(core, ticket));
    }

    /// A partition's high-water mark moved: whoever waits for it reads again at the end of the turn.
    pub fn wake_waiters(&mut self, log: LogId, out: &mut Outbox<Message>) {
        let waiters = &mut self.waiters[log];
        waiters.sweep_at = 0;
        for waiter in waiters.list.drain(..) {
            if !waiter.is_alive(&mut self.pending, &self.watches) {
                continue;
            }
            match waiter {
                FetchWaiter::Here { key, .. } => {
                    if let Some(fetch) = self.pending.get_mut(key) {
                        fetch.watch = NO_WATCH;
                    }
                    self.woken.push(key);
                }
                FetchWaiter::Core { core, ticket, .. } => {
                    self.watches.foreign.remove(&(core, ticket));
                    out.mail(core, Message::FetchWake { ticket });
                }
            }
        }
    }

    /// Another core has something new for a fetch: it reads again when the turn ends.
    pub fn wake(&mut self, ticket: u64) {
        self.woken.push(Key::from_ticket(ticket));
    }

    /// The turn ends: every fetch that was woken in it reads again.
    #[inline]
    pub fn end_turn(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        if !self.woken.is_empty() {
            self.read_woken(core, now, out);
        }
    }

    fn read_woken(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        let mut woken = std::mem::take(&mut self.woken);
        for key in woken.drain(..) {
            // It may have been answered since.
            let Some(fetch) = self.pending.get_mut(key) else {
                continue;
            };
            match fetch.state {
                FetchState::Reading => fetch.dirty = true,
                FetchState::Parked => self.read_round(core, now, key, out),
            }
        }
        self.woken = woken;
    }
}
