//! Settings that decide what a cluster keeps, and so have to be the same on all its nodes.
//!
//! Each node publishes the values that it started with in the metadata log, as the key [`PUBLISHED`] of
//! its own broker layer. A node's value is its run-time setting if it has one, else the published one.
//! Every node then uses the safest value of all registered nodes. So a mistake on one node deletes
//! nothing, and a rolling restart shortens a retention only when the last node has the new value.

use std::collections::BTreeMap;
use std::fmt;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_membership::Cluster;
use highwater_security::authorizer::MODE_KEY;

use super::broker::{
    self, BUILT_IN, DynamicConfig, Layer, PRODUCER_ID_EXPIRATION, REPLICATION_FACTOR, Setting,
};
use super::{NodeConfig, TopicConfig};
use crate::change::{Change, ConfigChange, ConfigOperation, ConfigTarget};

/// The key whose value is a node's published settings: `name=value` pairs, separated by `;`.
pub const PUBLISHED: &str = "highwater.published.settings";
/// Longest value of [`PUBLISHED`].
pub const PUBLISHED_BYTES_MAX: usize = 4096;
/// Published beside the settings, because only core 0 knows the metadata voters.
const METADATA_VOTERS: &str = "metadata.voters";
/// Published too, because a registration has room only for an IP address.
pub(crate) const PEER_ADDRESS: &str = "peer.address";
pub(crate) const PEER_TLS: &str = "peer.tls";
pub(crate) const LISTENERS: &str = "listeners";
/// The [`fingerprint`] of each of the first [`SUPER_USERS_MAX`] super users, because names can be long.
pub(crate) const SUPER_USERS: &str = "super.users";
const SUPER_USERS_MAX: usize = 100;
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
const INT_MAX: &str = "2147483647";

/// Which of several values of a key is the safest.
#[derive(Clone, Copy, Debug)]
enum Safest {
    Largest,
    /// A negative value means no limit; otherwise the largest.
    Unlimited,
    /// The key has two values.
    Value(&'static str),
    /// Each node keeps its own value, and a difference is only reported.
    Neither,
}

impl Safest {
    /// Higher is safer; `None` for a value that cannot be ranked.
    fn rank(self, value: &str) -> Option<i64> {
        match (self, value.parse().ok()) {
            (Safest::Neither, _) => None,
            (Safest::Value(safest), _) => Some((value == safest).into()),
            (Safest::Unlimited, Some(..0)) => Some(i64::MAX),
            (Safest::Unlimited | Safest::Largest, number) => number,
        }
    }
}

/// The shared keys by their broker names. The last column is the value in force until a second node's
/// value is known: with it, nothing is deleted.
const KEYS: [(&str, Safest, Option<&str>); 9] = [
    (REPLICATION_FACTOR, Safest::Largest, None),
    ("log.cleanup.policy", Safest::Value(""), None),
    // Retention goes by the timestamps, but LogAppendTime overwrites the producer's for good.
    ("log.message.timestamp.type", Safest::Neither, None),
    ("log.retention.bytes", Safest::Unlimited, Some("-1")),
    ("log.retention.ms", Safest::Unlimited, Some("-1")),
    ("min.insync.replicas", Safest::Largest, None),
    (OFFSETS_RETENTION, Safest::Largest, Some(INT_MAX)),
    (PRODUCER_ID_EXPIRATION, Safest::Largest, Some(INT_MAX)),
    (
        "unclean.leader.election.enable",
        Safest::Value("false"),
        Some("false"),
    ),
];

/// The replication factor that a default of 0 stands for. A cluster has several metadata voters only if
/// it was founded with three nodes or grew to three, so a missing or removed node does not lower it.
#[must_use]
pub fn automatic_replication_factor(nodes: usize, metadata_voters: usize) -> usize {
    let lacks_a_node = metadata_voters > 1 && !mutant("B47");
    if nodes >= 3 || lacks_a_node { 3 } else { 1 }
}

/// A key whose value is not the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub key: &'static str,
    pub values: Vec<(NodeId, String)>,
}

