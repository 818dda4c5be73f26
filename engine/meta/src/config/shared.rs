//! Settings that decide what a cluster keeps, and so have to be the same on all its nodes.
//!
//! Each node publishes the values that it started with in the metadata log, as the key [`PUBLISHED`] of
//! its own broker layer. A node's value is its run-time setting if it has one, else the published one.
//! Every node then uses the safest value of all registered nodes. So a mistake on one node deletes
//! nothing, and a rolling restart shortens a retention only when the last node has the new value.
//!
//! A standalone node publishes its values too, because a later start that omits a key reads them
//! ([`omitted`]).

pub mod former;
mod keys;
mod omitted;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_membership::Cluster;
use highwater_security::authorizer::MODE_KEY;

use self::keys::{KEYS, OFFSETS_RETENTION, RETENTION_MS, SharedKey};
pub use self::omitted::Kept;
use self::omitted::Memory;
use super::broker::{
    self, BUILT_IN, DynamicConfig, Layer, PRODUCER_ID_EXPIRATION, REPLICATION_FACTOR, Setting,
    UNDO_HOURS,
};
use super::layers::origin_of;
use super::node::DELETE_RETENTION_HOURS_MAX;
use super::protections::IS_NEW;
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
/// Published by a node that authenticates clients, which closes the endpoints of all nodes.
pub(crate) const HAS_LOGINS: &str = "has.logins";
/// The [`fingerprint`] of each of the first [`SUPER_USERS_MAX`] super users, because names can be long.
pub(crate) const SUPER_USERS: &str = "super.users";
const SUPER_USERS_MAX: usize = 100;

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
    /// The keys for which it was given no value. Their entries in `own` are the built-in defaults.
    omitted: BTreeSet<&'static str>,
    /// The fields of these names in [`Memory`].
    needs_a_record: bool,
    is_record_outdated: bool,
    /// The values that replace those defaults.
    kept: Vec<Kept>,
    in_force: Values,
    differences: Vec<Difference>,
}

fn broker_key(name: &str) -> &'static broker::BrokerKey {
    broker::find(name).expect("every shared key is a broker key")
}

/// The values of a start, and the keys that it omits.
fn values_at_start(
    node: &NodeConfig,
    topic_defaults: &TopicConfig,
) -> (Values, BTreeSet<&'static str>) {
    let (mut values, mut omitted) = (Values::new(), BTreeSet::new());
    for SharedKey { name, .. } in KEYS {
        let (value, built_in) = broker_key(name).at_start(node, topic_defaults);
        if value == built_in && origin_of(&node.origins, name).is_none() {
            omitted.insert(name);
        }
        values.insert(name, value);
    }
    (values, omitted)
}

