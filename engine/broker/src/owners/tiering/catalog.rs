//! The controller's work in the bucket: it claims and renews it, publishes the catalog, and purges
//! retired topics.
//!
//! A topic is purged only after a catalog of this cluster has listed it as retired. So no restore can
//! depend on its objects, and a cluster that a restore has fenced purges nothing.

use std::mem::discriminant;

use highwater_base::TopicId;
use highwater_base::prng::Prng;
use highwater_meta::catalog::Catalog;
use highwater_meta::image::archive::{ArchiveRecord, ReadOnly, Standing};
use highwater_meta::image::tiers::{Phase, Retired, TierRecord};
use highwater_tiering::chain::Author;
use highwater_tiering::format::{Prefix, seal};
use highwater_tiering::host::{Done, job};
use highwater_tiering::owner::Renewal;
use highwater_tiering::{Bucket, TierError, catalog, checkpoint, garbage, owner};

use super::run;
use super::settings::renewal_of;
use crate::core::Core;
use crate::parts::context::Context;

/// The tickets of its jobs.
const PUBLICATION: u64 = 0;
const PURGE: u64 = 1;
const RETIRED_PER_STEP: usize = 256;
/// A core applies these records in one turn.
const LISTED_PER_STEP: usize = 128;

/// A job that claims the bucket or writes a renewal, and that may publish a catalog after that.
#[derive(Debug)]
struct Publication {
    /// The metadata when the job began.
    renewal: Renewal,
    phase: Phase,
    standing: Standing,
    /// The version of the image in the catalog.
    version: Option<u64>,
    due: Vec<Retired>,
    listings: Vec<ArchiveRecord>,
}

/// The topics whose first uploads wait for the next catalog.
fn pending_listings(core: &Core) -> Vec<ArchiveRecord> {
    if core.image.tiers.writer().is_none() {
        return Vec::new();
    }
    core.image
        .pending_listings()
        .take(LISTED_PER_STEP)
        .collect()
}

/// Retired topics whose objects may be deleted now.
fn due_for_purge(cx: &Context<'_>) -> Vec<Retired> {
    let retired = cx.core.image.tiers.retired.values();
    let due = retired.filter(|topic| topic.due_ms.is_some_and(|ms| ms <= cx.now.wall_ms));
    due.take(RETIRED_PER_STEP).copied().collect()
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The next step, while this node is the controller.
    pub step_at_ns: Option<u64>,
    /// The error of the last publication.
    pub problem: Option<TierError>,
    publish_at_ns: u64,
    renew_at_ns: u64,
    /// The last renewal that this node has found in the bucket.
    confirmed: Option<Renewal>,
    /// The version of the image that the bucket has.
    pub published: u64,
    /// The same without the renewals, which change no catalog.
    content: Option<u64>,
    /// The owner, the count of topics and the last number, at the last attempt. A change is urgent.
    topics: ([u8; 16], usize, u32),
    publishing: Option<Publication>,
    purging: Vec<Retired>,
}

impl Publisher {
    /// Returns records for the metadata log, all of which this node has applied.
    pub fn step(&mut self, cx: &mut Context<'_>) -> Vec<TierRecord> {
        let config = *cx.core.tiers.config();
        let image = &cx.core.image;
        let Some(owner) = image.tiers.owner else {
            let mut owner = [0; 16];
            Prng::new(cx.policies.calls.unique()).fill(&mut owner);
            return vec![TierRecord::Owner {
                owner,
                phase: Phase::Unclaimed,
            }];
        };
        let undated = image
            .tiers
            .retired
            .values()
            .filter(|it| it.due_ms.is_none());
        let mut records = Vec::from_iter(undated.take(RETIRED_PER_STEP).map(|it| {
            TierRecord::Retired(Retired {
                due_ms: Some(cx.now.wall_ms + config.quarantine_ms as i64),
                ..*it
            })
        }));

        let from = image.tiers.archive.standing;
        if from.read_only == Some(ReadOnly::Recovered) {
            self.note_problem(Some(TierError::Recovered));
            return records;
        }
        if self.publishing.is_some() || !cx.now.reached(cx.core.tiers.writes_from_ns) {
            return records;
        }

        // Only a cluster that has found its last renewal in the bucket may log the next one.
        let is_confirmed = self.confirmed == Some(renewal_of(image)) && from.read_only.is_none();
        if is_confirmed && cx.now.reached(self.renew_at_ns) {
            self.renew_at_ns = cx.now.plus_ms(config.renewal_ms());
            self.step_at_ns = Some(cx.now.plus_ms(1));
            let to = Standing {
                renewals: from.renewals + 1,
                renewed_ms: cx.now.wall_ms,
                ..from
            };
            records.push(ArchiveRecord::Standing { owner, from, to }.into());
            return records;
        }

        let topics = (owner, image.topic_count(), image.tiers.last_number);
        let is_awaited =
            || self.published != image.version() && !pending_listings(cx.core).is_empty();
        let is_due = std::mem::replace(&mut self.topics, topics) != topics
            || cx.now.reached(self.publish_at_ns)
            || self.problem.is_none() && (!is_confirmed || is_awaited());
        if is_due {
            self.publish_at_ns = cx
                .now
                .plus_ms((config.interval_ms / 10).min(config.renewal_ms()));
            self.publish(cx, is_confirmed);
        }
        records
    }

