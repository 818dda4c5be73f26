//! From a change of a log to the fetches that wait for it.
//!
//! An owner sends one message per subscriber and turn. If a fetch is parked, the message carries the new
//! records, so the response needs no further exchange. Records that no fetch takes are dropped on arrival:
//! an idle subscription holds no memory of the tail cache.

use std::sync::atomic::Ordering;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Now};
use highwater_port::Outbox;
use highwater_security::audit::REPEAT_NS;
use highwater_security::authorizer::Mode;
use highwater_store::LogId;

use super::bounds::ReadBounds;
use super::for_cores::Packing;
use super::round::FetchContext;
use super::subscription::Subscription;
use super::table::Fetches;
use super::watches::Fired;
use crate::base::fetch::mail::{FetchMail, FetchResult, Parcel, Volume};
use crate::base::fetch::pending::{FetchState, PartitionRead, PendingFetch};
use crate::base::message::Message;
use crate::base::slab::Key;
use crate::core::Core;

impl Fetches {
    /// Something has happened to a log that may change what a read of it gives.
    #[inline]
    pub fn touch(&mut self, log: LogId) {
        self.reader.watches.touch(log);
    }

    /// After a change of the ACLs or of the mode, every subscription checks its partitions again. In the
    /// mode `audit` it also does so periodically, so that an idle consumer keeps appearing in the log.
    pub fn follow_access(&mut self, core: &Core) {
        let known = &core.image.security;
        let interval = (known.mode == Mode::Audit).then_some(core.meters.now_ns / REPEAT_NS);
        let access = Some((known.mode, known.acl_generation, interval));
        if std::mem::replace(&mut self.access, access) == access || mutant("F03") {
            return;
        }
        for subscription in self.subscriptions.open.values_mut() {
            subscription.is_outdated = true;
            if let Some(key) = subscription.fetch
                && let Some(fetch) = self.pending.get_mut(key)
            {
                fetch.wake(key, &mut self.woken);
            }
        }
    }

    /// The turn ends: subscribers learn what has changed, and the fetches that have news read again.
    #[inline]
    pub fn end_turn(&mut self, cx: &mut FetchContext<'_>) {
        self.publish(cx.core, cx.out);
        if !self.woken.is_empty() {
            self.read_woken(cx);
        }
    }

    fn read_woken(&mut self, cx: &mut FetchContext<'_>) {
        let mut woken = std::mem::take(&mut self.woken);
        for key in woken.drain(..) {
            // It may have been answered since.
            if self
                .pending
                .get_mut(key)
                .is_some_and(|it| it.dirty && it.is_parked())
            {
                self.read_round(cx, key);
            }
        }
        self.woken = woken;
    }

    /// Notifies the subscribers of the logs that have changed.
    #[inline]
    pub(super) fn publish(&mut self, core: &mut Core, out: &mut Outbox<Message>) {
        if self.reader.watches.may_fire() {
            self.publish_fired(core, out);
        }
    }

    fn publish_fired(&mut self, core: &mut Core, out: &mut Outbox<Message>) {
        let mut fired = std::mem::take(&mut self.fired);
        self.reader.watches.fire(core, &mut fired);
        for group in fired.chunk_by(|a, b| std::ptr::eq(&*a.subscriber, &*b.subscriber)) {
            let subscriber = &group[0].subscriber;
            if subscriber.is_closed.load(Ordering::Relaxed) {
                continue;
            }
            if subscriber.core == core.id {
                group
                    .iter()
                    .for_each(|it| self.note_change(subscriber.key, it.interest.place));
            } else {
                self.send_news(core, group, out);
            }
        }
        fired.clear();
        self.fired = fired;
    }

    /// `group` has the watches of one subscriber.
    fn send_news(&mut self, core: &mut Core, group: &[Fired], out: &mut Outbox<Message>) {
        let subscriber = &group[0].subscriber;
        let mut packing = Packing {
            reader: &mut self.reader,
            subscriber,
            bounds: ReadBounds::new(subscriber.wanted_bytes.load(Ordering::Relaxed)),
            parcel: self.parcels.take(),
        };
        for fired in group {
            match fired.readable.filter(|_| packing.bounds.bytes_max > 0) {
                Some(log) => packing.read(core, log, fired.interest, Volume::default()),
                None => packing.parcel.changed.push(fired.interest.place),
            }
        }
        let news = FetchMail::News {
            subscription: subscriber.key,
            number: subscriber.news_sent.fetch_add(1, Ordering::SeqCst),
            parcel: packing.parcel,
        };
        out.mail(subscriber.core, Message::Fetch(news));
    }