/// Another node may have published any number, and callers multiply the result.
fn undo_hours(value: &str) -> u64 {
    value.parse().map_or(DELETE_RETENTION_HOURS_MAX, |hours| {
        DELETE_RETENTION_HOURS_MAX.min(hours)
    })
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
        let (own, omitted) = values_at_start(&BUILT_IN, topic_defaults);
        SharedSettings {
            node,
            in_force: own.clone(),
            own,
            omitted,
            needs_a_record: false,
            is_record_outdated: false,
            kept: Vec::new(),
            differences: Vec::new(),
        }
    }

    /// This process started with these values.
    pub(crate) fn configure(
        &mut self,
        node: &NodeConfig,
        topic_defaults: &TopicConfig,
        has_topics: bool,
    ) {
        (self.own, self.omitted) = values_at_start(node, topic_defaults);
        self.needs_a_record = has_topics && self.omitted.contains(RETENTION_MS);
        self.is_record_outdated = node.follows_earlier_release;

        self.own.insert(MODE_KEY, node.authorization_mode.clone());
        if !node.super_users.is_empty() {
            let all = node
                .super_users
                .iter()
                .take(SUPER_USERS_MAX)
                .map(|it| fingerprint(it));
            self.own.insert(SUPER_USERS, Vec::from_iter(all).join(","));
        }
        self.own.extend(node.published_protections());
        if node.peer_tls != "off" {
            self.own.insert(PEER_TLS, node.peer_tls.clone());
        }
        if !node.listener.is_empty() {
            self.own
                .insert(LISTENERS, node.advertised_listeners.clone());
        }
        if node.has_logins() {
            self.own.insert(HAS_LOGINS, true.to_string());
        }
        if !node.peer_address.is_empty() {
            self.own.insert(PEER_ADDRESS, node.peer_address.clone());
        }
    }

    /// Computes the values in force. Returns whether one of them changed.
    pub(crate) fn resolve(&mut self, dynamic: &DynamicConfig, cluster: &Cluster) -> bool {
        let memory = Memory {
            node: self.node,
            dynamic,
            cluster,
            needs_a_record: self.needs_a_record,
            is_record_outdated: self.is_record_outdated,
        };
        let omitted = KEYS.iter().filter(|key| self.omitted.contains(key.name));
        let kept = omitted.filter_map(|key| memory.kept(key, &self.own[key.name]));
        self.kept = kept.collect();

        let others = cluster.nodes().map(|it| it.incarnation.node);
        let others: Vec<NodeId> = others.filter(|node| *node != self.node).collect();
        let (mut in_force, mut differences) = (Values::new(), Vec::new());
        for SharedKey {
            name: key,
            safest,
            while_unknown,
        } in KEYS
        {
            let own = dynamic
                .in_force(self.node.0, key)
                .unwrap_or(self.own_value(key));
            let of_other = |node: &NodeId| {
                let value = dynamic.in_force(node.0, key);
                Some((*node, value.or_else(|| published(dynamic, *node, key))?))
            };
            let mut values: Vec<(NodeId, &str)> = others.iter().filter_map(of_other).collect();

            let is_unknown = values.is_empty() && !others.is_empty();
            let assumed = while_unknown.filter(|_| is_unknown && !mutant("B45"));
            let candidates = values.iter().map(|(_, value)| *value).chain(assumed);
            let chosen = candidates.fold(own, |chosen, other| safest.safer(chosen, other));
            in_force.insert(key, if mutant("B44") { own } else { chosen }.to_owned());

            if values.iter().any(|(_, value)| *value != own) {
                values.push((self.node, own));
                values.sort();
                let values = values.iter().map(|(node, it)| (*node, (*it).to_owned()));
                let values = values.collect();
                differences.push(Difference { key, values });
            }
        }

        self.differences = differences;
        std::mem::replace(&mut self.in_force, in_force) != self.in_force
    }

    /// The value that this node was started with, or that it keeps instead of an omitted one.
    fn own_value(&self, key: &str) -> &str {
        self.kept_value(key).unwrap_or(&self.own[key])
    }

    /// The values that replace the defaults of keys which this node's configuration omits.
    #[must_use]
    pub fn kept(&self) -> &[Kept] {
        &self.kept
    }

    /// Whether nothing expires by a default, because the node does not know its earlier settings.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.kept.iter().any(|kept| kept.is_assumed)
    }

    /// The value in [`Self::kept`] for a broker key.
    #[must_use]
    pub fn kept_value(&self, key: &str) -> Option<&str> {
        let kept = self.kept.iter().find(|kept| kept.key == key)?;
        Some(&kept.value)
    }

    /// The shared keys whose values this start changes, each with the published value and the new one.
    pub fn changes<'a>(&'a self, dynamic: &'a DynamicConfig) -> impl Iterator<Item = [&'a str; 3]> {
        KEYS.iter().filter_map(|key| {
            let (last, own) = (
                published(dynamic, self.node, key.name)?,
                self.own_value(key.name),
            );
            (last != own).then_some([key.name, last, own])
        })
    }

    /// The number in force for a broker key, if that key is shared.
    pub(crate) fn number(&self, key: &str) -> Option<i64> {
        self.in_force.get(key)?.parse().ok()
    }

    /// The `delete_retention_hours` of the bucket, which belongs to all nodes.
    #[must_use]
    pub fn bucket_undo_hours(&self) -> u64 {
        // A deletion stores its due time, so an assumed value would outlast the confirmation.
        let values = if self.is_unconfirmed() {
            &self.own
        } else {
            &self.in_force
        };
        undo_hours(&values[UNDO_HOURS])
    }

    /// The `delete_retention_hours` of this node's quarantine. A node with a full disk can lower it alone.
    #[must_use]
    pub fn quarantine_hours(&self) -> u64 {
        undo_hours(self.own_value(UNDO_HOURS))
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

    /// The change that publishes this node's values, unless the metadata already has them. `is_new` marks a
    /// member that has not served yet.
    #[must_use]
    pub fn publication(
        &self,
        dynamic: &DynamicConfig,
        metadata_voters: usize,
        is_new: bool,
    ) -> Option<Change> {
        let is_assumed = |key| {
            self.kept
                .iter()
                .any(|kept| kept.key == key && kept.is_assumed)
        };
        let keys = self.own.keys().filter(|key| !is_assumed(**key));
        let pairs = keys.map(|key| format!("{key}={};", self.own_value(key)));
        let pairs = pairs.chain(is_new.then(|| format!("{IS_NEW}=true;")));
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
