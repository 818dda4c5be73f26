//! The responses of a partition's leader: where its log ends, and whether the bucket has it up to there.

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_store::{LogId, Store};

use super::messages::{Progress, Sample, Sampled, Upload};
use crate::checkpoint::{OpenTransaction, PartitionCut};
use crate::head::Head;
use crate::host::{Role, Tiering};

/// The offsets of a local log at the time of a poll.
#[derive(Clone, Copy, Debug, Default)]
pub struct Local {
    pub start: i64,
    /// Compaction has rewritten the records before this offset.
    pub live_start: i64,
    /// Records before this offset can be uploaded.
    pub stable_end: i64,
    pub committed_end: i64,
}

/// Whether a head that agrees with the log can be ended where `sampled` does.
pub fn progress(role: Role, head: Option<&Head>, local: Local, sampled: Sampled) -> Progress {
    if sampled.end == 0 {
        return Progress::Uploaded { lineage: None };
    }
    if local.stable_end < sampled.end {
        return Progress::Undecided;
    }
    let Some(head) = head else {
        return Progress::Pending;
    };

    if head.span.end < sampled.end {
        // Records that were deleted before their upload never arrive.
        return match role != Role::Rewritten && sampled.end <= local.start {
            true => Progress::Uploaded { lineage: None },
            false => Progress::Pending,
        };
    }
    // A head does not keep an incomplete backup that is replaced. The log of a restored topic may never
    // reach the end that would complete its backup, though.
    if head.previous.is_some() && head.complete_at <= local.committed_end {
        return Progress::Pending;
    }

    // A record after the sample may have replaced one within it, which the backup then lacks. Compaction
    // also removes the producer ids by which a restore finds the open transactions.
    let is_rewritten = match role {
        Role::History { .. } | Role::Attached { .. } => false,
        Role::Compacted => local.start < sampled.end && sampled.stable_end < local.live_start,
        Role::Rewritten => sampled.start < head.span.start,
    };
    if is_rewritten && !mutant("O56") {
        return Progress::Lost;
    }
    Progress::Uploaded {
        lineage: Some(head.lineage().number),
    }
}

fn progress_of(tiers: &Tiering, store: &Store, log: LogId, sampled: Sampled) -> Progress {
    let Some(settings) = tiers.settings(log) else {
        return Progress::Lost;
    };
    let local = Local {
        start: store.log_start(log).0,
        live_start: store.live_start(log).0,
        stable_end: store
            .stable_end(log)
            .min(store.committed_durable_end(log))
            .0,
        committed_end: store.committed_end(log).0,
    };
    let head = tiers.written_head(log).map(|version| &version.body);
    progress(settings.role, head, local, sampled)
}

/// Samples a tiered log that this core leads. `None` if a hole hides which transactions are open.
pub fn sample(tiers: &Tiering, store: &Store, log: LogId) -> Option<Sample> {
    if store.unreplayed_end(log).is_some() && store.has_transactions(log) {
        return None;
    }

    let (start, end) = (store.log_start(log).0, store.committed_end(log).0);
    let open = store.open_transactions(log).map(|open| OpenTransaction {
        producer_id: open.producer_id,
        first_offset: open.first_offset,
    });
    let cut = PartitionCut {
        end,
        lineage: None,
        open: open.collect(),
    };
    let mut sample = Sample {
        start,
        cut,
        is_uploaded: false,
    };

    if let Progress::Uploaded { lineage } =
        progress_of(tiers, store, log, Sampled::new(start, &sample.cut))
    {
        sample.cut.lineage = lineage;
        sample.is_uploaded = true;
    }
    sample.cut.is_valid().then_some(sample)
}

/// Starts the upload of a sample as soon as all of it is stable, so that it takes one object.
pub fn upload(
    now: Now,
    tiers: &mut Tiering,
    store: &Store,
    log: LogId,
    upload: Upload,
) -> Progress {
    let progress = progress_of(tiers, store, log, upload.sampled);
    if progress == Progress::Pending && !upload.is_flushed {
        tiers.flush(now, log);
    }
    progress
}
