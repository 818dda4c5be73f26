//! Compares this node's [protections](crate::config::protections) with those that the members have
//! published. The controller trusts every node, so the least protected one decides who gets the data.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_security::authorizer::{MODE_KEY, Mode};

use crate::config::NodeConfig;
use crate::config::broker::Layer;
use crate::config::protections::{ALL_LISTENERS, LOGINS, PROTECTED_KEYS, Protections};
use crate::config::shared::{LISTENERS, PEER_TLS, PUBLISHED, fingerprint, published};
use crate::image::Image;

/// Members may differ in these keys: the strictest mode applies anyway, and the peer port has its own rule.
const NOT_COMPARED: [&str; 2] = ["authorization_mode", "peer_tls"];

impl Image {
    fn other_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.cluster.nodes().map(|it| it.incarnation.node);
        members.filter(|node| node.0 != self.node_id)
    }

    fn published_logins(&self) -> impl Iterator<Item = &str> {
        self.other_members()
            .filter_map(|node| published(&self.dynamic, node, LOGINS))
    }

    /// Whether this member's peer port is open, although clients of some member need credentials. The node
    /// then admits no new member.
    #[must_use]
    pub fn exposes_peer_port(&self, config: &NodeConfig) -> bool {
        config.leaves_peer_port_open()
            && (config.needs_credentials() || self.published_logins().next().is_some())
    }

    /// Whether no client of this member needs credentials, although all clients of another member do.
    #[must_use]
    pub fn exposes_listeners(&self, config: &NodeConfig) -> bool {
        !config.needs_credentials()
            && !config.allow_anonymous
            && self.published_logins().any(|it| it == ALL_LISTENERS)
    }

    /// The keys that protect all other members, and that this member omits.
    #[must_use]
    pub fn omitted_protections(&self, config: &NodeConfig) -> Vec<String> {
        let of_member = |node| published(&self.dynamic, node, PROTECTED_KEYS);
        let lists: Option<Vec<&str>> = self.other_members().map(of_member).collect();
        let Some(lists) = lists.filter(|lists| !lists.is_empty()) else {
            return Vec::new();
        };

        let omitted = config.omitted_guards().map(|guard| guard.key);
        omitted
            .filter(|key| !NOT_COMPARED.contains(&key.as_str()))
            .filter(|key| {
                let wanted = fingerprint(key);
                lists.iter().all(|list| list.contains(&wanted))
            })
            .collect()
    }

    /// Why this node must not join with this configuration. The image has to be current.
    ///
    /// A node that has served as a member is not refused, so that a rolling restart can add a protection.
    #[must_use]
    pub fn joining_refusal(&self, config: &NodeConfig) -> Option<String> {
        let has_served = self.cluster.node(NodeId(self.node_id)).is_some()
            && self
                .dynamic
                .value(Layer::Node(self.node_id), PUBLISHED)
                .is_some();
        if has_served || mutant("A88") {
            return None;
        }

        // The startup has checked this too, unless an earlier attempt to join has used the directory.
        if let Err(error) = config.check_new_member() {
            return Some(error.to_string());
        }
        let lacks_logins = !config.needs_credentials() && self.published_logins().next().is_some();
        if lacks_logins && !config.allow_anonymous {
            return Some(
                "clients of the cluster need credentials, but this node would serve its records to anyone. \
                 Give it the listeners of the other nodes, or set allow_anonymous = true"
                    .to_owned(),
            );
        }
        let omitted = self.omitted_protections(config);
        (!omitted.is_empty()).then(|| {
            format!(
                "all other nodes set {}, and this node does not. Copy their settings, or set the defaults \
                 explicitly",
                omitted.join(", ")
            )
        })
    }

    /// Adds the protections that the metadata show for this node's last startup. It serves a directory
    /// that has no record of them, because release 0.4.0 or an earlier one used it last.
    pub fn infer_protections(&self, config: &NodeConfig, former: &mut Protections) {
        let me = NodeId(self.node_id);
        let own = |name| published(&self.dynamic, me, name);
        for (key, name) in [("authorization_mode", MODE_KEY), ("peer_tls", PEER_TLS)] {
            if let Some(value) = own(name).filter(|value| *value != "off") {
                former.settings.insert(key.to_owned(), value.into());
            }
        }

        // Those releases published the names of listeners, but not their protocols. A configuration with
        // named listeners states its protocols, so only one without any is taken for an omission.
        let mut had_named_listeners = own(LISTENERS).is_some();

        // Their standalone nodes published nothing. Users and ACLs are the only traces of their settings.
        if self.cluster.node(me).is_none() {
            let has_acls = self.security.acls.count() > 0;
            let has_users = !self.security.users.by_name.is_empty();
            let is_set = |key| config.origins.contains_key(key);
            had_named_listeners |=
                (has_users || has_acls) && !is_set("authorization_mode") && !is_set("ops_login");
            if has_acls && self.dynamic.value(Layer::Cluster, MODE_KEY).is_none() {
                let mode = former.settings.entry("authorization_mode".to_owned());
                mode.or_insert(Mode::Enforce.name().into());
            }
        }
        former.logins |= own(LOGINS).is_some() || had_named_listeners && config.listener.is_empty();
    }
}
