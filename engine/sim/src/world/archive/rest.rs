//! How an episode ends: the operator claims the bucket or accepts a loss where the manual says so, and
//! production then has to upload everything and to serve what the bucket has.

use std::collections::BTreeSet;

use highwater_client::Isolation;

use super::Operator;
use crate::oracle::archive::{STATE, TOPICS};
use crate::programs::archive::Site;
use crate::shape::pick;
use crate::world::{MS, SETTLE_MS, World};

const POLL_MS: u64 = 20;
/// Within this time a deletion that consumers see reaches the head.
const TRIM_MS: u64 = 5_000;

impl World {
    pub(super) fn is_site_ready(&self, site: &Site) -> bool {
        let is_ready = |machine: usize| match self.nodes[machine].founders.is_empty() {
            true => self.machines.is_running(machine),
            false => self.machines.is_ready(machine),
        };
        !self.machines.is_any_stopping() && site.machines.clone().all(is_ready)
    }

    /// Why a topic is not at rest at this site, if it is not.
    fn unrest(&self, site: &Site, topic: &str) -> Option<String> {
        let bucket = &site.oracle().bucket;
        let (owner, listed) = (bucket.owner.author.owner, bucket.listed.get(topic));
        let mut reason = listed.map(|_| "it has no leader".to_owned());

        for (_, shard) in self
            .machines
            .services()
            .filter(|(place, _)| site.machines.contains(&place.machine))
        {
            let (id, tiers) = (shard.topic_id(topic), shard.tiers());
            for (_, log) in shard
                .replicated_logs()
                .into_iter()
                .filter(|((of, _), _)| Some(*of) == id)
            {
                if tiers.settings(log).map(|it| it.prefix).as_ref() != listed
                    || bucket.catalog_owner != owner
                {
                    return Some("the catalog differs from the metadata".to_owned());
                }
                let Some(status) = tiers.status(shard.store(), log) else {
                    continue;
                };

                let is_open = tiers
                    .written_head(log)
                    .is_some_and(|head| head.author.owner == owner);
                if !is_open || status.lag_bytes > 0 || status.is_held || status.problem.is_some() {
                    return Some(format!("{status:?}"));
                }
                reason = None;
            }
        }
        reason
    }
}

/// The offset in a status that asks for `topic delete-records`.
fn advised_deletion(status: &str) -> Option<i64> {
    let (_, rest) = status.split_once("delete-records --before ")?;
    rest.split_once('`')?.0.parse().ok()
}

impl Operator {
    /// Production has to come to rest without a conflict. The operator only helps a short log that
    /// takes no records, in the way that its status names.
    pub(super) fn rest(&mut self) {
        self.rest_accepting(&[]);
    }

    /// The same, but the operator accepts the loss in any of these topics whose status asks for it.
    fn rest_accepting(&mut self, topics: &[&str]) {
        let site = self.production.clone();
        let deadline_ns = self.world.now_ns() + SETTLE_MS * MS;
        let mut accepted = BTreeSet::new();
        loop {
            self.world.pass(POLL_MS * MS);
            let reasons = Vec::from_iter(
                TOPICS
                    .into_iter()
                    .filter_map(|topic| Some((topic, self.world.unrest(&site, topic)?))),
            );
            if reasons.is_empty() && self.world.is_site_ready(&site) {
                break;
            }
            assert!(
                self.world.now_ns() < deadline_ns,
                "production never comes to rest: {reasons:?}\n{}",
                self.world
            );

            for (topic, reason) in reasons {
                // The former owner writes until it notices the claim.
                if reason.contains("The last acceptance is void") {
                    accepted.remove(topic);
                }
                let prefix = site.oracle().bucket.listed.get(topic).copied();
                let is_reused = prefix.is_some_and(|it| self.forgotten.contains(&it));
                let may_accept =
                    topics.contains(&topic) || is_reused || reason.contains("takes no records");
                if reason.contains("tier accept-loss") && may_accept && accepted.insert(topic) {
                    self.world.note(|| format!("{topic} has {reason}"));
                    self.accept_loss(topic);
                } else if let Some(before) = advised_deletion(&reason) {
                    self.perform(
                        &site,
                        "the stranded records are deleted",
                        async move |site| {
                            site.without_floor(topic, site.delete_before(topic, before))
                                .await;
                        },
                    );
                }
            }
        }

        self.world.note(|| "production is at rest".to_owned());
        site.oracle().overridden.clear();
        site.oracle().bucket.check_at_rest();
    }

    pub(super) fn accept_loss(&mut self, topic: &'static str) {
        self.world.counts().accepted_losses += 1;
        let site = self.production.clone();
        self.perform(&site, "the loss is accepted", async move |site| {
            site.accept_loss(topic).await
        });
    }

    /// A site claims the bucket, and becomes production.
    pub(super) fn claim(&mut self, site: &Site) {
        self.world.counts().claims += 1;
        let former = site.oracle().bucket.owner.author.owner;
        site.oracle().readers.clear();

        self.perform(site, "the claim is recorded", async |site| {
            site.claim().await
        });
        self.world.settle("the bucket has a new owner", |_| {
            site.oracle().bucket.owner.author.owner != former
        });
        self.production = site.clone();
    }

    /// The same for a site whose history may differ from the bucket's, and which then comes to rest.
    pub(super) fn claim_diverged(&mut self, site: &Site) {
        // Compacted batches cannot be compared, so the claim alone replaces their backup. The oracle still
        // requires the former one to be restorable.
        site.oracle().overridden.insert(STATE);
        self.claim(site);
        self.rest_accepting(&TOPICS);
    }

    /// Consumers of production get every record that the bucket has.
    pub(super) fn check_served(&mut self) {
        let site = self.production.clone();
        for topic in TOPICS {
            let isolation = pick(
                &mut self.prng,
                &[Isolation::ReadCommitted, Isolation::ReadUncommitted],
            );
            let expected = site.oracle().bucket.records(topic);
            if expected.is_empty() {
                continue;
            }

            let read = async move |site: Site| site.last_missing(topic, &expected, isolation).await;
            if let Some(offset) = self.perform(&site, "the topic is read", read) {
                let is_dropped =
                    |_: &World| !site.oracle().bucket.records(topic).contains_key(&offset);
                assert!(
                    self.world.pass_until(TRIM_MS * MS, is_dropped),
                    "offset {offset} of {topic} is in the bucket, but is not served"
                );
            }
        }
    }
}
