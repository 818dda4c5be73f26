//! The metadata, by one path on a standalone node and in a cluster.
//!
//! ```text
//!  any core   changes ──Change──▶ controller ──▶ log: append, commit, read back    core 0
//!                ▲                  │    ▲                  │
//!                └────ChangeDone────┘    └──── applied ─────┤
//!  every core                       Metadata::apply_next ◀──┘
//! ```
//! A core mails core 0 even when it is core 0, so no change completes inside the call that requests it. In
//! a cluster, a node that is not the active controller forwards changes to it (`forwarding`).

mod admin;
pub(crate) mod backlog;
pub mod changes;
pub mod controller;
mod forwarding;
pub mod log;
pub mod objects;
mod producer_ids;
mod proposal;
pub mod screening;
mod shared_settings;
mod snapshot_space;
pub mod snapshots;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use highwater_base::{Offset, Timestamp};
use highwater_meta::image::{Derived, Effect};
use highwater_meta::{Image, METADATA_LEADER, MetadataRecord};
use highwater_store::LogId;

use self::backlog::Backlog;
use self::changes::Changes;
use self::controller::NodeMetadata;
use crate::base::jobs::{Job, Jobs};
use crate::base::message::{CommittedBatch, Message};
use crate::owners::balancing::Balancing;
use crate::owners::cluster::discovery::follow_nodes;
use crate::owners::logins::Logins;
use crate::owners::replicas::throttles::limit_replication;
use crate::parts::context::Context;
use crate::parts::host::{Event, MetadataEvent};

/// A core with more batches to apply no longer pauses between elections or batches.
const UNAPPLIED_MAX: usize = 1024;

/// What one record has changed in the image.
#[derive(Debug)]
pub(crate) struct Applied {
    pub effect: Effect,
    pub decided_ms: Timestamp,
    /// The defaults of all topics may have changed.
    pub changes_settings: bool,
    /// The record is about the bucket.
    pub is_of_bucket: bool,
}

impl Applied {
    /// Applies the record at `offset`.
    pub fn of(
        image: &mut Image,
        offset: u64,
        (record, derived): (&MetadataRecord, Option<&Derived>),
        decided_ms: Timestamp,
    ) -> Applied {
        let settings_version = image.settings_version();
        Applied {
            effect: match derived {
                Some(derived) => image.apply_shared(offset, record, derived),
                None => image.apply_at(offset, record),
            },
            decided_ms,
            changes_settings: image.settings_version() != settings_version,
            is_of_bucket: matches!(record, MetadataRecord::Tier(_)),
        }
    }
}

/// One core's share of the metadata.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub changes: Changes,
    /// `service` empties it before the next input, unless it is paused. Beyond [`UNAPPLIED_MAX`] batches,
    /// only the logs of a wide change still pause it.
    unapplied: VecDeque<CommittedBatch>,
    /// How many records of the first batch are applied.
    position: usize,
    pub backlog: Backlog,
    /// Only on core 0.
    pub node: Option<NodeMetadata>,
}

impl Metadata {
    pub fn new(node: Option<NodeMetadata>) -> Metadata {
        Metadata {
            changes: Changes::default(),
            unapplied: VecDeque::new(),
            position: 0,
            backlog: Backlog::default(),
            node,
        }
    }

    /// Core 0's share, for input that only core 0 gets.
    pub fn node(&mut self) -> &mut NodeMetadata {
        self.node.as_mut().expect("core 0 has the metadata log")
    }

    /// On core 0: the metadata log.
    pub fn log_id(&self) -> Option<LogId> {
        self.node.as_ref().map(|node| node.log.id)
    }

    /// On core 0 of the active controller: its balancer.
    pub fn balancing(&self) -> Option<&Balancing> {
        self.node.as_ref()?.balancing.as_deref()
    }

    /// Core 0 has sent a batch.
    pub fn receive(&mut self, batch: CommittedBatch) {
        self.unapplied.push_back(batch);
    }

    /// Whether [`Metadata::apply_next`] has work. Nothing is applied while [`Job::Metadata`] is queued.
    #[inline]
    pub fn has_unapplied(&self, jobs: &Jobs) -> bool {
        let has_unread = self.node.as_ref().is_some_and(|it| it.log.has_unread());
        (has_unread || !self.unapplied.is_empty()) && !jobs.is_queued(Job::Metadata)
    }

    /// Pauses until the next slice if the backlog has work. True if it pauses.
    pub fn await_backlog(&self, cx: &mut Context<'_>) -> bool {
        let has_work = !self.backlog.jobs.is_empty();
        if has_work {
            cx.core.jobs.request(Job::Metadata);
        }
        has_work
    }

    /// Does one step: reads committed batches, applies one record to the image, or completes a batch.
    pub fn apply_next(&mut self, cx: &mut Context<'_>, logins: &mut Logins) -> Option<Applied> {
        let Some(batch) = self.unapplied.front() else {
            let was_decoding = self.node().log.is_decoding();
            let batches = self.node().log.read(cx);
            self.unapplied.extend(batches);
            // A long batch is read, decoded and applied in different turns.
            if was_decoding || self.node().log.is_decoding() {
                cx.core.jobs.request(Job::Metadata);
            }
            return None;
        };
        self.backlog.begin_batch(cx.core, batch);
        if self.position == 0 && self.await_backlog(cx) {
            return None;
        }

        let batch = &self.unapplied[0];
        let offset = batch.first + self.position as u64;
        if let Some(record) = batch.records.get(self.position) {
            let record = (record, batch.derived.get(self.position));
            self.position += 1;
            let applied = Applied::of(&mut cx.core.image, offset, record, batch.decided_ms);
            if self.backlog.count_record(cx.core, &applied.effect)
                && self.unapplied.len() <= UNAPPLIED_MAX
            {
                cx.core.jobs.request(Job::Metadata);
            }
            return Some(applied);
        }

        if !self.await_backlog(cx) {
            self.complete_batch(cx, Offset(offset as i64));
        }
        // These follow the image at once, and again after a backlog.
        limit_replication(cx.core);
        cx.policies.calls.redirect(cx.core);
        logins.with(cx.core, cx.out).follow_metadata();
        cx.policies.quotas.follow_metadata(cx.core, cx.out);
        cx.notify(Event::Metadata(MetadataEvent::Applied));
        follow_nodes(cx.core, cx.now);
        super::tiering::check_settings(cx.core);
        self.changes.publish_settings(cx);
        None
    }

    fn complete_batch(&mut self, cx: &mut Context<'_>, upto: Offset) {
        self.unapplied.pop_front();
        let records = std::mem::take(&mut self.position);
        self.backlog.end_batch();

        // A core that has fallen behind catches up in slices, however small each batch is.
        let is_behind = self.has_unapplied(&cx.core.jobs);
        if self.backlog.count_batch(cx.core, records, is_behind)
            && self.unapplied.len() <= UNAPPLIED_MAX
        {
            cx.core.jobs.request(Job::Metadata);
        }

        match &mut self.node {
            Some(node) => node.applied_by(cx, METADATA_LEADER, upto),
            None => cx
                .out
                .mail(METADATA_LEADER, Message::MetadataApplied { upto }),
        }
    }
}
