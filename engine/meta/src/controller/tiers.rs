//! Decides whether tiered storage may be turned on or off for a topic.

use highwater_base::ErrorCode;

use super::refuse;
use crate::change::ChangeError;
use crate::config::topic::keys;
use crate::image::tiers::{CLEANUP_POLICY, ENABLE, is_enabled};
use crate::image::{Image, Topic};

/// Each retired topic is in every snapshot and catalog.
const RETIRED_MAX: usize = 100_000;

/// Checks that the cluster can begin to use its bucket.
pub(super) fn check_bucket(image: &Image) -> Result<(), ChangeError> {
    if !image.tiers.has_bucket {
        return refuse(
            ErrorCode::InvalidConfig,
            format!("{ENABLE} needs a bucket; set tier_url on every node (docs/tiering.md)"),
        );
    }
    if image.tiers.retired.len() >= RETIRED_MAX {
        return refuse(
            ErrorCode::PolicyViolation,
            format!(
                "the objects of {RETIRED_MAX} topics wait for their deletion; lower delete_retention_hours"
            ),
        );
    }
    Ok(())
}

/// Checks the new overrides of a topic. A tiered topic is compacted only by an override, so it may add one.
pub(super) fn check_overrides(
    former: Option<&Topic>,
    mut overrides: Vec<(String, String)>,
    image: &Image,
) -> Result<Vec<(String, String)>, ChangeError> {
    let value = |all: &[(String, String)], key: &str| {
        all.iter().find(|it| it.0 == key).map(|it| it.1.clone())
    };
    let compacts = |all| value(all, CLEANUP_POLICY).map(|it| it.contains("compact"));
    let problem = match (
        former.filter(|it| it.config.is_tiered),
        is_enabled(&overrides),
    ) {
        (None, true) => {
            former.map_or(Ok(()), super::archive::check_unattached)?;
            check_bucket(image)?;
            if image.defaults().compacts && compacts(&overrides).is_none() {
                overrides.insert(
                    0,
                    (
                        CLEANUP_POLICY.to_owned(),
                        image.defaults().get(keys::CLEANUP_POLICY),
                    ),
                );
            }
            return Ok(overrides);
        }
        (Some(_), false)
            if value(&overrides, "remote.log.delete.on.disable").is_none_or(|it| it != "true") =>
        {
            "turning remote.storage.enable off deletes the topic's records from the bucket; confirm that \
             with remote.log.delete.on.disable=true, or stop uploads with remote.log.copy.disable=true"
        }
        (Some(topic), true)
            if compacts(&topic.overrides).unwrap_or(false)
                != compacts(&overrides).unwrap_or(false) =>
        {
            "cleanup.policy cannot change to or from compact while remote.storage.enable is true"
        }
        _ => return Ok(overrides),
    };
    refuse(ErrorCode::InvalidConfig, problem)
}
