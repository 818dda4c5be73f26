//! Compares this node's [protections](crate::config::protections) with those that the members have
//! published. The controller trusts every node, so the least protected one decides who gets the data.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_security::authorizer::{MODE_KEY, Mode};
use serde_json::Value;

use crate::config::NodeConfig;
use crate::config::broker::Layer;
use crate::config::protections::{
    ALL_LISTENERS, IS_NEW, LOGINS, NO_LISTENER, PROTECTED_KEYS, Protections,
};
use crate::config::shared::{LISTENERS, PEER_TLS, PUBLISHED, SUPER_USERS, fingerprint, published};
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
            .filter(|listeners| *listeners != NO_LISTENER)
    }

    /// A node that has left may still have a publication, which says nothing about its successor.
    fn has_published(&self, node: NodeId) -> bool {
        self.cluster.node(node).is_some()
            && self.dynamic.value(Layer::Node(node.0), PUBLISHED).is_some()
    }

    /// Whether a node is a member that has passed [`Self::joining_refusal`], or that joined before that
    /// check existed.
    #[must_use]
    pub fn has_served(&self, node: NodeId) -> bool {
        self.has_published(node) && published(&self.dynamic, node, IS_NEW).is_none()
    }

    /// The other voters whose protections are unknown while the cluster is being founded. Once a member has
    /// served, that member shows what the cluster needs, and the result is empty.
    #[must_use]
    pub fn unknown_founders(&self, voters: &[NodeId]) -> Vec<NodeId> {
        if self
            .cluster
            .nodes()
            .any(|it| self.has_served(it.incarnation.node))
        {
            return Vec::new();
        }
        let others = voters.iter().copied().filter(|node| node.0 != self.node_id);
        others.filter(|node| !self.has_published(*node)).collect()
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

    /// The other members that would report [`Self::exposes_listeners`] because of this one. They lack its
    /// listeners, so its clients cannot ask them.
    #[must_use]
    pub fn open_members(&self, config: &NodeConfig) -> Vec<i32> {
        if config.listeners().any(|(_, listener)| listener.is_open()) {
            return Vec::new();
        }
        let is_open = |node: &NodeId| {
            self.has_served(*node) && published(&self.dynamic, *node, LOGINS) == Some(NO_LISTENER)
        };
        self.other_members()
            .filter(is_open)
            .map(|node| node.0)
            .collect()
    }

    /// The keys that protect all other members, and that this member omits.
    #[must_use]
    pub fn omitted_protections(&self, config: &NodeConfig) -> Vec<String> {
        let of_member = |node| published(&self.dynamic, node, PROTECTED_KEYS);
        // A member that has not published yet is no evidence that the cluster does without a key.
        let known = self
            .other_members()
            .filter(|node| self.has_published(*node));
        let lists: Option<Vec<&str>> = known.map(of_member).collect();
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

    /// Why this node must not join with this configuration. The image has to be current, and the
    /// caller has to wait for [`Self::unknown_founders`].
    ///
    /// A node that has served as a member is not refused, so that a rolling restart can add a protection.
    #[must_use]
    pub fn joining_refusal(&self, config: &NodeConfig) -> Option<String> {
        if self.has_served(NodeId(self.node_id)) || mutant("A88") {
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
    /// whose record of them is lost, or that release 0.4.0 or an earlier one used last.
    pub fn infer_protections(&self, config: &NodeConfig, former: &mut Protections) {
        let own = |name| published(&self.dynamic, NodeId(self.node_id), name);
        for (key, name) in [("authorization_mode", MODE_KEY), ("peer_tls", PEER_TLS)] {
            if let Some(value) = own(name).filter(|value| *value != "off") {
                former.settings.insert(key.to_owned(), value.into());
            }
        }

        // Of the other keys, the metadata show only that they were set.
        let was_set = |key: &String| {
            own(PROTECTED_KEYS).is_some_and(|list| list.contains(&fingerprint(key)))
                || key == "super_users" && own(SUPER_USERS).is_some()
        };
        for key in config
            .omitted_guards()
            .map(|guard| guard.key)
            .filter(was_set)
        {
            former.settings.entry(key).or_insert(Value::Null);
        }

        // Those releases published the names of listeners, but not their protocols. A configuration with
        // named listeners states its protocols, so only one without any is taken for an omission.
        former.logins |= own(LOGINS).is_some_and(|listeners| listeners != NO_LISTENER)
            || own(LISTENERS).is_some() && config.listener.is_empty();
    }

    /// Adds the protections that a standalone node may have had. Those of release 0.4.0 published nothing,
    /// so users and ACLs are the only traces of their settings. An open node can have users too.
    pub fn assume_protections(&self, config: &NodeConfig, former: &mut Protections) {
        if self.cluster.node(NodeId(self.node_id)).is_some() {
            return;
        }

        let has_acls = self.security.acls.count() > 0;
        let has_users = !self.security.users.by_name.is_empty();
        let is_set = |key| config.origins.contains_key(key);
        let is_stated =
            !config.listener.is_empty() || is_set("authorization_mode") || is_set("ops_login");
        former.logins |= (has_users || has_acls) && !is_stated;
        if has_acls && self.dynamic.value(Layer::Cluster, MODE_KEY).is_none() {
            let mode = former.settings.entry("authorization_mode".to_owned());
            mode.or_insert(Mode::Enforce.name().into());
        }
    }
}
