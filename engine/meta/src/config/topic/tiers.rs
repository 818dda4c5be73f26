//! The settings of a tiered topic, and of one that is being restored.

use highwater_base::limits::FRAME_BYTES_MAX;
use highwater_store::Retention;

use super::{TopicConfig, TopicConfigError, keys};

/// A local retention that equals the total one.
const AS_TOTAL: i64 = -2;

impl TopicConfig {
    /// What both tiers keep together.
    #[must_use]
    pub fn total_retention(&self) -> Retention {
        let limit = |it: i64| if self.deletes { it.max(-1) } else { -1 };
        Retention {
            ms: limit(self.retention_ms),
            bytes: limit(self.retention_bytes),
            floor_ms: self.floor_ms,
        }
    }

    /// What a replica keeps of the uploaded records.
    #[must_use]
    pub fn local_retention(&self) -> Retention {
        let total = self.total_retention();
        let or_total = |key, total| {
            Some(self.get(key))
                .filter(|it| *it != AS_TOTAL)
                .unwrap_or(total)
        };
        Retention {
            ms: or_total(keys::LOCAL_RETENTION_MS, total.ms),
            bytes: or_total(keys::LOCAL_RETENTION_BYTES, total.bytes),
            // The bucket still has what a replica evicts.
            floor_ms: 0,
        }
    }

    pub(super) fn check_tiers(&self) -> Result<(), TopicConfigError> {
        let (total, local) = (self.total_retention(), self.local_retention());
        for (unit, local, total) in [
            ("ms", local.ms, total.ms),
            ("bytes", local.bytes, total.bytes),
        ] {
            if total >= 0 && !(0..=total).contains(&local) {
                return Err(TopicConfigError(format!(
                    "local.retention.{unit} is {local}; allowed is 0 to retention.{unit}, {total}, or -2"
                )));
            }
        }
        let conflict = if self.compacts {
            "a compacted topic; turn remote.storage.enable off instead"
        } else if (local.ms, local.bytes) != (total.ms, total.bytes) {
            "a local retention, which could no longer apply; set local.retention.ms and .bytes to -2"
        } else {
            return Ok(());
        };
        if self.get(keys::REMOTE_LOG_COPY_DISABLE) {
            return Err(TopicConfigError(format!(
                "remote.log.copy.disable cannot be true for {conflict}"
            )));
        }
        Ok(())
    }

    pub(crate) fn is_being_restored(&self) -> bool {
        self.imports && self.mirror.is_none()
    }

    /// The bucket decides the offsets of an attached topic, and its owner decides the retention.
    pub(crate) fn attach(&mut self) {
        self.begin_import(None);
        self.is_attached = true;
    }

    /// Suspends whatever would change or reject the records of a mirror, or else of a restore.
    pub(crate) fn begin_import(&mut self, mirror: Option<&str>) {
        self.imports = true;
        self.mirror = mirror.map(Into::into);
        self.compacts &= mirror.is_some();
        self.log_append_time = false;
        self.codec = None;
        self.max_message_bytes = FRAME_BYTES_MAX;
        self.timestamp_before_max_ms = i64::MAX;
        self.timestamp_after_max_ms = i64::MAX;
    }
}