impl fmt::Display for Difference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = self.values.iter();
        let values = values.map(|(node, value)| format!("{value:?} on node {}", node.0));
        write!(
            out,
            "{} is {}",
            self.key,
            values.collect::<Vec<_>>().join(", ")
        )
    }
}

type Values = BTreeMap<&'static str, String>;

/// The shared settings as one node sees them.
#[derive(Clone, Debug)]
pub struct SharedSettings {
    node: NodeId,
    /// What this process started with.
    own: Values,
    in_force: Values,
    differences: Vec<Difference>,
}

fn broker_key(name: &str) -> &'static broker::BrokerKey {
    broker::find(name).expect("every shared key is a broker key")
}

fn values_at_start(node: &NodeConfig, topic_defaults: &TopicConfig) -> Values {
    let value = |name| broker_key(name).at_start(node, topic_defaults).0;
    KEYS.iter().map(|(name, ..)| (*name, value(name))).collect()
}

/// A short hash of a principal. A collision only protects the credentials of one more user.
pub(crate) fn fingerprint(principal: &str) -> String {
    let hash = highwater_security::Secret::default().derive(principal.as_bytes());
    let first = hash.expose().first_chunk().expect("a hash has 32 bytes");
    format!("{:08x}", u32::from_be_bytes(*first))
}

/// What a node has published for a key.
pub(crate) fn published<'a>(
    dynamic: &'a DynamicConfig,
    node: NodeId,
    name: &str,
) -> Option<&'a str> {
    let pairs = dynamic.value(Layer::Node(node.0), PUBLISHED)?.split(';');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

impl SharedSettings {
    /// Of a node with these topic defaults, and built-in values until [`Self::configure`].
    pub(crate) fn new(node: NodeId, topic_defaults: &TopicConfig) -> SharedSettings {
        let own = values_at_start(&BUILT_IN, topic_defaults);
        SharedSettings {
            node,
            in_force: own.clone(),
            own,
            differences: Vec::new(),
        }
    }

    /// This process started with these values.
    pub(crate) fn configure(&mut self, node: &NodeConfig, topic_defaults: &TopicConfig) {
        self.own = values_at_start(node, topic_defaults);
        self.own.insert(MODE_KEY, node.authorization_mode.clone());
        if !node.super_users.is_empty() {
            let all = node
                .super_users
                .iter()
                .take(SUPER_USERS_MAX)
                .map(|it| fingerprint(it));
            self.own.insert(SUPER_USERS, Vec::from_iter(all).join(","));
        }
        if node.peer_tls != "off" {
            self.own.insert(PEER_TLS, node.peer_tls.clone());
        }
        if !node.listener.is_empty() {
            self.own
                .insert(LISTENERS, node.advertised_listeners.clone());
        }
        if !node.peer_address.is_empty() {
            self.own.insert(PEER_ADDRESS, node.peer_address.clone());
        }
    }

    /// Computes the values in force. Returns whether one of them changed.
    pub(crate) fn resolve(&mut self, dynamic: &DynamicConfig, cluster: &Cluster) -> bool {
        let others = cluster.nodes().map(|it| it.incarnation.node);
        let others: Vec<NodeId> = others.filter(|node| *node != self.node).collect();
        let mut in_force = Values::new();
        self.differences.clear();
        for (key, safest, while_unknown) in KEYS {
            let at_start = self.own[key].as_str();
            let own = dynamic.in_force(self.node.0, key).unwrap_or(at_start);
            let of_other = |node: &NodeId| {
                let value = dynamic.in_force(node.0, key);
                Some((*node, value.or_else(|| published(dynamic, *node, key))?))
            };
            let mut values: Vec<(NodeId, &str)> = others.iter().filter_map(of_other).collect();
            let is_unknown = values.is_empty() && !others.is_empty();
            let assumed = while_unknown.filter(|_| is_unknown && !mutant("B45"));
            values.push((self.node, own));
            values.sort();
            let candidates = values.iter().map(|(_, value)| *value).chain(assumed);
            let candidates = candidates.filter(|value| safest.rank(value).is_some());
            let chosen = candidates.max_by_key(|value| safest.rank(value));
            let chosen = chosen.filter(|_| !mutant("B44")).unwrap_or(own);
            in_force.insert(key, chosen.to_owned());
            if values.iter().any(|(_, value)| *value != own) {
                let values = values.iter().map(|(node, it)| (*node, (*it).to_owned()));
                let values = values.collect();
                self.differences.push(Difference { key, values });
            }
        }
        std::mem::replace(&mut self.in_force, in_force) != self.in_force
    }

