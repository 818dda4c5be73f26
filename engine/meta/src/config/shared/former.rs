//! What a restore asks of the new cluster's configuration.
//!
//! A restore does not bring the nodes' files back. So the catalog records what those files closed and kept,
//! and each new node reports what its configuration omits. As at a startup, an omission must neither open
//! anything nor keep less, and any explicit value is accepted.

use std::collections::BTreeMap;

use highwater_base::NodeId;
use highwater_security::authorizer::{MODE_KEY, Mode};

use super::super::broker::{BUILT_IN, Layer, Pairs, UNDO_HOURS};
use super::super::protections::{LOGINS, NO_LISTENER, PROTECTED_KEYS};
use super::super::{NodeConfig, kafka_names};
use super::keys::KEYS;
use super::{fingerprint, published, undo_hours, values_at_start};
use crate::image::Image;

/// What the files of a former cluster's nodes closed and kept. Its pairs are part of a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerSettings {
    /// The shared settings and the mode by their broker keys, [`LOGINS`] and [`PROTECTED_KEYS`].
    values: BTreeMap<String, String>,
}

impl From<Pairs> for FormerSettings {
    fn from(pairs: Pairs) -> FormerSettings {
        FormerSettings {
            values: pairs.into_iter().collect(),
        }
    }
}

impl FormerSettings {
    /// The pairs for a catalog; `None` until a node has published its settings.
    ///
    /// They depend only on what the members have published. So neither a restart nor another controller
    /// changes the catalog.
    pub(crate) fn pairs_of(image: &Image) -> Option<Pairs> {
        let members = image.cluster.nodes().map(|it| it.incarnation.node);
        let mut nodes: Vec<NodeId> = members.chain([image.shared().node]).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let of_node = |node: &NodeId, name: &str| published(image.dynamic(), *node, name);
        let all = |name: &'static str| nodes.iter().filter_map(move |node| of_node(node, name));

        let mode = all(MODE_KEY).map(Mode::named).max()?;
        let mut pairs = vec![(MODE_KEY.to_owned(), mode.name().to_owned())];
        if all(LOGINS).any(|listeners| listeners != NO_LISTENER) {
            pairs.push((LOGINS.to_owned(), true.to_string()));
        }

        // A key that only some members set may be specific to their hosts.
        let lists: Vec<&str> = all(PROTECTED_KEYS).collect();
        if let Some(first) = lists.first() {
            let is_common = |key: &&str| lists.iter().all(|list| list.contains(*key));
            let common: Vec<&str> = first.split(',').filter(is_common).collect();
            pairs.push((PROTECTED_KEYS.to_owned(), common.join(",")));
        }

        for key in KEYS {
            let safest = all(key.name).reduce(|chosen, other| key.safest.safer(chosen, other));
            pairs.extend(safest.map(|value| (key.name.to_owned(), value.to_owned())));
        }
        Some(pairs)
    }

    /// Stands in for the record that catalogs lack up to release 0.4.0, if one has users or ACLs.
    #[must_use]
    pub fn assumed_secured() -> FormerSettings {
        let pairs = [(LOGINS, "true"), (MODE_KEY, Mode::Enforce.name())];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        pairs.to_vec().into()
    }

    /// The former `delete_retention_hours`, or the default if it is not recorded.
    pub(crate) fn undo_hours(&self) -> u64 {
        let recorded = self.values.get(UNDO_HOURS);
        recorded.map_or(BUILT_IN.delete_retention_hours, |value| undo_hours(value))
    }

    /// The settings that a node with these [`omitted_settings`] lacks, in the words of its configuration.
    /// `restored` are the run-time settings of the former cluster, which replace those of any file.
    #[must_use]
    pub fn lacking(
        &self,
        omitted: &[(String, String)],
        restored: &[(String, String)],
    ) -> Vec<String> {
        let is_restored = |name: &str| restored.iter().any(|(key, _)| key == name);
        let omitted = omitted.iter().filter(|(name, _)| !is_restored(name));
        omitted
            .filter_map(|(name, value)| self.objection(name, value))
            .collect()
    }

    /// What to set instead of leaving `name` at `value`, unless that omission is harmless.
    fn objection(&self, name: &str, value: &str) -> Option<String> {
        let former = self.values.get(name);
        if name == LOGINS {
            return former
                .map(|_| "a listener that needs credentials (or allow_anonymous=true)".to_owned());
        }

        let is_weaker = if name == MODE_KEY {
            Mode::named(former?) > Mode::named(value)
        } else if let Some(key) = KEYS.iter().find(|key| key.name == name) {
            key.safest.when_omitted(value, former?) != value
        } else {
            // The catalog has no values of the other protections, because they name files of the nodes.
            let protected = self.values.get(PROTECTED_KEYS)?;
            return protected
                .contains(&fingerprint(name))
                .then(|| name.to_owned());
        };

        let key = kafka_names::counterpart(name).unwrap_or_else(|| name.replace('.', "_"));
        former
            .filter(|_| is_weaker)
            .map(|former| format!("{key}={former}"))
    }
}

/// The settings that neither this node's configuration nor a run-time setting names. The shared ones and
/// the mode have the values that apply instead.
#[must_use]
pub fn omitted_settings(config: &NodeConfig, image: &Image) -> Pairs {
    let mut omitted = Pairs::new();
    if !config.needs_credentials() && !config.allow_anonymous {
        omitted.push((LOGINS.to_owned(), String::new()));
    }

    for guard in config.omitted_guards() {
        match guard.key.as_str() {
            "authorization_mode" => {
                omitted.push((MODE_KEY.to_owned(), config.authorization_mode.clone()));
            }
            // A standalone node has no peers, and the startup of a new member checks its peer port.
            "peer_tls" => {}
            _ => omitted.push((guard.key, String::new())),
        }
    }

    let (values, names) = values_at_start(config, image.file_defaults());
    for name in names {
        // An assumed value lasts only until the operator confirms the configuration.
        let mut kept = image.shared().kept().iter();
        let kept = kept.find(|kept| kept.key == name && !kept.is_assumed);
        let value = kept.map_or(&values[name], |kept| &kept.value);
        omitted.push((name.to_owned(), value.clone()));
    }

    let layers = [Layer::Cluster, image.own_layer()];
    omitted.retain(|(name, _)| {
        layers
            .iter()
            .all(|layer| image.dynamic().value(*layer, name).is_none())
    });
    omitted
}
