//! The changes of the metadata that a topic's retention floor rejects.
//!
//! | change | with a floor |
//! |---|---|
//! | lower or unset the floor | only by a super user who names the key |
//! | make retention or compaction by age reach below the floor | rejected |
//! | turn tiered storage off, delete the topic | rejected: only leaders know the ages of records |
//! | delete records | only if their leader has checked them against this floor |
//!
//! Size limits and defaults are accepted. Retention and compaction stop at the floor whatever they say.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;

use super::configure::Requester;
use super::refuse;
use crate::change::{ChangeError, ConfigChange, Deletion};
use crate::config::TopicConfig;
use crate::config::topic::{RETENTION_FLOOR, keys};
use crate::image::Topic;

/// The message of a rejection. `problem` continues a sentence about the floor.
#[must_use]
pub fn violation(topic: &str, floor_ms: i64, problem: &str) -> String {
    format!(
        "topic {topic} has {RETENTION_FLOOR}={floor_ms}, {problem}. A super user can lower the floor with \
         `highwater config set {topic} {RETENTION_FLOOR}=0`"
    )
}

fn reject(topic: &Topic, floor_ms: i64, problem: &str) -> Result<(), ChangeError> {
    refuse(
        ErrorCode::PolicyViolation,
        violation(&topic.name, floor_ms, problem),
    )
}

/// Checks that a topic may be deleted.
///
/// # Errors
/// It has a floor.
pub fn check_deletion(topic: &Topic) -> Result<(), ChangeError> {
    if topic.config.floor_ms > 0 && !mutant("O62") {
        return reject(topic, topic.config.floor_ms, "so it cannot be deleted");
    }
    Ok(())
}

/// A leader's metadata may be behind, so it may have checked the records against a lower floor.
pub(super) fn check_records(topic: &Topic, deletion: &Deletion) -> Result<(), ChangeError> {
    if deletion.floor_ms < topic.config.floor_ms && !mutant("O63") {
        return reject(
            topic,
            topic.config.floor_ms,
            "which was raised meanwhile; retry",
        );
    }
    Ok(())
}

/// Checks a change that leaves `topic` with the configuration `new`.
pub(super) fn check_settings(
    topic: &Topic,
    new: &TopicConfig,
    change: &ConfigChange,
    requester: Requester,
) -> Result<(), ChangeError> {
    let old = &topic.config;
    if new.floor_ms < old.floor_ms {
        // A tool that replaces all settings, and does not know this one, must not remove it by accident.
        if change
            .operations
            .iter()
            .all(|(key, ..)| key != RETENTION_FLOOR)
        {
            return reject(
                topic,
                old.floor_ms,
                "which a request that replaces all settings has to repeat",
            );
        }
        if requester != Requester::SuperUser && !mutant("O64") {
            return reject(
                topic,
                old.floor_ms,
                "which only one of super_users may lower",
            );
        }
    }

    if new.floor_ms == 0 {
        return Ok(());
    }
    if old.is_tiered && !new.is_tiered && !mutant("O65") {
        let problem = "and turning remote.storage.enable off would drop its records from the bucket; \
                       remote.log.copy.disable=true only stops uploads";
        return reject(topic, new.floor_ms, problem);
    }

    // A rejection would stall the mirror, and the floor outranks the settings that it copies.
    if requester == Requester::Mirror {
        return Ok(());
    }
    for ((key, new_ms), (_, old_ms)) in age_limits(new).into_iter().zip(age_limits(old)) {
        if new_ms < new.floor_ms.min(old_ms) {
            let problem = format!("but {key} would be {new_ms}; set it to at least the floor");
            return reject(topic, new.floor_ms, &problem);
        }
    }
    Ok(())
}

/// The ages from which the settings ask to remove records, or `i64::MAX` for never.
fn age_limits(config: &TopicConfig) -> [(&'static str, i64); 2] {
    let retention_ms = Some(config.total_retention().ms).filter(|ms| *ms >= 0);
    let lag_ms = config
        .compacts
        .then(|| config.get(keys::MIN_COMPACTION_LAG_MS));
    [
        ("retention.ms", retention_ms.unwrap_or(i64::MAX)),
        ("min.compaction.lag.ms", lag_ms.unwrap_or(i64::MAX)),
    ]
}
