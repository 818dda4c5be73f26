//! For tests and simulations: compares what responses take from subscriptions with a read of the logs.

use std::sync::atomic::Ordering;

use highwater_base::CoreId;

use super::nearest::Source;
use super::partition::read_ends;
use super::subscription::{KnownEnd, Subscription};
use super::table::Fetches;
use crate::base::fetch::pending::PendingFetch;
use crate::base::fetch::session::FetchTarget;
use crate::base::partition_table::Owner;
use crate::core::Core;

impl Fetches {
    /// Panics if a response of this core could now differ from a read of all its partitions, or if a fetch
    /// sleeps through a change. `shard_of` gives the running shards of the node, each between two turns.
    /// Returns how many partitions it has compared.
    pub fn audit<'a>(&self, shard_of: impl Fn(CoreId) -> Option<(&'a Core, &'a Fetches)>) -> u64 {
        let sleeps_through = |fetch: &PendingFetch| fetch.is_parked() && fetch.dirty;
        assert!(!self.woken.is_empty() || !self.pending.values().any(sleeps_through));
        let mut compared = 0;
        for subscription in self.subscriptions.open.values() {
            // A new fetch would wait for news that is on its way.
            if subscription.subscriber.news_sent.load(Ordering::SeqCst) > subscription.news_received
            {
                continue;
            }
            for partition in &subscription.partitions {
                let target = &partition.target;
                let is_looked_at = partition.is_queued || partition.listed_at.is_some();
                let is_quiet = partition.quiet_read(target.position).is_some();
                assert!(
                    is_looked_at || is_quiet || !subscription.is_wanted(target.place),
                    "no fetch reads {partition:?}"
                );
                if let Some(known) = &partition.known
                    && let Some((owner, fetches)) = shard_of(known.owner)
                    && !fetches.reader.watches.may_fire()
                {
                    compare(owner, subscription, target, known);
                    compared += 1;
                }
            }
        }
        compared
    }
}

fn compare(core: &Core, subscription: &Subscription, target: &FetchTarget, known: &KnownEnd) {
    let name = &target.name;
    let topic_id = core.topic_id_of(&name.topic).unwrap_or(name.topic_id);
    let Some(Owner::Here(log)) = core.owner_of(topic_id, name.partition) else {
        panic!("{name:?} has left core {} unnoticed", core.id.0);
    };
    let is_follower = subscription.subscriber.rack.is_some() && core.check_leads(log).is_err();
    let source = if is_follower {
        Source::Follower
    } else {
        Source::Leader
    };
    let full = read_ends(core, log, source, known.position);
    if is_follower && full.is_urgent() {
        // The periodic refresh finds a follower that may no longer be read.
        return;
    }
    let isolation = subscription.subscriber.isolation;
    assert!(
        !full.is_urgent()
            && full.ends == known.ends
            && known.position.offset >= full.ends.for_reader(isolation),
        "a fetch of {name:?} would answer from {known:?}, but a full read gives {full:?}"
    );
}