    /// A partition of a subscription has to be read again.
    fn note_change(&mut self, subscription: Key, place: u32) {
        let subscription = self.subscriptions.get(subscription);
        if subscription.invalidate(place)
            && let Some(key) = subscription.fetch
            && let Some(fetch) = self.pending.get_mut(key)
        {
            if let Some(index) = subscription.partitions[place as usize].listed_at {
                // Records that came with earlier news still make a response, unless the fetch has to
                // include this change.
                let is_parked = fetch.is_parked();
                let read = &mut fetch.reads[index as usize];
                read.is_news &= is_parked && read.bytes > 0;
            }
            fetch.wake(key, &mut self.woken);
        }
    }

    /// Handles a message of another core.
    pub fn receive(&mut self, cx: &mut FetchContext<'_>, from: CoreId, mail: FetchMail) {
        match mail {
            FetchMail::Read {
                subscriber,
                bytes_max,
                parcel,
            } => {
                let packing = Packing {
                    reader: &mut self.reader,
                    subscriber: &subscriber,
                    bounds: ReadBounds::new(bytes_max),
                    parcel,
                };
                let data = FetchMail::Data {
                    subscription: subscriber.key,
                    parcel: packing.read_parts(cx.core),
                };
                cx.out.mail(from, Message::Fetch(data));
            }
            FetchMail::Data {
                subscription,
                parcel,
            } => {
                self.read_elsewhere(cx, (from, subscription), &parcel);
                self.parcels.put(cx.core.cores, parcel);
            }
            FetchMail::News {
                subscription,
                number,
                parcel,
            } => {
                if self.subscriptions.open.get_mut(subscription).is_some() {
                    self.take_news(cx.now, from, subscription, &parcel, cx.out);
                    self.count_news(subscription, number);
                }
                self.parcels.put(cx.core.cores, parcel);
                if let Some(empties) = self.parcels.surplus(cx.core.cores) {
                    cx.out.mail(from, Message::Fetch(empties));
                }
            }
            FetchMail::Empties(parcels) => parcels
                .into_iter()
                .for_each(|it| self.parcels.put(cx.core.cores, it)),
        }
    }

    fn take_news(
        &mut self,
        now: Now,
        from: CoreId,
        key: Key,
        parcel: &Parcel,
        out: &mut Outbox<Message>,
    ) {
        for place in &parcel.changed {
            self.note_change(key, *place);
        }
        for result in &parcel.results {
            let place = result.interest.place;
            let partition = &mut self.subscriptions.get(key).partitions[place as usize];
            partition.unsent.add(result.counted);
            let continues = partition
                .known
                .is_some_and(|it| it.owner == from && it.position == result.interest.position);
            self.note_change(key, place);
            let subscription = self.subscriptions.get(key);
            if continues
                && let Some(fetch) = subscription.fetch.and_then(|it| self.pending.get_mut(it))
                && let Some(index) = index_for(subscription, fetch, result)
            {
                let read = fetch.import(now, parcel, result.read, &mut self.foreign_files, out);
                fetch.reads[index] = PartitionRead {
                    is_news: true,
                    ..read
                };
                subscription.partitions[place as usize].learn(
                    from,
                    result.interest.position,
                    &read,
                );
            }
        }
    }

    /// A fetch that has waited for this message, and for no other, may begin.
    fn count_news(&mut self, subscription: Key, number: u64) {
        let subscription = self.subscriptions.get(subscription);
        subscription.news_received += 1;
        if let Some(key) = subscription.fetch
            && let Some(fetch) = self.pending.get_mut(key)
            && matches!(fetch.state, FetchState::AwaitingNews { sent } if number < sent)
        {
            fetch.outstanding -= 1;
            if fetch.outstanding == 0 {
                fetch.state = FetchState::Parked;
                fetch.dirty = true;
                self.woken.push(key);
            }
        }
    }
}

/// The target of a fetch that a result of news can stand for. The owner may have read for an earlier fetch.
fn index_for(
    subscription: &mut Subscription,
    fetch: &mut PendingFetch,
    result: &FetchResult,
) -> Option<usize> {
    let bytes_max = fetch.bytes_with_news();
    if fetch.state == FetchState::Reading || bytes_max == 0 || result.read.bytes > bytes_max {
        return None;
    }
    subscription.list_queued(fetch);
    let index = subscription.partitions[result.interest.place as usize].listed_at? as usize;
    (fetch.targets[index].position == result.interest.position || mutant("F04")).then_some(index)
}
