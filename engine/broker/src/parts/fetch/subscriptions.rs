//! The subscriptions of a core: which ones stay with their connections between fetches, and for how long
//! their knowledge counts.

use highwater_base::account::{Need, Resource};
use highwater_base::limits::TOPIC_NAME_BYTES_MAX;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, Now};
use highwater_port::ConnectionId;

use super::subscription::Subscription;
use crate::base::fetch::mail::Subscriber;
use crate::base::fetch::pending::PendingFetch;
use crate::base::request::Request;
use crate::base::slab::{Key, Slab};
use crate::core::Core;

/// A subscription starts afresh when it has twice the wanted partitions and this many more.
const UNWANTED_MAX: usize = 1024;
/// Unknown or denied partitions that a connection keeps between fetches. Naming them needs no right.
const UNREADABLE_MAX: usize = 16;
/// Every partition is read this often, which limits the harm of a change that fails to notify.
const REFRESH_MS: u64 = 30_000;
/// The same for consumers with a rack. No watch covers the choice of their replica.
const RACK_REFRESH_MS: u64 = 100;

/// A partition that fails is read again in every fetch, so this covers the whole session.
fn count_unreadable(fetch: &PendingFetch) -> usize {
    let errors = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::UnknownTopicId,
        ErrorCode::UnknownTopicOrPartition,
    ];
    fetch
        .reads
        .iter()
        .filter(|read| errors.contains(&read.error))
        .count()
}

/// Ends the fetch session of a request's connection, if it has one.
pub(crate) fn end_session(core: &mut Core, request: &Request) {
    let connection = core.connections.get_mut(request.connection);
    if connection.is_some_and(|connection| connection.session.take().is_some()) {
        core.counters.fetch_sessions -= 1;
    }
}

#[derive(Debug)]
pub struct Subscriptions {
    pub(super) open: Slab<Subscription>,
    /// The node's limit on the sum of their `admitted`.
    pub partitions_max: usize,
    /// How often a subscription ended with its fetch for lack of room.
    pub rejections: u64,
}

impl Subscriptions {
    #[must_use]
    pub fn new(partitions_max: usize) -> Subscriptions {
        Subscriptions {
            open: Slab::default(),
            partitions_max,
            rejections: 0,
        }
    }

    /// Lends a connection's subscription to a fetch, or a new one.
    pub fn borrow(
        &mut self,
        core: &mut Core,
        now: Now,
        connection: ConnectionId,
        isolation: Isolation,
        rack: Option<&str>,
    ) -> Key {
        let connection = core
            .connections
            .get_mut(connection)
            .expect("its request has just come");
        let mut kept = connection.subscription.take();
        let unfit = kept.take_if(|key| {
            let subscriber = &self.get(*key).subscriber;
            subscriber.isolation != isolation || subscriber.rack.as_deref() != rack
        });
        self.close(unfit);
        let key = kept.unwrap_or_else(|| {
            let subscriber = Subscriber::new(
                connection.account().clone(),
                core.id,
                self.open.next_key(),
                isolation,
                rack,
            );
            self.open.insert(Subscription::new(subscriber))
        });
        let subscription = self.get(key);
        if now.reached(subscription.refresh_at_ns) {
            subscription.is_outdated = true;
            subscription.refresh_at_ns = now.plus_ms(rack.map_or(REFRESH_MS, |_| RACK_REFRESH_MS));
        }
        key
    }

    /// The subscription of a connection or of a pending fetch.
    pub fn get(&mut self, key: Key) -> &mut Subscription {
        self.open
            .get_mut(key)
            .expect("a subscription is open while it has a holder")
    }

    /// Returns the subscription of a fetch that ends to its connection, if there is room for it. False if
    /// the connection has to lose its fetch session too; the client then sends a full fetch.
    pub(super) fn give_back(&mut self, core: &mut Core, fetch: &PendingFetch) -> bool {
        let subscription = self
            .open
            .get_mut(fetch.subscription)
            .expect("the fetch has borrowed it");
        subscription.unlist(fetch);
        let added = &subscription.partitions[subscription.admitted.amount()..];
        let growth = added.len();
        if growth > 0 {
            let unreadable = count_unreadable(fetch);
            let is_excessive = unreadable > UNREADABLE_MAX && !mutant("A77")
                || added
                    .iter()
                    .any(|it| it.target.name.topic.len() > TOPIC_NAME_BYTES_MAX);
            if is_excessive || unreadable >= fetch.wanted_partitions {
                self.close(Some(fetch.subscription));
                return !is_excessive;
            }
        }
        let is_wasteful =
            subscription.partitions.len() > 2 * fetch.wanted_partitions + UNWANTED_MAX;
        let lacks_room = growth > 0 && {
            let held = subscription
                .admitted
                .account()
                .held(Resource::SubscribedPartitions);
            let used = core
                .connections
                .accounts
                .used(Resource::SubscribedPartitions);
            !Need::New.is_admitted(held + growth - 1, used + growth - 1, self.partitions_max)
        };
        if lacks_room || is_wasteful {
            self.rejections += u64::from(lacks_room);
            self.close(Some(fetch.subscription));
            return true;
        }
        subscription.admitted.add(growth);
        let connection = core.connections.get_mut(fetch.request.connection);
        let connection = connection.expect("a fetch ends with its connection");
        self.close(connection.subscription.replace(fetch.subscription));
        true
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// Ends a subscription, if there is one.
    #[inline]
    pub fn close(&mut self, key: Option<Key>) {
        if let Some(key) = key {
            self.open.remove(key);
        }
    }
}
