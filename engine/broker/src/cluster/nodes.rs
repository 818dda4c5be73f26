//! What the controller has to know of other nodes and the metadata do not say: which versions they know,
//! and which are fit to get new partitions.

use highwater_base::{ErrorCode, Now};
use highwater_meta::change::ChangeError;

use crate::shard::Shard;

impl Shard {
    /// A version is finalized only when every node is there and knows it.
    ///
    /// # Errors
    /// INVALID_UPDATE_VERSION, with the first node that does not.
    pub(crate) fn check_version(&mut self, version: u16) -> Result<(), ChangeError> {
        let (Some(member), core) = (&mut self.member, &self.core) else {
            return Ok(());
        };
        let nodes = core.image.cluster.nodes().map(|it| it.incarnation.node);
        for node in nodes.filter(|node| node.0 != core.node.config.node_id) {
            let why = match member.replicator.version_with(node) {
                Some(known) if known >= version => continue,
                Some(known) => format!("supports version {known} at most: upgrade it first"),
                None => "is down: start it with the new release, or remove it".to_owned(),
            };
            let message = format!("node {} {why}", node.0);
            return Err(ChangeError::new(ErrorCode::InvalidUpdateVersion, message));
        }
        Ok(())
    }

    /// The controller learns which nodes are gone, or ask to lead nothing.
    pub(crate) fn note_unfit_nodes(&mut self, now: Now) {
        let control = self.member.as_ref().and_then(|it| it.replicator.control());
        let Some(coordinator) = control.and_then(|it| it.controller()) else {
            return;
        };
        let nodes = self
            .core
            .image
            .cluster
            .nodes()
            .map(|it| it.incarnation.node);
        let unfit = nodes.filter(|node| !coordinator.is_healthy(*node, now.monotonic_ns));
        let unfit = unfit.map(|node| node.0).collect();
        self.leader().controller.know_unfit_nodes(unfit);
    }
}
