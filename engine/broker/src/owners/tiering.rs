//! Hosts the core's tiered storage: gives it the metadata, steps it, and carries out its outputs.
//!
//! Reads of local logs run in turns of their own, after a message to this same core.

pub(crate) mod catalog;
mod requests;
mod resuming;
pub(crate) mod settings;

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};
use highwater_meta::config::NodeConfig;
use highwater_meta::{METADATA_PARTITION, METADATA_TOPIC_ID};
use highwater_ops::figures::tier::{CoreTier, PartitionTier, TopicTier};
use highwater_store::{LedgerImage, LogId, PartitionKey};
use highwater_tiering::host::{Config, Done, Input, Output, Status, Tiering};

use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::owners::replicas::leadership;
use crate::parts::context::Context;

pub(crate) use self::settings::follow;

const NO_BUCKET: &str = "this node has no tier_url; set it, and restart the node";
/// A core logs one failure in this time.
const WARNING_INTERVAL_MS: u64 = 10_000;

pub(crate) fn of_core(node: &NodeConfig, seed: u64) -> Tiering {
    let mut config = Config::new(
        node.tier_memory_mb << 20,
        node.tier_object_bytes,
        node.tier_upload_interval_ms,
        node.delete_retention_hours * 3_600_000,
    );
    config.transaction_ms_max = config
        .transaction_ms_max
        .max(node.transaction_max_timeout_ms);
    Tiering::new(config, !seed)
}

/// A snapshot of a running standalone node looks like a crash. So after a crash such a node waits until an
/// original that still runs has renewed the bucket.
pub(crate) fn defer_writes(core: &mut Core, now: Now, ledgers: &LedgerImage) {
    let metadata = PartitionKey {
        topic_id: METADATA_TOPIC_ID,
        partition: METADATA_PARTITION,
    };
    let was_clean = ledgers
        .get(&metadata)
        .is_some_and(|marks| marks.clean.is_some());
    if core.cluster.is_none() && core.image.tiers.writer().is_some() && !was_clean && !mutant("O28")
    {
        let config = core.tiers.config();
        core.tiers.writes_from_ns = now.plus_ms(config.renewal_ms() * 3 / 2 + 3 * config.check_ms);
    }
}

/// The free space and the backlog at one moment.
#[derive(Clone, Copy, Debug)]
struct Fill {
    at_ns: u64,
    usable_bytes: u64,
    lag_bytes: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct BucketHost {
    pub requests: requests::BucketRequests,
    pub proposals: resuming::Proposals,
    errors: u64,
    warn_at_ns: u64,
    /// When uploads began to fail.
    outage: Option<Fill>,
}

impl BucketHost {
    pub fn deadline_ns(&self, core: &Core) -> Option<u64> {
        core.tiers
            .deadline_ns()
            .filter(|_| core.stop == Stop::Serving && !core.jobs.is_queued(Job::Tiering))
    }

    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if self
            .deadline_ns(cx.core)
            .is_some_and(|it| cx.now.reached(it))
        {
            cx.core.jobs.request(Job::Tiering);
        }
        cx.queries.expire_bucket_lookups(cx.core, cx.now, cx.out);
    }

    pub fn step(&mut self, cx: &mut Context<'_>, input: Input) {
        if let Input::Done(done) = &input
            && let Done::Response(ticket, body) = &**done
        {
            return self.requests.finish(cx, *ticket, body);
        }

        if cx.core.stop != Stop::Serving {
            return;
        }
        cx.core.tiers.renewal = settings::renewal_of(&cx.core.image);
        let round_ns = cx.core.tiers.deadline_ns();
        cx.core
            .tiers
            .step(cx.now, input, &mut cx.core.store, cx.out.disk());
        if self.outage.is_some()
            && cx.core.tiers.deadline_ns() != round_ns
            && cx.core.tiers.sums(&cx.core.store).failing_partitions == 0
        {
            self.outage = None;
        }
        self.perform(cx);
    }

    /// Carries out the outputs, which reads and changes of the metadata cause too.
    pub fn perform(&mut self, cx: &mut Context<'_>) {
        while !cx.core.tiers.outputs.is_empty() {
            for output in std::mem::take(&mut cx.core.tiers.outputs) {
                match output {
                    Output::Run(job) => run(cx, job),
                    Output::Changed(log) => {
                        cx.fetches.touch(log);
                        cx.queries.resume_bucket_lookups(cx.core, log, cx.out);
                    }
                    Output::Expired(log, before) => {
                        cx.queries.record_deletion(cx.core, log, Offset(before))
                    }
                    Output::Hold(log) => {
                        let (topic, partition) = cx.core.name_of(log);
                        let bucket_end = cx.core.tiers.span(log).map(|span| span.end);
                        let log_end = cx.core.store.log_end(log).0;
                        tracing::warn!(
                            topic,
                            partition,
                            log_end,
                            bucket_end,
                            "the log lacks uploaded records; it continues at the end of the bucket"
                        );
                        leadership::hold(cx, log);
                    }
                    Output::Freeze(log) => leadership::freeze(cx, log),
                    Output::Release(log) => leadership::serve(cx, log),
                    Output::Resume(log, offset) => self.proposals.add(cx.core, log, offset),
                    Output::Append(log, batches) => {
                        if let Err(error) = resuming::append(cx, log, &batches) {
                            self.note_failure(
                                cx,
                                log,
                                &format!("cannot continue at the bucket's end: {error}"),
                            );
                        }
                    }
                    Output::Cut(log, offsets) => {
                        let (topic, partition) = cx.core.name_of(log);
                        tracing::error!(
                            topic,
                            partition,
                            ?offsets,
                            "dropping uploaded records that differ from the log, as an operator has \
                             accepted; `highwater cluster restore --until` copies them"
                        );
                    }
                    Output::Failed(log, error) => self.note_failure(cx, log, &error),
                }
            }
        }
        if cx.core.tiers.has_work() && cx.core.stop == Stop::Serving {
            cx.core.jobs.request(Job::Tiering);
        }
    }

