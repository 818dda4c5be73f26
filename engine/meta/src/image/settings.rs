//! The defaults in force: the node's file, run-time changes over it, and the cluster's shared settings
//! over both.

use highwater_security::authorizer::Mode;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Image, Topic};
use crate::config::broker::Layer;
use crate::config::shared::{SharedSettings, automatic_replication_factor};
use crate::config::{NodeConfig, TopicConfig};

impl Image {
    /// Takes the shared settings that are no topic defaults from the node's configuration.
    pub fn configure_node(&mut self, config: &NodeConfig) {
        self.security.file_mode = Some(Mode::named(&config.authorization_mode));
        self.tiers.has_bucket = !config.tier_url.is_empty();
        self.configure_shared_settings(config);
    }

    /// The part of [`Image::configure_node`] that a startup needs before it removes any data.
    pub fn configure_shared_settings(&mut self, config: &NodeConfig) {
        let has_topics = !self.topics.is_empty();
        self.shared
            .configure(config, &self.file_defaults, has_topics);
        self.resolve_shared_settings();
    }

    /// Computes the shared settings again, and the topics' configurations if one has changed.
    pub(super) fn resolve_shared_settings(&mut self) {
        self.resolve_mode();
        if self.shared.resolve(&self.dynamic, &self.cluster) {
            self.apply_defaults();
        }
    }

    /// Every topic's configuration starts from the new defaults.
    pub(super) fn apply_defaults(&mut self) {
        let of_quorums = |it: &TopicConfig| (it.min_insync(), it.allows_unclean());
        let former = of_quorums(&self.defaults);
        let former_racks = std::mem::take(&mut self.defaults.leader_racks);
        self.settings_version += 1;
        self.defaults = self
            .dynamic
            .topic_defaults(&self.file_defaults, self.node_id);
        self.shared.apply_to(&mut self.defaults);
        self.placement_version += u64::from(self.defaults.leader_racks != former_racks);

        // Most topics have the same overrides as others, and then share one configuration.
        let mut by_overrides = BTreeMap::new();
        let configs = Vec::from_iter(self.topics.values().map(|topic| {
            let parse = || Arc::new(self.config_with(topic, &topic.overrides));
            match self.has_own_rules(topic) {
                true => parse(),
                false => Arc::clone(by_overrides.entry(&topic.overrides).or_insert_with(parse)),
            }
        }));
        for (topic, config) in self.topics.values_mut().zip(configs) {
            topic.config = config;
        }
        if of_quorums(&self.defaults) != former {
            self.configure_all_quorums();
        }
    }

    /// The configuration that a topic would have with other overrides.
    pub(crate) fn config_with(&self, topic: &Topic, overrides: &[(String, String)]) -> TopicConfig {
        self.parse_config(topic.id, &topic.name, overrides)
    }

    /// An image without topics, and with the defaults that would be in force if a layer were replaced.
    pub(crate) fn defaults_with(&self, layer: Layer, pairs: &[(String, String)]) -> Image {
        let mut image = Image::new(self.node_id, self.file_defaults.clone());
        image.dynamic = self.dynamic.clone();
        image.dynamic.put(layer, pairs);
        image.shared = self.shared.clone();
        image.shared.resolve(&image.dynamic, &self.cluster);
        image.apply_defaults();
        image
    }

    /// The settings that all nodes of a cluster share.
    #[must_use]
    pub fn shared(&self) -> &SharedSettings {
        &self.shared
    }

    /// Grows when the defaults may have changed, which a record about nodes can cause too.
    #[must_use]
    pub fn settings_version(&self) -> u64 {
        self.settings_version
    }

    /// The number that a `default.replication.factor` of 0 stands for.
    #[must_use]
    pub fn automatic_replication_factor(&self) -> usize {
        let voters = self.shared.metadata_voters(&self.dynamic);
        automatic_replication_factor(self.cluster.nodes().count(), voters)
    }
}
