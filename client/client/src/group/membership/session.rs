//! How long a member can be sure of its partitions without word from its coordinator.
//!
//! The coordinator removes a member one session timeout after its last request, and gives its partitions to
//! others. A member that cannot reach the coordinator is never told, so it keeps that time itself.

use highwater_base::Now;
use highwater_base::mutants::mutant;

use super::{GENERATION_NONE, Membership, Stage};

/// In the consumer protocol the broker does not name its session timeout. Kafka advises at least this many
/// heartbeats for one.
const HEARTBEATS_PER_SESSION: u64 = 3;
/// Shorter times would take a busy coordinator for a lost one.
const PATIENCE_MS_MIN: u64 = 1_000;
/// Beyond the time that the coordinator may hold a join back.
const JOIN_GRACE_MS: u64 = 5_000;

impl Membership {
    /// The session timeout, or in the consumer protocol the shortest that the broker is likely to have.
    fn session_ms(&self) -> u64 {
        match self.remote.as_ref().and_then(|it| it.interval_ms) {
            Some(interval_ms) => (HEARTBEATS_PER_SESSION * interval_ms).max(PATIENCE_MS_MIN),
            None => self.settings.session_timeout_ms,
        }
    }

    /// Until when no other member can have its partitions. The caller must get no records after that,
    /// unless a response of the coordinator has moved it on.
    #[must_use]
    pub fn may_read_until_ns(&self) -> u64 {
        if mutant("U18") {
            return u64::MAX;
        }
        self.confirmed.plus_ms(self.session_ms())
    }

    /// When the member gives up its partitions for lost.
    pub(super) fn session_end_ns(&self) -> u64 {
        let session_ms = self.session_ms().max(self.settings.session_timeout_ms);
        self.confirmed.plus_ms(session_ms)
    }

    /// How long a heartbeat may take. It leaves time for another one on a new connection.
    #[must_use]
    pub fn heartbeat_timeout_ms(&self) -> u64 {
        (self.session_ms() / HEARTBEATS_PER_SESSION).max(PATIENCE_MS_MIN)
    }

    /// How long a join or a synchronisation may take before it is repeated on a new connection. The
    /// coordinator may hold it for longer, but a silent connection looks the same.
    #[must_use]
    pub fn join_timeout_ms(&self) -> u64 {
        let settings = &self.settings;
        settings
            .session_timeout_ms
            .min(settings.poll_interval_max_ms)
            + JOIN_GRACE_MS
    }

    /// During a join the coordinator expects no heartbeats, so the member then only stops reading.
    pub(super) fn lose_expired_session(&mut self, now: Now) {
        let holds = match self.stage {
            Stage::Stable | Stage::Preparing { .. } => !self.owned.is_empty(),
            Stage::Settling { .. } => true,
            _ => false,
        };
        let has_expired = now.reached(self.session_end_ns()) && !mutant("U18");
        if !holds || !has_expired || self.generation == GENERATION_NONE {
            return;
        }

        // The coordinator may still know the member, and would wait for it beside a new one.
        let member_id = std::mem::take(&mut self.member_id);
        self.start_over();
        self.member_id = member_id;
    }
}
