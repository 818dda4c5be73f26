//! The cluster's one authorization mode: the run-time setting, or else the strictest of the nodes' files.
//! The controller trusts every node, so one node with a weaker mode would open the whole cluster.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_security::authorizer::{MODE_KEY, Mode};

use crate::config::broker::Layer;
use crate::config::shared::{HAS_LOGINS, published};
use crate::image::Image;

impl Image {
    /// The mode in each node's file. Nodes of release 0.2.0 do not publish theirs.
    fn file_modes(&self) -> impl Iterator<Item = (NodeId, Mode)> {
        let own = self.security.file_mode.map(|it| (NodeId(self.node_id), it));
        let nodes = self.cluster.nodes().map(|it| it.incarnation.node);
        nodes
            .filter(move |node| own.is_none_or(|own| own.0 != *node) && !mutant("A50"))
            .filter_map(|node| Some((node, Mode::named(published(&self.dynamic, node, MODE_KEY)?))))
            .chain(own)
    }

    fn run_time_mode(&self) -> Option<Mode> {
        self.dynamic
            .value(Layer::Cluster, MODE_KEY)
            .map(Mode::named)
    }

    /// The mode that applies without a run-time setting.
    #[must_use]
    pub fn strictest_file_mode(&self) -> Mode {
        self.file_modes().map(|it| it.1).max().unwrap_or_default()
    }

    pub(super) fn resolve_mode(&mut self) {
        let mode = self
            .run_time_mode()
            .unwrap_or_else(|| self.strictest_file_mode());
        let security = &mut self.security;
        security.acl_generation += u64::from(std::mem::replace(&mut security.mode, mode) != mode);
    }

    /// Whether this node would have a weaker mode without the other nodes.
    #[must_use]
    pub fn has_mode_of_others(&self) -> bool {
        self.run_time_mode().is_none()
            && self.security.file_mode.unwrap_or_default() < self.security.mode
    }

    /// Whether another registered node has published that it authenticates clients.
    #[must_use]
    pub fn has_logins_on_other_nodes(&self) -> bool {
        let nodes = self.cluster.nodes().map(|it| it.incarnation.node);
        let mut others = nodes.filter(|node| node.0 != self.node_id);
        others.any(|node| published(&self.dynamic, node, HAS_LOGINS).is_some())
    }

    /// Explains a run-time setting that is weaker than a file's, or files that disagree without one.
    #[must_use]
    pub fn mode_conflict(&self) -> Option<String> {
        let (mode, is_set) = (self.security.mode, self.run_time_mode().is_some());
        let files = self
            .file_modes()
            .filter(|it| if is_set { it.1 > mode } else { it.1 < mode });
        let files = Vec::from_iter(files.map(|it| format!("{} on node {}", it.1.name(), it.0.0)));
        let (mode, files) = (mode.name(), files.join(", "));
        (!files.is_empty()).then(|| match is_set {
            true => format!(
                "The run-time setting {MODE_KEY}={mode} is weaker than authorization_mode, which is \
                 {files}. Run `highwater config unset --all-brokers {MODE_KEY}`, or change the files."
            ),
            false => format!(
                "All nodes use the strictest authorization_mode, {mode}, but it is {files}. Give all \
                 nodes the same value."
            ),
        })
    }
}
