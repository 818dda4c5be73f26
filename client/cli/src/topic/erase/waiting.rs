//! Drives an erasure after its tombstones are written, until no copy is left or the time is up.
//!
//! Every step is requested again while its effect is missing, so leaders may change at any point.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::{Compact, PurgeBucket, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, ErrorKind};

use crate::CommandError;
use crate::erasure::{EraseCopies, Extent, FoundCopy, Nodes, Place};
use crate::offsets::last_stable_offset;
use crate::progress::Waiting;
use crate::topic::compaction;

/// A pass that ends early, for `min.compaction.lag.ms`, still rewrites the partition. So the pause
/// between the passes of a partition doubles from the first of these times to the second.
const PASS_PAUSE_MS_MIN: u64 = 500;
const PASS_PAUSE_MS_MAX: u64 = 30_000;
/// When all else is clean, nodes that are down get this long to come back.
const ABSENCE_MS_MAX: u64 = 30_000;
/// The partitions whose objects one request checks.
const BUCKET_PARTITIONS_MAX: usize = 8;

/// A purge that this erasure has ordered.
struct Purge {
    /// These nodes were compacted by then. Another one could upload the values again as a leader.
    compacted_nodes: BTreeSet<i32>,
    /// The order that the partitions have to follow, and those that are not known to have done so.
    order_ms: i64,
    unchecked: BTreeSet<i32>,
}

pub(super) struct Erasure<'a> {
    client: &'a Client,
    topic: &'a str,
    nodes: &'a mut Nodes,
    /// For each partition, the time of its next pass and the pause after that.
    passes: BTreeMap<i32, (u64, u64)>,
    purge: Option<Purge>,
}

impl<'a> Erasure<'a> {
    pub fn new(client: &'a Client, topic: &'a str, nodes: &'a mut Nodes) -> Erasure<'a> {
        Erasure {
            client,
            topic,
            nodes,
            passes: BTreeMap::new(),
            purge: None,
        }
    }

    /// Returns what is left.
    pub async fn run(mut self, deadline_ns: u64) -> Result<Vec<FoundCopy>, CommandError> {
        let mut waiting = Waiting::default();
        let mut absence_ends_ns = None;
        loop {
            let mut left = self.nodes.round(self.client).await?;
            self.request_passes(&mut left).await?;
            if self.nodes.uses_bucket {
                let in_bucket = self.step_bucket(&left).await?;
                left.extend(in_bucket);
            }

            // Waiting removes an earlier topic only if it is being purged.
            let mut earlier = self.nodes.earlier.clone();
            if left.is_empty() {
                left = former_objects(self.client, self.nodes).await;
                earlier.extend(left.extract_if(.., |copy| copy.place == Place::EarlierTopic));
            }

            let now = self.client.now();
            let Some(first) = left.first() else {
                return Ok(earlier);
            };
            let lacks_only_nodes = left.iter().all(|copy| copy.place == Place::Node);
            absence_ends_ns =
                lacks_only_nodes.then(|| absence_ends_ns.unwrap_or(now.plus_ms(ABSENCE_MS_MAX)));
            if now.reached(deadline_ns) || absence_ends_ns.is_some_and(|ns| now.reached(ns)) {
                left.extend(earlier);
                return Ok(left);
            }
            waiting
                .on(now, &format!("Waiting for {}", first.text()))
                .await;
        }
    }

    /// Requests the passes that copies wait for. Where none can run, it adds the reason to those copies.
    async fn request_passes(&mut self, left: &mut [FoundCopy]) -> Result<(), CommandError> {
        let mut wanted: BTreeMap<i32, i64> = BTreeMap::new();
        for (partition, below) in left
            .iter()
            .filter_map(|it| it.partition.zip(it.compact_below))
        {
            let highest = wanted.entry(partition).or_default();
            *highest = below.max(*highest);
        }
        // A failed refresh leaves the leaders unknown, and the next round tries again.
        let topics = Some(vec![self.topic.to_owned()]);
        if wanted.is_empty() || self.client.refresh(topics).await.is_err() {
            return Ok(());
        }

        let states = compaction::states(self.client, self.topic).await;
        for (partition, below) in wanted {
            let Some(state) = states.get(&partition) else {
                continue;
            };
            if state.compacted_below >= Some(below) || state.is_requested {
                continue;
            }

            let obstacle = match self.request_pass(partition, below).await {
                Ok(obstacle) => obstacle.or(state.blocked.clone()),
                Err(error) if error.kind() == ErrorKind::Retriable => Some(error.to_string()),
                Err(error) => return Err(error.into()),
            };
            let waiting = left.iter_mut().filter(|it| it.partition == Some(partition));
            for (copy, obstacle) in waiting.zip(obstacle.iter().cycle()) {
                copy.detail += &format!("; {obstacle}");
            }
        }
        Ok(())
    }

    /// Returns why no pass can reach the offset, if that is known.
    async fn request_pass(
        &mut self,
        partition: i32,
        below: i64,
    ) -> Result<Option<String>, ClientError> {
        let at = TopicPartition::new(self.topic, partition);
        if let Some(stable) = last_stable_offset(self.client, &at)
            .await?
            .filter(|end| *end < below)
        {
            return Ok(Some(format!(
                "an open transaction at offset {stable} stops compaction (`highwater transaction list`)"
            )));
        }

        let now = self.client.now();
        let (due_ns, pause_ms) = self
            .passes
            .entry(partition)
            .or_insert((0, PASS_PAUSE_MS_MIN));
        if now.reached(*due_ns) {
            (*due_ns, *pause_ms) = (now.plus_ms(*pause_ms), PASS_PAUSE_MS_MAX.min(2 * *pause_ms));
            let call = Compact {
                topic: self.topic.to_owned(),
                partition,
                accepts_loss: false,
            };
            self.client
                .call_leader(self.topic, partition, &call)
                .await?;
        }
        Ok(None)
    }

    /// Orders a purge once the replicas are compacted, because the new backup is read from them. Returns
    /// what the bucket has left.
    async fn step_bucket(
        &mut self,
        on_nodes: &[FoundCopy],
    ) -> Result<Vec<FoundCopy>, CommandError> {
        let left = |detail: &str| Ok(vec![FoundCopy::new(Place::Bucket, detail)]);
        let checked = &self.nodes.checked;
        if checked.is_empty() || on_nodes.iter().any(|copy| copy.place == Place::Replica) {
            return left("its backup is replaced after the replicas are compacted");
        }

        let is_covered = |purge: &&mut Purge| checked.is_subset(&purge.compacted_nodes);
        let Some(purge) = self.purge.as_mut().filter(is_covered) else {
            let call = PurgeBucket {
                topic: Some(self.topic.to_owned()),
                validate_only: false,
            };
            match self.client.call(Target::Controller, &call).await {
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    return left(&error.to_string());
                }
                result => result?,
            }
            self.purge = Some(Purge {
                compacted_nodes: checked.clone(),
                order_ms: -1,
                unchecked: BTreeSet::new(),
            });
            // The next round reads the time of this order.
            return left("the leaders have not replaced the backup yet");
        };

        if purge.order_ms != self.nodes.purged_ms {
            purge.order_ms = self.nodes.purged_ms;
            purge.unchecked = self.nodes.request.extents.keys().copied().collect();
        }
        Ok(check_bucket(self.client, self.topic, purge).await)
    }
}