    fn publish(&mut self, cx: &mut Context<'_>, is_confirmed: bool) {
        let image = &cx.core.image;
        let (renewal, phase, standing) = (
            renewal_of(image),
            image.tiers.phase,
            image.tiers.archive.standing,
        );
        let replaces = match (phase, standing.read_only) {
            (Phase::Unclaimed, _) if !image.tiers.live.is_empty() => Some(None),
            (Phase::Unclaimed | Phase::Restoring, _) => return,
            (Phase::Active, Some(ReadOnly::Claiming { replaces })) => Some(replaces),
            (Phase::Active, _) => None,
        };

        let may_write = image.tiers.writer().is_some();
        let due = if may_write && self.purging.is_empty() {
            due_for_purge(cx)
        } else {
            Vec::new()
        };
        let listings = pending_listings(cx.core);
        let is_published = self.content == Some(image.version().wrapping_sub(standing.renewals));
        if is_published && may_write {
            self.published = image.version();
        }
        let is_needed = !is_published || !due.is_empty() || !listings.is_empty();
        let version = (may_write && is_needed).then(|| image.version());
        if is_confirmed && version.is_none() {
            return;
        }

        let build = version.map(|_| Catalog::of(image));
        let keep_ms = cx.core.tiers.config().quarantine_ms as i64;
        let epoch = image.cluster.controller().map_or(0, |(_, term)| term.0);
        let author = Author {
            owner: renewal.owner,
            epoch,
            at_ms: cx.now.wall_ms,
        };
        let write = async move |bucket: &dyn Bucket| {
            if let Some(replaces) = replaces {
                owner::hand_over(bucket, author, replaces).await?;
                return checkpoint::adopt(bucket, author).await;
            }
            renewal.write(bucket).await?;
            match build {
                Some(build) => {
                    catalog::publish(bucket, author, catalog::Catalog(seal(&build())), keep_ms)
                        .await
                }
                None => Ok(()),
            }
        };
        self.publishing = Some(Publication {
            renewal,
            phase,
            standing,
            version,
            due,
            listings,
        });
        run(
            cx,
            job(async move |bucket| Done::Other(PUBLICATION, write(bucket).await)),
        );
    }

    fn note_problem(&mut self, problem: Option<TierError>) {
        let is_new = problem.as_ref().map(discriminant) != self.problem.as_ref().map(discriminant);
        if let Some(error) = problem.as_ref().filter(|_| is_new) {
            tracing::warn!(%error, "the controller cannot update the bucket; retrying");
        }
        self.problem = problem;
    }

    /// A job has ended. Returns records for the metadata log.
    pub fn done(
        &mut self,
        cx: &mut Context<'_>,
        ticket: u64,
        result: Result<(), TierError>,
    ) -> Vec<TierRecord> {
        if ticket == PURGE {
            return self.purged(&result);
        }

        let Publication {
            renewal,
            phase,
            standing: from,
            version,
            due,
            listings,
        } = self.publishing.take().expect("it has begun the job");
        let owner = renewal.owner;
        self.confirmed = result.is_ok().then_some(renewal);
        self.note_problem(result.clone().err());

        let read_only = match result {
            Ok(()) => {
                if let Some(version) = version {
                    self.published = version;
                    self.content = Some(version.wrapping_sub(from.renewals));
                } else if from.read_only.is_some() {
                    // Another cluster may have written the last catalog.
                    self.content = None;
                }
                self.step_at_ns = self.step_at_ns.and(Some(cx.now.plus_ms(1)));
                if !due.is_empty() {
                    self.purge(cx, due);
                }
                if phase == Phase::Unclaimed {
                    self.publish_at_ns = 0;
                    return vec![TierRecord::Owner {
                        owner,
                        phase: Phase::Active,
                    }];
                }
                None
            }
            // Leaders that are open do not read the owner, so they learn of this through the metadata.
            Err(TierError::OtherOwner | TierError::StaleCluster | TierError::StaleBucket)
                if phase == Phase::Active =>
            {
                Some(ReadOnly::Mismatch)
            }
            Err(_) => from.read_only,
        };
        let to = Standing { read_only, ..from };
        let standing = (to != from).then_some(ArchiveRecord::Standing { owner, from, to });
        let listings = listings.into_iter().filter(|_| self.problem.is_none());
        listings.chain(standing).map(Into::into).collect()
    }

    fn purged(&mut self, result: &Result<(), TierError>) -> Vec<TierRecord> {
        let topics = std::mem::take(&mut self.purging);
        if let Err(error) = result {
            tracing::warn!(%error, "cannot delete the objects of a retired topic; retrying");
            return Vec::new();
        }
        let record = |topic: &Retired| TierRecord::Purged {
            topic_id: topic.topic_id,
            number: topic.number,
        };
        topics.iter().map(record).collect()
    }

    fn purge(&mut self, cx: &mut Context<'_>, due: Vec<Retired>) {
        self.purging.clone_from(&due);
        run(
            cx,
            job(async move |bucket| {
                for it in due {
                    for partition in 0..it.partitions {
                        if let Err(error) = garbage::purge(
                            bucket,
                            Prefix {
                                topic: TopicId(it.topic_id),
                                number: it.number,
                                partition,
                            },
                        )
                        .await
                        {
                            return Done::Other(PURGE, Err(error));
                        }
                    }
                }
                Done::Other(PURGE, Ok(()))
            }),
        );
    }
}