    /// Puts the values in force over this node's topic defaults.
    pub(crate) fn apply_to(&self, defaults: &mut TopicConfig) {
        for (name, value) in &self.in_force {
            if let Setting::TopicDefault(of) = broker_key(name).setting
                && let Err(error) = defaults.set(of, value)
            {
                tracing::warn!(%error, "a setting that another node published is ignored");
            }
        }
    }

    /// The change that publishes this node's values, unless the metadata already has them.
    #[must_use]
    pub fn publication(&self, dynamic: &DynamicConfig, metadata_voters: usize) -> Option<Change> {
        let pairs = self
            .own
            .iter()
            .map(|(key, value)| format!("{key}={value};"));
        let text = format!(
            "{}{METADATA_VOTERS}={metadata_voters}",
            pairs.collect::<String>()
        );
        if dynamic.value(Layer::Node(self.node.0), PUBLISHED) == Some(&text) {
            return None;
        }
        Some(Change::Configure {
            changes: vec![ConfigChange {
                target: ConfigTarget::Broker(self.node.0.to_string()),
                operations: vec![(PUBLISHED.to_owned(), ConfigOperation::Set, Some(text))],
                replace: false,
            }],
            validate_only: false,
            by_super_user: false,
        })
    }

    /// The number of metadata voters that this node has published.
    pub(crate) fn metadata_voters(&self, dynamic: &DynamicConfig) -> usize {
        let voters = published(dynamic, self.node, METADATA_VOTERS);
        voters.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// The keys whose values are not the same on all nodes.
    #[must_use]
    pub fn differences(&self) -> &[Difference] {
        &self.differences
    }

    /// The values that are in force only because other nodes have them, as far as a run-time setting can
    /// hold them. Without those nodes, this node's less safe values would apply.
    pub fn values_of_others(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.differences
            .iter()
            .filter_map(|Difference { key, values }| {
                let (_, own) = values.iter().find(|(node, _)| *node == self.node)?;
                let in_force = &self.in_force[key];
                (own != in_force && broker_key(key).is_dynamic())
                    .then_some((*key, in_force.as_str()))
            })
    }

    /// `producer.id.expiration.ms` in force.
    #[must_use]
    pub fn producer_id_expiration_ms(&self) -> i64 {
        self.in_force[PRODUCER_ID_EXPIRATION]
            .parse()
            .unwrap_or(i64::MAX)
    }

    /// `offsets.retention.minutes` in force, in milliseconds.
    #[must_use]
    pub fn offsets_retention_ms(&self) -> u64 {
        let minutes = self.in_force[OFFSETS_RETENTION].parse();
        u64::from(minutes.unwrap_or(u32::MAX)) * 60_000
    }

    /// `default.replication.factor` in force, where 0 stands for `automatic`.
    #[must_use]
    pub fn replication_factor(&self, automatic: usize) -> usize {
        let differing = self
            .differences
            .iter()
            .filter(|it| it.key == REPLICATION_FACTOR);
        let values = differing.flat_map(|it| &it.values).map(|(_, value)| value);
        let values = values.chain([&self.in_force[REPLICATION_FACTOR]]);
        let factors = values.map(|value| value.parse().ok().filter(|factor| *factor > 0));
        factors
            .map(|factor| factor.unwrap_or(automatic))
            .max()
            .unwrap_or(automatic)
    }
}

#[cfg(test)]
mod tests;