/// The objects of earlier topics of this name, and those from before tiered storage was turned off.
pub(super) async fn former_objects(client: &Client, nodes: &Nodes) -> Vec<FoundCopy> {
    // Another node may be down, or of a release that cannot erase.
    let responsive = nodes.checked.first();
    let target = responsive.map_or(Target::Any, |id| Target::Broker(*id));
    let call = EraseCopies {
        topic: nodes.request.topic.clone(),
        checks_purge_ms: Some(0),
        ..EraseCopies::default()
    };
    match client.call(target, &call).await {
        Ok(report) => report.copies,
        Err(error) => vec![FoundCopy {
            may_be_last: nodes.uses_bucket,
            ..FoundCopy::new(Place::Bucket, error.to_string())
        }],
    }
}

/// Checks partitions until one has something left.
async fn check_bucket(client: &Client, topic: &str, purge: &mut Purge) -> Vec<FoundCopy> {
    while !purge.unchecked.is_empty() {
        let partitions = purge.unchecked.iter().take(BUCKET_PARTITIONS_MAX);
        let call = EraseCopies {
            topic: Some(topic.to_owned()),
            extents: partitions
                .map(|index| (*index, Extent::default()))
                .collect(),
            checks_purge_ms: Some(purge.order_ms),
            ..EraseCopies::default()
        };
        match client.call(Target::Any, &call).await {
            Ok(report) if report.copies.is_empty() => {
                purge
                    .unchecked
                    .retain(|index| !call.extents.contains_key(index));
            }
            Ok(report) => return report.copies,
            Err(error) => return vec![FoundCopy::new(Place::Bucket, error.to_string())],
        }
    }
    Vec::new()
}
