//! Hosts the core's cleaner: gives it the settings of topics and what the replicator knows, and steps it.
//!
//! A step runs in a turn of its own, after a message to this same core, so that it never delays the writes
//! of the turn that caused it.

use highwater_base::{NodeId, Now, Offset};
use highwater_compaction::{
    Cleaner, CleanerConfig, Follower, Host, Obstacle, Report, Request, Settings, Status,
};
use highwater_membership::Cluster;
use highwater_meta::config::topic::keys;
use highwater_meta::config::{NodeConfig, TopicConfig};
use highwater_ops::figures::compaction::{CleanerFigures, CompactionFigures};
use highwater_port::Outbox;
use highwater_replication::{Effect, Replicator};
use highwater_store::generation::DraftSpace;
use highwater_store::{LogId, Store};

use crate::base::jobs::Job;
use crate::base::log_facts::{Leadership, LogFacts};
use crate::base::log_map::LogMap;
use crate::base::message::Message;
use crate::base::shutdown::Stop;
use crate::core::Core;

/// Passes leave this share of the volume to producers, but no more than these bytes.
const HEADROOM_PERCENT: u64 = 5;
const HEADROOM_BYTES_MAX: u64 = 1 << 30;
/// A draft that frees space may borrow half of the node's reserve, which is as large as the headroom up to
/// 32 MiB.
const BORROWED_BYTES_MAX: u64 = 16 << 20;

/// See the module.
#[derive(Debug)]
pub struct Compaction {
    pub cleaner: Cleaner,
    /// The last tick, which is recent enough for figures.
    now: Now,
    /// The logs whose generations are announced as interim.
    interim: Vec<LogId>,
}

impl Compaction {
    pub fn new(config: &NodeConfig, seed: u64) -> Compaction {
        let (map_bytes, check_interval_ms) = (
            config.compaction_map_bytes,
            config.log_cleaner_backoff_ms as u64,
        );
        Compaction {
            cleaner: Cleaner::new(CleanerConfig {
                map_bytes,
                check_interval_ms,
                seed,
            }),
            now: Now::default(),
            interim: Vec::new(),
        }
    }
}

struct Replicas<'a> {
    now: Now,
    logs: &'a LogMap<LogFacts>,
    replicator: Option<&'a Replicator>,
    cluster: &'a Cluster,
    tiers: &'a highwater_tiering::host::Tiering,
    node: NodeId,
}

impl Host for Replicas<'_> {
    fn cleans(&self, log: LogId) -> bool {
        self.logs[log].leadership == Leadership::Leads
    }

    fn is_being_copied(&self, log: LogId) -> bool {
        // The bucket may be copying the log for a checkpoint.
        let deferred_ns = self.logs[log].compaction_deferred_ns;
        deferred_ns.is_some_and(|ns| !self.now.reached(ns))
            || self
                .replicator
                .is_some_and(|it| it.is_copying(self.now, log))
    }

    fn followers(&self, log: LogId) -> Vec<Follower> {
        let Some(replicator) = self.replicator else {
            return Vec::new();
        };
        let replicas = replicator.replicas();
        Vec::from_iter(replicas.reported_ends(log).map(|(node, end)| Follower {
            node,
            end,
            pieces: replicator.supplied_pieces(log, node),
            is_throttled: replicas.is_throttled(log, node),
        }))
    }

    fn aged_elsewhere(&self, log: LogId) -> Option<(Offset, NodeId)> {
        // A backup that missed a tombstone would revive its key.
        let backed_up = self.tiers.backed_up(log).map(|it| (it, self.node));
        self.replicator
            .and_then(|it| it.aged_elsewhere(self.cluster, log))
            .into_iter()
            .chain(backed_up)
            .min()
    }

    fn is_replicated(&self, log: LogId, upto: Offset) -> bool {
        let ends = self.replicator.map(|it| it.replicas().follower_ends(log));
        ends.into_iter()
            .flatten()
            .all(|(_, end)| end.is_none_or(|end| end >= upto))
    }
}

impl Compaction {
    /// Applies a topic's settings to one of its logs.
    pub fn configure(&mut self, core: &mut Core, log: LogId, config: &TopicConfig) {
        let delete_retention_ms = || config.tombstone_retention_ms();
        let settings = config.compacts.then(|| Settings {
            delete_retention_ms: delete_retention_ms(),
            min_dirty_ratio: config.get(keys::MIN_CLEANABLE_DIRTY_RATIO),
            min_lag_ms: config.compaction_lag_ms(),
            max_lag_ms: config.get(keys::MAX_COMPACTION_LAG_MS),
            segment_bytes: config.segment_bytes,
            segment_ms: config.segment_ms,
        });
        self.cleaner.configure(&mut core.store, log, settings);
        if let Some(replicator) = &mut core.replicator
            && (config.compacts || core.store.generation_id(log).is_some())
        {
            replicator.set_delete_retention_ms(log, delete_retention_ms());
        }
    }

