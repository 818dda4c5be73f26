//! Serves the checkpointer's requests with the coordinators and logs of this core.

use std::collections::BTreeSet;

use highwater_base::{NodeId, TopicId};
use highwater_store::LogId;
use highwater_tiering::checkpointer::messages::{
    Envelope, Key, Led, Progress, Request, Response, RoundId, Sample, Ticket, Upload,
};
use highwater_tiering::checkpointer::sampling;
use highwater_tiering::host::Role;

use super::send;
use super::survey::{leader_of, uploaded_number};
use crate::base::log_facts::Leadership;
use crate::base::partition_table::Owner;
use crate::core::Core;
use crate::parts::context::Context;
use crate::parts::coordinators::transactions::Notice;
use crate::parts::host::Input;

const DRAIN_POLL_MS: u64 = 1;
/// Compaction waits for the upload of a sample for at most so long.
const DEFERRAL_MS: u64 = 10_000;

/// A request for a hold, whose response waits for the commits under way.
#[derive(Clone, Copy, Debug)]
struct Draining {
    controller: NodeId,
    ticket: Ticket,
    poll_ns: u64,
    until_ns: u64,
}

/// The hold of this core. Its other requests need no state.
#[derive(Debug, Default)]
pub(super) struct Participant {
    /// The latest round that has asked for a hold or a release.
    round: Option<RoundId>,
    draining: Option<Draining>,
    /// The partitions of `__transaction_state` that have ordered no commit marker since that round's drain.
    quiet: BTreeSet<u32>,
    is_released: bool,
}

impl Participant {
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        self.draining.as_ref().map(|draining| draining.poll_ns)
    }

    pub fn serve(
        &mut self,
        cx: &mut Context<'_>,
        controller: NodeId,
        ticket: Ticket,
        request: Request,
    ) {
        let response = match request {
            // A late or repeated request must not renew a hold that has ended.
            Request::Hold { .. } if Some(ticket.round) <= self.round => return,
            Request::Hold { drain_ms, limit_ms } => {
                self.join(ticket.round);
                self.draining = Some(Draining {
                    controller,
                    ticket,
                    poll_ns: cx.now.monotonic_ns,
                    until_ns: cx.now.plus_ms(drain_ms),
                });
                return notify(cx, Notice::Hold { limit_ms });
            }
            Request::Sample(page) => {
                Response::Sampled(page.iter().map(|led| sample(cx, led)).collect())
            }
            Request::Release(_) if Some(ticket.round) < self.round => return,
            Request::Release(page) => {
                self.release(cx, ticket.round);
                let has_held = |led: &Led| {
                    self.quiet.contains(&led.key.partition) && log_of(cx.core, led).is_some()
                };
                Response::Released(page.iter().map(has_held).collect())
            }
            Request::Term => match cx.core.control() {
                Some(control) => Response::Term(control.term().0),
                None => return,
            },
            Request::Upload(page) => {
                Response::Uploading(page.into_iter().map(|it| upload(cx, it)).collect())
            }
        };
        send(cx, controller, Envelope::Response { ticket, response });
    }

    fn join(&mut self, round: RoundId) {
        if self.round != Some(round) {
            *self = Participant {
                round: Some(round),
                ..Participant::default()
            };
        }
    }

    fn release(&mut self, cx: &mut Context<'_>, round: RoundId) {
        self.join(round);
        self.draining = None;
        if !std::mem::replace(&mut self.is_released, true) {
            let holding = cx
                .coordinators
                .transactions
                .coordinator()
                .holding_partitions();
            self.quiet = holding.filter(|index| self.quiet.contains(index)).collect();
            notify(cx, Notice::Release);
        }
    }

    /// Responds to the hold once the earlier commits have their markers, or reports which lack them.
    pub fn drain(&mut self, cx: &mut Context<'_>) {
        let Some(draining) = self.draining.take() else {
            return;
        };
        let coordinator = cx.coordinators.transactions.coordinator();
        let is_writing = |index: &u32| coordinator.is_writing_commit(*index);
        let unmarked = || {
            let markers = cx.policies.calls.commit_markers();
            markers.map(|(topic, partition)| Key {
                topic: topic.0,
                partition: partition as u32,
            })
        };

        let is_busy = coordinator
            .holding_partitions()
            .any(|index| is_writing(&index))
            || unmarked().any(|key| is_worth_waiting_for(cx.core, key));
        if is_busy && !cx.now.reached(draining.until_ns) {
            let poll_ns = cx.now.plus_ms(DRAIN_POLL_MS);
            self.draining = Some(Draining {
                poll_ns,
                ..draining
            });
            return;
        }

        self.quiet = coordinator
            .holding_partitions()
            .filter(|index| !is_writing(index))
            .collect();
        let unmarked = BTreeSet::from_iter(unmarked()).into_iter().collect();
        let (ticket, response) = (draining.ticket, Response::Held { unmarked });
        send(
            cx,
            draining.controller,
            Envelope::Response { ticket, response },
        );
    }
}

/// Commits are not held for a marker that no checkpoint needs, or whose partition has no leader.
fn is_worth_waiting_for(core: &Core, key: Key) -> bool {
    core.image.topic(TopicId(key.topic)).is_some_and(|topic| {
        key.partition < topic.partitions
            && uploaded_number(&core.image, topic).is_some()
            && leader_of(core, topic, key.partition).is_some()
    })
}

fn notify(cx: &mut Context<'_>, notice: Notice) {
    let (all, mut cx) = cx.hosts();
    all.transactions.input(&mut cx, Input::Notice(notice));
}

/// The log of a partition, if this core is its confirmed leader and agrees with the controller about it.
fn log_of(core: &Core, led: &Led) -> Option<LogId> {
    let Owner::Here(log) =
        core.owner_of(TopicId(led.key.topic), led.key.partition.try_into().ok()?)?
    else {
        return None;
    };
    let settings = core.tiers.settings(log);
    let agrees = core.logs[log].leadership == Leadership::Leads
        && (core.cluster.is_none() || core.store.epoch(log).0 == led.epoch)
        && settings.map(|settings| settings.prefix.number) == led.number;
    agrees.then_some(log)
}

fn sample(cx: &mut Context<'_>, led: &Led) -> Option<Sample> {
    let core = &mut *cx.core;
    let log = log_of(core, led)?;
    let sample = sampling::sample(&core.tiers, &core.store, log)?;

    // A pass that began now could remove sampled records before their upload. After a deferral that has
    // run out, compaction gets as much time, so failing uploads cannot stop it.
    let is_compacted = core.tiers.settings(log)?.role == Role::Compacted;
    let until_ns = &mut core.logs[log].compaction_deferred_ns;
    if sample.is_uploaded {
        *until_ns = None;
    } else if is_compacted && until_ns.is_none_or(|ns| cx.now.reached(ns + DEFERRAL_MS * 1_000_000))
    {
        *until_ns = Some(cx.now.plus_ms(DEFERRAL_MS));
    }
    Some(sample)
}

fn upload(cx: &mut Context<'_>, upload: Upload) -> Progress {
    let core = &mut *cx.core;
    let Some(log) = log_of(core, &upload.led) else {
        return Progress::Lost;
    };

    let progress = sampling::upload(cx.now, &mut core.tiers, &core.store, log, upload);
    if let Progress::Uploaded { .. } | Progress::Lost = progress {
        core.logs[log].compaction_deferred_ns = None;
    }
    progress
}
