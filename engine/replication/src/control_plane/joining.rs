//! A process asks to join its cluster when it knows that its disk is no old copy.
//!
//! It first applies all of the metadata log that its leader has. A registration in there of a later start
//! than the disk knows was made from a later state of that disk. Else the disk keeps the number of this
//! start, and then the process asks. One that is refused has kept nothing, so the next one is refused, too.
//!
//! A copy that was made while the last process ran has the same number, and is not found.
//!
//! A process also waits until the metadata has a version that this release serves with (see `upgrade`).

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};
use highwater_consensus::QuorumState;
use highwater_membership::{Cluster, version};
use highwater_store::Store;

use crate::control_plane::ControlPlane;
use crate::outbox::Outbox;

/// What the disk has not taken is written again after this time.
const AGAIN_MS: u64 = 1_000;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// What the disk has as [`QuorumState::last_start`].
    kept: Option<u64>,
    /// Where the metadata log ended when it had caught up.
    caught_up_at: Option<Offset>,
    /// The disk is no old copy.
    is_latest: bool,
    write_at_ns: u64,
    /// See [`ControlPlane::only_follow`].
    only_follows: bool,
}

impl Joining {
    /// This is on the disk.
    pub fn note_durable(&mut self, state: &QuorumState) {
        self.kept = state.last_start;
    }
}

impl ControlPlane {
    /// This process only copies the metadata log, and does not join. It votes only if the log `vouches` for
    /// all that it has acknowledged.
    pub fn only_follow(&mut self, vouches: bool) {
        self.joining.only_follows = true;
        if !vouches {
            self.elector.abstain();
        }
    }

    /// Whether the metadata log has on disk all that its leader had when they met.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        !self.replicas.are_behind()
    }

    /// Whether this process has found that its disk is no old copy, and asks to join.
    #[must_use]
    pub fn asks_to_join(&self) -> bool {
        self.member.may_ask()
    }

    /// Goes on as far as it can, when the metadata log is applied up to `applied`.
    pub(crate) fn join(
        &mut self,
        now: Now,
        store: &mut Store,
        (cluster, applied): (&Cluster, Offset),
        out: &mut Outbox,
    ) {
        let (joining, starts) = (&mut self.joining, self.me.registration);
        if !joining.is_latest {
            if joining.only_follows || self.replicas.are_behind() {
                return;
            }
            // The end of the log may be cut off since.
            let end = store.log_end(self.log);
            let end = end.min(*joining.caught_up_at.get_or_insert(end));
            let last_start = joining.kept.unwrap_or(starts.saturating_sub(1));
            if applied < end || self.member.reject_old_copy(cluster, last_start) {
                return;
            }
            joining.is_latest = true;
        }

        if cluster.version() < version::OLDEST && !mutant("C53") {
            return;
        }
        if joining.kept == Some(starts) {
            self.member.begin_to_ask();
        } else if now.reached(joining.write_at_ns) {
            joining.write_at_ns = now.plus_ms(AGAIN_MS);
            self.elector.note_start(starts, &mut self.choices);
            self.choose(now, store, out);
        }
    }
}