    fn note_failure(&mut self, cx: &Context<'_>, log: LogId, error: &str) {
        self.errors += 1;
        if cx.now.reached(self.warn_at_ns) {
            self.warn_at_ns = cx.now.plus_ms(WARNING_INTERVAL_MS);
            let CoreTier {
                lag_bytes,
                disk_seconds_left,
                ..
            } = self.figures(cx.core, cx.now);
            let usable_bytes = cx.core.node.volume.read().map_or(0, |it| it.usable_bytes);
            self.outage.get_or_insert(Fill {
                at_ns: cx.now.monotonic_ns,
                usable_bytes,
                lag_bytes,
            });
            let (topic, partition) = cx.core.name_of(log);
            tracing::warn!(
                topic,
                partition,
                error,
                lag_bytes,
                disk_seconds_left,
                "tiered storage has failed; records stay on the disk until they are uploaded"
            );
        }
    }

    pub fn figures(&self, core: &Core, now: Now) -> CoreTier {
        let totals = core.tiers.totals();
        let requests = core
            .node
            .bucket
            .as_ref()
            .map(|it| it.requests())
            .unwrap_or_default();
        let sums = core.tiers.sums(&core.store);
        let mut all = CoreTier {
            bucket_bytes: sums.bucket_bytes,
            lag_bytes: sums.lag_bytes,
            lag_ms: sums.lag_ms,
            failing_partitions: sums.failing_partitions,
            blocked_partitions: sums.blocked_partitions,
            uploaded_bytes: totals.uploaded_bytes,
            downloaded_bytes: totals.downloaded_bytes,
            served_bytes: totals.served_bytes,
            cache_bytes: totals.cache_bytes as u64,
            upload_memory_bytes: totals.upload_memory_bytes as u64,
            errors: self.errors,
            node_requests: [
                ("get", requests.get),
                ("put", requests.put),
                ("list", requests.list),
                ("delete", requests.delete),
                ("credentials", requests.credentials),
            ]
            .into(),
            node_failed_requests: requests.failed,
            ..CoreTier::default()
        };
        all.disk_seconds_left =
            self.outage
                .zip(core.node.volume.read())
                .and_then(|(then, space)| {
                    // The free space covers all cores and followers, but falls a whole segment at a time.
                    let grown = then
                        .usable_bytes
                        .saturating_sub(space.usable_bytes)
                        .max(all.lag_bytes.saturating_sub(then.lag_bytes));
                    let seconds = now.monotonic_ns.saturating_sub(then.at_ns) as f64 / 1e9;
                    (grown > 0).then(|| (space.usable_bytes as f64 * seconds / grown as f64) as u64)
                });
        all
    }
}

/// Without the bucket, this node could neither upload nor serve the history of a partition that it leads.
pub(crate) fn check_settings(core: &mut Core) {
    let tiers = &core.image.tiers;
    let lacks_bucket = !tiers.has_bucket && !tiers.live.is_empty();
    if let Some(replicator) = &mut core.replicator {
        replicator.set_misconfiguration(lacks_bucket.then_some(NO_BUCKET));
    }
}

/// A node without a bucket fails the job, as in an outage.
pub(crate) fn run(cx: &mut Context<'_>, job: highwater_tiering::host::Job) {
    match &cx.core.node.bucket {
        Some(bucket) => bucket.run(cx.core.id, job),
        None => cx.out.mail(
            cx.core.id,
            Message::Bucket(Box::new(highwater_tiering::host::fail(job, NO_BUCKET))),
        ),
    }
}

/// One log's share of its topic. Only a leader has a `status`.
pub(crate) fn topic_figures(core: &Core, log: LogId, status: Option<&Status>) -> Option<TopicTier> {
    core.tiers.settings(log)?;
    let topic = core.image.topic(core.store.key(log)?.topic_id)?;
    let known = status.filter(|status| status.uploaded_end.is_some());
    Some(TopicTier {
        bucket_bytes: known.map_or(0, |status| status.bucket_bytes),
        known_partitions: known.is_some().into(),
        topic_partitions: topic.partitions.into(),
    })
}

pub(crate) fn partition_figures(core: &Core, log: LogId) -> Option<PartitionTier> {
    let it = core.tiers.status(&core.store, log)?;
    Some(PartitionTier {
        local_start: it.local_start,
        uploaded_end: it.uploaded_end,
        bucket_bytes: it.bucket_bytes,
        lag_bytes: it.lag_bytes,
        problem: it.problem,
    })
}
