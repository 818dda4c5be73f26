//! In a cluster, core 0 publishes this node's shared settings and logs where they differ from those of
//! other nodes ([`highwater_meta::config::shared`]).

use highwater_base::ErrorCode;
use highwater_meta::config::shared::Difference;
use highwater_meta::{Change, ChangeOutcome};

use crate::parts::context::Context;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Publication {
    /// The publication in flight: when it was requested, and at which version of the image.
    requested: Option<(u64, u64)>,
    logged: Vec<Difference>,
}

impl Publication {
    /// The change to request, if the metadata lack this node's settings.
    pub fn begin(&mut self, cx: &Context<'_>) -> Option<Change> {
        let control = cx.core.control().filter(|_| !cx.core.is_joining())?;
        let image = &cx.core.image;
        if self.logged != image.shared().differences() {
            self.logged = image.shared().differences().to_vec();
            log_differences(&self.logged);
        }
        if self.requested.is_some() {
            return None;
        }
        let change = image
            .shared()
            .publication(image.dynamic(), control.voters().voters.len())?;
        self.requested = Some((cx.now.monotonic_ns, image.version()));
        Some(change)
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
