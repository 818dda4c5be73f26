//! The figures of `top` by topic, by client and by unhealthy partition.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use highwater_client::calls::OngoingReassignment;
use highwater_client::metadata::MetadataAnswer;
use serde::Serialize;

use super::endpoint::{Sample, Tier, Topic};

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct TopicView {
    pub topic: String,
    pub records_in_per_second: u64,
    pub bytes_in_per_second: u64,
    pub records_out_per_second: u64,
    pub bytes_out_per_second: u64,
    /// Of all replicas.
    pub size_bytes: u64,
    /// `None` while that of some partition is unknown.
    pub bucket_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct PeerView {
    pub client_id: String,
    pub address: String,
    pub connections: u64,
    pub requests_in_flight: u64,
    pub send_queue_bytes: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ReplicasView {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub missing: Vec<i32>,
}

/// The busiest first. `steps` has the last two samples of each node, the earlier one first.
pub(super) fn topics<'a>(steps: impl Iterator<Item = (&'a Sample, &'a Sample)>) -> Vec<TopicView> {
    let mut views: BTreeMap<&str, TopicView> = BTreeMap::new();
    let mut tiers: BTreeMap<&str, Vec<&Tier>> = BTreeMap::new();
    for (before, last) in steps {
        let seconds = (last.at_ns - before.at_ns).max(1) as f64 / 1e9;
        let earlier = BTreeMap::from_iter(before.topics.topics.iter().map(|it| (&it.name, it)));
        for topic in &last.topics.topics {
            let earlier = earlier.get(&topic.name).copied().unwrap_or(topic);
            let rate = |of: fn(&Topic) -> u64| {
                (of(topic).saturating_sub(of(earlier)) as f64 / seconds) as u64
            };
            let view = views.entry(&topic.name).or_default();
            view.records_in_per_second += rate(|it| it.records_in);
            view.bytes_in_per_second += rate(|it| it.bytes_in);
            view.records_out_per_second += rate(|it| it.records_out);
            view.bytes_out_per_second += rate(|it| it.bytes_out);
            view.size_bytes += topic.log_bytes;
            tiers.entry(&topic.name).or_default().extend(&topic.tier);
        }
    }
    let mut views = Vec::from_iter(views.into_iter().map(|(name, it)| TopicView {
        topic: name.to_owned(),
        bucket_bytes: bucket_bytes(&tiers[name]),
        ..it
    }));
    views.sort_by_key(|it| Reverse(it.bytes_in_per_second + it.bytes_out_per_second));
    views
}

fn bucket_bytes(shares: &[&Tier]) -> Option<u64> {
    let known: u64 = shares.iter().map(|share| share.known_partitions).sum();
    let is_whole = shares.iter().all(|share| share.topic_partitions == known);
    is_whole.then(|| shares.iter().map(|share| share.bucket_bytes).sum())
}

/// Connections by client id and host.
pub(super) fn peers<'a>(samples: impl Iterator<Item = &'a Sample>) -> Vec<PeerView> {
    let mut views: BTreeMap<(&str, &str), PeerView> = BTreeMap::new();
    for connection in samples.flat_map(|it| &it.connections.connections) {
        let host = connection.peer.rsplit_once(':').map_or("", |it| it.0);
        let view = views.entry((&connection.client_id, host)).or_default();
        view.connections += 1;
        view.requests_in_flight += connection.requests_in_flight;
        view.send_queue_bytes += connection.send_queue_bytes;
    }
    let named = views.into_iter().map(|((id, host), it)| PeerView {
        client_id: id.to_owned(),
        address: host.to_owned(),
        ..it
    });
    let mut views = Vec::from_iter(named);
    views.sort_by_key(|it| Reverse(it.connections));
    views
}

/// Those without a leader first. A replica that a reassignment adds is not missing.
pub(super) fn under_replicated(
    metadata: &MetadataAnswer,
    moving: &[OngoingReassignment],
) -> Vec<ReplicasView> {
    let adding = BTreeMap::from_iter(
        moving
            .iter()
            .map(|it| ((&it.topic, it.partition), &it.adding)),
    );
    let mut views = Vec::new();
    for topic in &metadata.topics {
        for it in &topic.partitions {
            let is_new = |node: &i32| {
                adding
                    .get(&(&topic.name, it.index))
                    .is_some_and(|it| it.contains(node))
            };
            let missing = Vec::from_iter(
                it.replicas
                    .iter()
                    .copied()
                    .filter(|node| !it.in_sync.contains(node) && !is_new(node)),
            );
            if !missing.is_empty() || it.leader.is_none() {
                views.push(ReplicasView {
                    topic: topic.name.clone(),
                    partition: it.index,
                    leader: it.leader,
                    missing,
                });
            }
        }
    }
    views.sort_by_key(|it| it.leader.is_some());
    views
}
