//! Runs the checkpointer on the active controller, and performs its outputs.

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_meta::image::tiers::Phase;
use highwater_tiering::chain::{Author, Owner};
use highwater_tiering::checkpoint::{self, Checkpoint};
use highwater_tiering::checkpointer::messages::{Envelope, Key};
use highwater_tiering::checkpointer::{Checkpointer, Input, Output, Timing, Void};
use highwater_tiering::host::{Done, job};

use super::send;
use super::survey::Surveyor;
use crate::base::jobs::Job;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::owners::metadata::backlog::slice_partitions;
use crate::owners::metadata::controller::NodeMetadata;
use crate::owners::tiering::run;
use crate::parts::context::Context;

/// A failover voids a few rounds. More in a row are worth a warning.
const QUIET_VOID_ROUNDS: u32 = 4;
const NAMES_LOGGED_MAX: usize = 20;
/// Opening a log takes as long as visiting this many partitions of a round.
const PARTITIONS_PER_LOG: usize = 4;

/// The right to take checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mandate {
    owner: Owner,
    term: u32,
}

impl Mandate {
    pub fn of(core: &Core) -> Option<Mandate> {
        let tiers = &core.image.tiers;
        let is_allowed = core.control().is_none_or(|control| control.is_controller())
            && core.stop == Stop::Serving
            && tiers.phase == Phase::Active;
        Some(Mandate {
            owner: tiers.writer().filter(|_| is_allowed)?,
            term: core
                .image
                .cluster
                .controller()
                .map_or(0, |(_, term)| term.0),
        })
    }
}

/// The checkpointer of one mandate, and its outputs that have to wait.
#[derive(Debug)]
pub(super) struct Office {
    pub mandate: Mandate,
    pub checkpointer: Checkpointer,
    /// Of its jobs in the bucket, of which one runs at a time.
    pub ticket: u64,
    wants_survey: bool,
    surveyor: Option<Surveyor>,
    /// With the version of the catalog that has to precede it.
    unpublished: Option<(Arc<Checkpoint>, u64)>,
}

impl Office {
    pub fn new(cx: &mut Context<'_>, mandate: Mandate) -> Office {
        Office {
            mandate,
            checkpointer: Checkpointer::new(
                cx.now,
                mandate.term,
                Timing::of(cx.core.tiers.config()),
            ),
            ticket: cx.policies.calls.unique(),
            wants_survey: false,
            surveyor: None,
            unpublished: None,
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.checkpointer.deadline_ns()
    }

    pub fn end_turn(&mut self, cx: &mut Context<'_>, metadata: &NodeMetadata) {
        if self.deadline_ns().is_some_and(|ns| cx.now.reached(ns)) {
            self.step(cx, Input::Tick);
        }

        // Other nodes may act on an election before this one has applied it.
        if self.wants_survey && metadata.log.is_applied(cx) {
            self.wants_survey = false;
            self.surveyor = Some(Surveyor::new(&cx.core.image));
            cx.core.jobs.request(Job::Checkpoint);
        }

        // A restore would lack the part of a transaction in a topic that the catalog does not list.
        let published = metadata.publisher.published;
        if let Some((checkpoint, _)) = self
            .unpublished
            .take_if(|(_, version)| *version <= published)
        {
            self.publish(cx, checkpoint);
        }
    }

    /// Continues the survey, or else the checkpointer, which waits during a survey.
    pub fn run_slice(&mut self, cx: &mut Context<'_>) {
        let count = PARTITIONS_PER_LOG * slice_partitions(cx.core).div_ceil(cx.core.cores);
        let Some(surveyor) = &mut self.surveyor else {
            return self.step(cx, Input::Slice(count));
        };
        let Some(survey) = surveyor.run_slice(cx.core, count) else {
            return cx.core.jobs.request(Job::Checkpoint);
        };
        self.surveyor = None;
        self.step(cx, Input::Surveyed(survey));
    }

    pub fn step(&mut self, cx: &mut Context<'_>, input: Input) {
        let mut outputs = Vec::new();
        self.checkpointer.step(cx.now, input, &mut outputs);
        for output in outputs {
            match output {
                Output::Survey => self.wants_survey = true,
                Output::Slice => cx.core.jobs.request(Job::Checkpoint),
                Output::Send(place, ticket, request) => {
                    let core = place.core.0;
                    send(
                        cx,
                        place.node,
                        Envelope::Request {
                            core,
                            ticket,
                            request,
                        },
                    );
                }
                Output::Load => self.load(cx),
                Output::Publish {
                    checkpoint,
                    catalog_version,
                } => {
                    self.unpublished = Some((checkpoint, catalog_version));
                }
                Output::LeftOut(keys) => log_left_out(cx.core, &keys),
                Output::Void { why, in_a_row } => log_void(cx.core, &why, in_a_row),
            }
        }
    }

    fn load(&self, cx: &mut Context<'_>) {
        let (ticket, first_epoch) = (self.ticket, cx.core.image.cluster.first_epoch.0);
        let load = job(async move |bucket| {
            Done::Checkpoint(ticket, checkpoint::last(bucket, first_epoch).await)
        });
        run(cx, load);
    }

    fn publish(&self, cx: &mut Context<'_>, checkpoint: Arc<Checkpoint>) {
        let ticket = self.ticket;
        let author = Author {
            owner: self.mandate.owner,
            epoch: self.mandate.term,
            at_ms: cx.now.wall_ms,
        };
        let publication = job(async move |bucket| {
            let result =
                checkpoint::publish(bucket, author, Arc::unwrap_or_clone(checkpoint)).await;
            Done::Checkpoint(ticket, result.and(Ok(None)))
        });
        run(cx, publication);
    }
}

fn name_of(core: &Core, key: &Key) -> String {
    let topic = core.image.topic(TopicId(key.topic));
    let name = topic.map_or("(deleted)", |topic| &topic.name);
    format!("{name}-{}", key.partition)
}

fn log_left_out(core: &Core, keys: &[Key]) {
    let names = keys
        .iter()
        .take(NAMES_LOGGED_MAX)
        .map(|key| name_of(core, key));
    tracing::warn!(
        count = keys.len(),
        partitions = Vec::from_iter(names).join(", "),
        "the checkpoint leaves out partitions that are unavailable or behind with their uploads; \
         a restore may tear their transactions"
    );
}

fn log_void(core: &Core, why: &Void, in_a_row: u32) {
    let partition = match why {
        Void::Unavailable(key) | Void::NotUploaded(key) => Some(name_of(core, key)),
        Void::TopicsChanged | Void::Unconfirmed | Void::Bucket(_) => None,
    };
    if in_a_row > QUIET_VOID_ROUNDS && in_a_row.is_power_of_two() {
        tracing::warn!(%why, partition, attempts = in_a_row, "cannot take a checkpoint; retrying");
    } else {
        tracing::debug!(%why, partition, attempts = in_a_row, "cannot take a checkpoint; retrying");
    }
}
