//! Core 0 publishes this node's shared settings. It logs where they differ from those of other nodes, or
//! from the node's configuration ([`highwater_meta::config::shared`]).

use highwater_base::ErrorCode;
use highwater_meta::config::shared::{Difference, Kept};
use highwater_meta::{Change, ChangeOutcome, Image, METADATA_LEADER};

use crate::parts::context::Context;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Publication {
    /// The publication in flight: when it was requested, and at which version of the image.
    requested: Option<(u64, u64)>,
    logged: Vec<Difference>,
    logged_kept: Vec<Kept>,
    has_logged_changes: bool,
    /// This process has passed the comparison with its cluster, and listens for clients.
    pub is_serving: bool,
}

impl Publication {
    /// The change to request, if the metadata lack this node's settings.
    pub fn begin(&mut self, cx: &Context<'_>) -> Option<Change> {
        if cx.core.id != METADATA_LEADER || cx.core.is_joining() {
            return None;
        }
        let image = &cx.core.image;
        self.log(image);

        if self.requested.is_some() {
            return None;
        }
        let voters = cx
            .core
            .control()
            .map_or(0, |control| control.voters().voters.len());
        let is_new =
            cx.core.control().is_some() && !self.is_serving && !image.has_served(cx.core.node_id());
        let change = image
            .shared()
            .publication(image.dynamic(), voters, is_new)?;
        self.requested = Some((cx.now.monotonic_ns, image.version()));
        Some(change)
    }

    /// Logs each fact about the shared settings once.
    fn log(&mut self, image: &Image) {
        let shared = image.shared();
        if !std::mem::replace(&mut self.has_logged_changes, true) {
            for [key, from, to] in shared.changes(image.dynamic()) {
                tracing::info!(
                    key,
                    from,
                    to,
                    "this start changes a setting that decides what is kept"
                );
            }
        }

        if self.logged_kept != shared.kept() {
            for kept in shared
                .kept()
                .iter()
                .filter(|kept| !self.logged_kept.contains(kept))
            {
                log_kept(kept);
            }
            self.logged_kept = shared.kept().to_vec();
        }

        if self.logged != shared.differences() {
            self.logged = shared.differences().to_vec();
            log_differences(&self.logged);
        }
    }

    /// Returns whether repeating the publication at once can help: the metadata has changed meanwhile, or
    /// no controller responded.
    pub fn complete(&mut self, cx: &Context<'_>, outcome: &ChangeOutcome) -> bool {
        let (at_ns, version) = self
            .requested
            .take()
            .expect("one publication was in flight");
        let error = outcome.iter().find_map(|result| result.as_ref().err());
        if let Some(error) = error {
            tracing::debug!(
                error.message,
                "this node's shared settings are not published yet"
            );
        }
        let timed_out = error.is_some_and(|error| error.code == ErrorCode::RequestTimedOut);
        cx.core.image.version() != version || timed_out && cx.now.monotonic_ns > at_ns
    }
}

fn log_kept(kept: &Kept) {
    let (key, value) = (kept.key, &kept.value);
    if kept.is_assumed {
        tracing::warn!(
            key,
            value,
            "an earlier release has not recorded this setting, so nothing expires by it. Check that the \
             node has all its former settings, and then set log.retention.ms (docs/configuration.md)"
        );
    } else {
        tracing::warn!(
            "this node's configuration omits {key}, so the node keeps the earlier value {value:?}. Check \
             that it was started with its file; to change the value, set {key} explicitly"
        );
    }
}

fn log_differences(differences: &[Difference]) {
    if differences.is_empty() {
        tracing::info!("the nodes agree on their shared settings again");
    }
    for difference in differences {
        tracing::warn!(
            %difference,
            "a setting differs between nodes; where one value keeps more data, all nodes use that one. \
             Give all nodes the same value (docs/configuration.md)"
        );
    }
}
