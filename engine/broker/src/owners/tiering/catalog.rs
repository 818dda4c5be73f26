//! The controller's work in the bucket: it claims it, publishes the catalog, and purges retired topics.
//!
//! A topic is purged only after a catalog of this cluster has listed it as retired. So no restore can
//! depend on its objects, and a cluster that a restore has fenced purges nothing.

use highwater_base::TopicId;
use highwater_base::prng::Prng;
use highwater_meta::catalog::Catalog;
use highwater_meta::image::tiers::{Phase, Retired, TierRecord};
use highwater_tiering::chain::Author;
use highwater_tiering::format::{Prefix, seal};
use highwater_tiering::host::{Done, job};
use highwater_tiering::{TierError, catalog, garbage, owner};

use super::run;
use crate::parts::context::Context;

/// The tickets of its jobs.
const PUBLICATION: u64 = 0;
const PURGE: u64 = 1;
const RETIRED_PER_STEP: usize = 256;

#[derive(Debug)]
enum Publication {
    Claim([u8; 16]),
    Catalog { version: u64, due: Vec<Retired> },
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The next step, while this node is the controller.
    pub step_at_ns: Option<u64>,
    /// The error of the last publication.
    pub problem: Option<TierError>,
    publish_at_ns: u64,
    /// The version of the image that the bucket has.
    pub published: u64,
    /// The count of topics and the last number, at the last attempt. A new topic is published at once.
    topics: (usize, u32),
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
            Prng::new(cx.policies.guards.calls.unique()).fill(&mut owner);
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
        let records = Vec::from_iter(undated.take(RETIRED_PER_STEP).map(|it| {
            TierRecord::Retired(Retired {
                due_ms: Some(cx.now.wall_ms + config.quarantine_ms as i64),
                ..*it
            })
        }));
        let topics = (image.topic_count(), image.tiers.last_number);
        if self.publishing.is_none()
            && (std::mem::replace(&mut self.topics, topics) != topics
                || cx.now.reached(self.publish_at_ns))
        {
            self.publish_at_ns = cx.now.plus_ms(config.interval_ms / 10);
            let epoch = image.cluster.controller().map_or(0, |(_, term)| term.0);
            self.publish(
                cx,
                Author {
                    owner,
                    epoch,
                    at_ms: cx.now.wall_ms,
                },
            );
        }
        records
    }

    fn publish(&mut self, cx: &mut Context<'_>, author: Author) {
        let image = &cx.core.image;
        let is_due = |it: &&Retired| {
            self.purging.is_empty() && it.due_ms.is_some_and(|ms| ms <= cx.now.wall_ms)
        };
        let due = Vec::from_iter(
            image
                .tiers
                .retired
                .values()
                .filter(is_due)
                .take(RETIRED_PER_STEP)
                .copied(),
        );
        match image.tiers.phase {
            Phase::Unclaimed if !image.tiers.live.is_empty() => {
                self.publishing = Some(Publication::Claim(author.owner));
                run(
                    cx,
                    job(async move |bucket| {
                        Done::Other(PUBLICATION, owner::hand_over(bucket, author, None).await)
                    }),
                );
            }
            Phase::Active if self.published != image.version() || !due.is_empty() => {
                self.publishing = Some(Publication::Catalog {
                    version: image.version(),
                    due,
                });
                let build = Catalog::of(image);
                let keep_ms = cx.core.tiers.config().quarantine_ms as i64;
                run(
                    cx,
                    job(async move |bucket| {
                        Done::Other(
                            PUBLICATION,
                            catalog::publish(
                                bucket,
                                author,
                                catalog::Catalog(seal(&build())),
                                keep_ms,
                            )
                            .await,
                        )
                    }),
                );
            }
            Phase::Unclaimed | Phase::Restoring | Phase::Active => {}
        }
    }

    /// A job has ended. Returns records for the metadata log.
    pub fn done(
        &mut self,
        cx: &mut Context<'_>,
        ticket: u64,
        result: Result<(), TierError>,
    ) -> Vec<TierRecord> {
        if let Err(error) = &result
            && self.problem.is_none()
        {
            tracing::warn!(%error, "the controller cannot update the bucket; retrying");
        }
        if ticket == PURGE {
            let purged = self.purging.drain(..).filter(|_| result.is_ok());
            return purged
                .map(
                    |Retired {
                         topic_id, number, ..
                     }| TierRecord::Purged { topic_id, number },
                )
                .collect();
        }
        self.problem = result.err();
        match self.publishing.take().filter(|_| self.problem.is_none()) {
            Some(Publication::Claim(owner)) => {
                self.publish_at_ns = 0;
                return vec![TierRecord::Owner {
                    owner,
                    phase: Phase::Active,
                }];
            }
            Some(Publication::Catalog { version, due }) => {
                self.published = version;
                if !due.is_empty() {
                    self.purge(cx, due);
                }
            }
            None => {}
        }
        Vec::new()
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
