//! How the settings of the node and the requests of its operators reach the scrubber of a core.

use highwater_base::disk::BootDisk;
use highwater_meta::Image;
use highwater_meta::config::NodeConfig;
use highwater_ops::figures::ScrubFigures;
use highwater_replication::Repaired;
use highwater_store::{ScrubConfig, Store};

use crate::core::Core;

const HOUR_MS: i64 = 3_600_000;

/// The pace of the file, and what is wanted by whom.
fn settings(config: &NodeConfig) -> ScrubConfig {
    ScrubConfig {
        bytes_per_second: (config.scrub_mb_per_second as u64) << 20,
        interval_ms: config.scrub_interval_hours as i64 * HOUR_MS,
    }
}

/// The scrubber of a core that starts goes on where the process before this one was.
pub(crate) fn begin(store: &mut Store, boot: &dyn BootDisk, config: &NodeConfig, image: &Image) {
    store.set_scrub(settings(config));
    store.resume_scrub(boot);
    store.request_scrub(image.scrub_requested_ms());
}

/// An operator may have requested a pass.
pub(crate) fn request_scrub(core: &mut Core) {
    core.store.request_scrub(core.image.scrub_requested_ms());
}

/// What the scrubber of this core has done, and what was repaired.
pub(crate) fn scrub_figures(core: &Core, repaired: Repaired) -> ScrubFigures {
    let progress = core.store.scrub_progress();
    let compared = core.store.compared();
    ScrubFigures {
        bytes: progress.bytes,
        holes: progress.holes,
        passes: progress.passes,
        logs: progress.logs,
        logs_done: progress.logs_done,
        last_pass_began_seconds: (progress.last_pass_began_ms / 1000).max(0) as u64,
        repaired_batches: repaired.batches,
        repaired_bytes: repaired.bytes,
        digests_equal: compared.equal,
        digests_different: compared.different,
        digests_skipped: compared.skipped,
    }
}