    /// Asks for a pass over everything that is committed. False if the log is not compacted.
    pub fn request(&mut self, core: &mut Core, log: LogId, request: Request) -> bool {
        if request.accepts_loss {
            self.cleaner.limit_accepted_loss(&core.store, log);
        }
        if request.accepts_loss
            && !core.store.awaits_repair(log)
            && self.cleaner.settings(log).is_some()
        {
            let event = core.store.abort_transactions_at_holes(log);
            core.effects.extend(event.map(Effect::Store));
        }
        // The pass waits for the markers of the transactions that are open at an accepted hole.
        let accepted = core.store.accepted_loss_end(log).unwrap_or_default();
        let upto = core.store.stable_end(log).max(accepted);
        self.cleaner.request(log, Request { upto, ..request })
    }

    /// When [`Compaction::tick`] has something to do.
    pub fn deadline_ns(&self, core: &Core) -> Option<u64> {
        let is_idle = || core.stop == Stop::Serving && !core.jobs.is_queued(Job::Compaction);
        self.cleaner.deadline_ns().filter(|_| is_idle())
    }

    pub fn tick(&mut self, core: &mut Core, now: Now) {
        self.now = now;
        if let Some(space) = core.node.volume.read() {
            let headroom = (space.total_bytes / 100 * HEADROOM_PERCENT).min(HEADROOM_BYTES_MAX);
            core.store.set_draft_space(DraftSpace {
                spare_bytes: space.usable_bytes.saturating_sub(headroom),
                reclaiming_bytes: space
                    .usable_bytes
                    .saturating_add(BORROWED_BYTES_MAX.min(headroom / 2)),
            });
        }
        if self
            .deadline_ns(core)
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            core.jobs.request(Job::Compaction);
        }
    }

    /// Runs a slice of [`Job::Compaction`].
    pub fn step(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        if core.stop != Stop::Serving {
            return;
        }
        let (logs, image) = (&core.logs, &core.image);
        let (replicator, store) = (&mut core.replicator, &mut core.store);
        let host = Replicas {
            now,
            logs,
            replicator: replicator.as_ref(),
            cluster: &image.cluster,
            tiers: &core.tiers,
            node: NodeId(core.node.config.node_id),
        };
        let progress = self.cleaner.step(now, store, &host, out.disk());
        if let Some(replicator) = replicator {
            let cleaner = &self.cleaner;
            self.interim
                .extend(cleaner.current().filter(|log| !self.interim.contains(log)));
            self.interim.retain(|log| {
                let is_interim = cleaner.has_backlog(*log);
                replicator.set_interim(*log, is_interim);
                is_interim
            });
        }
        if let Some((log, report)) = progress.report {
            Self::report_pass(core, log, &report);
        }
        if progress.goes_on {
            core.jobs.request(Job::Compaction);
        }
    }

    fn report_pass(core: &Core, log: LogId, report: &Report) {
        let (topic, partition) = core.name_of(log);
        match report {
            Report::Passed {
                base,
                read_bytes,
                written_bytes,
                took_ms,
            } => {
                tracing::debug!(topic, partition, %base, read_bytes, written_bytes, took_ms, "compacted");
            }
            Report::Blocked(reason @ Obstacle::NoSpace(_)) => {
                tracing::warn!(topic, partition, %reason, "compaction waits for free disk space");
            }
            Report::Blocked(reason) => tracing::error!(topic, partition, %reason,
                "compaction has failed and changed nothing; it is retried (docs/runbooks.md)"),
        }
    }

    /// `None` for a log that is not compacted.
    pub fn figures_of(&self, core: &Core, log: LogId) -> Option<CompactionFigures> {
        let now = self.now;
        let host = Replicas {
            now,
            logs: &core.logs,
            replicator: core.replicator.as_ref(),
            cluster: &core.image.cluster,
            tiers: &core.tiers,
            node: NodeId(core.node.config.node_id),
        };
        let store: &Store = &core.store;
        let Status {
            percent,
            is_requested,
            obstacle,
            purge_waits_for,
        } = self.cleaner.status(now, (store, &host), log)?;
        let generation = store.generation(log);
        Some(CompactionFigures {
            compacted_below: generation.map(|it| it.id.base.0),
            compacted_bytes: generation.map_or(0, |it| it.data_bytes),
            dirty_bytes: store.dirty_bytes(log),
            last_pass_ms: generation.map(|it| it.reached_ms),
            percent,
            requested: is_requested,
            blocked: obstacle.map(|it| it.0.to_string()),
            purge_waits_for: purge_waits_for.map(|node| node.0),
        })
    }

    /// What this core has compacted and copied.
    pub fn figures(&self, core: &Core) -> CleanerFigures {
        let totals = self.cleaner.totals();
        CleanerFigures {
            passes: totals.passes,
            read_bytes: totals.read_bytes,
            written_bytes: totals.written_bytes,
            copied_bytes: core.replicator.as_ref().map_or(0, Replicator::copied_bytes),
        }
    }
}
