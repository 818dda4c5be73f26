//! UpdateFeatures (key 57): the version of a cluster is finalized (KIP-584). It is the only feature, and a
//! standalone node always runs its newest level.

use highwater_base::ErrorCode;
use highwater_membership::version::{FEATURE, NEWEST, OLDEST};
use highwater_meta::change::{Change, ChangeError, ChangeOutcome};
use highwater_wire::Array;
use highwater_wire::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use serde_json::json;

use super::denial::is_change_denied;
use super::{Context, Encoded, Handled, Owners, Respond, as_answer};
use crate::base::request::Arrived;
use crate::core::Core;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(UpdateFeaturesRequest::parse)?;
    let levels = decoded
        .feature_updates
        .iter()
        .map(|it| it.max_version_level);
    if is_change_denied(
        cx.core,
        &arrived.request,
        levels,
        |it| json!({"version": it}),
        cx.out,
    ) {
        return Ok(());
    }
    match wanted(cx.core, &decoded) {
        Ok(change) => owners.request_change(cx, arrived, encode, change, Some(decoded.timeout_ms)),
        Err(why) => {
            let refused = vec![Err(ChangeError::new(ErrorCode::InvalidUpdateVersion, why))];
            cx.core.respond(&arrived.request, cx.out, |core, bytes| {
                encode(Respond::new(core, &arrived.hold(), bytes), &refused)
            });
        }
    }
    Ok(())
}

fn wanted(core: &Core, decoded: &UpdateFeaturesRequest<'_>) -> Result<Change, String> {
    if core.cluster.is_none() {
        return Err("this node is standalone, so it always runs its newest version".to_owned());
    }
    let count = decoded.feature_updates.len();
    let Some(update) = decoded.feature_updates.iter().next().filter(|_| count == 1) else {
        return Err(format!(
            "{count} features are named; allowed is one, {FEATURE}"
        ));
    };
    let (feature, level) = (update.feature, update.max_version_level);
    match u16::try_from(level) {
        _ if feature != FEATURE => Err(format!("the feature is {feature:?}; allowed is {FEATURE}")),
        Ok(version @ OLDEST..=NEWEST) => Ok(Change::Finalize {
            version,
            validate_only: decoded.validate_only,
        }),
        Ok(_) | Err(_) => Err(format!(
            "{FEATURE} is {level}; allowed is {OLDEST} to {NEWEST}"
        )),
    }
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let (error_code, error_message) = outcome.first().map(as_answer).unwrap_or_default();
    // An error is that of the whole request.
    let done = UpdatableFeatureResult {
        feature: FEATURE,
        error_code,
        error_message,
    };
    let results = Vec::from_iter((error_code == 0).then_some(done));
    let response = UpdateFeaturesResponse {
        error_code,
        error_message,
        results: Array::from(&results),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
