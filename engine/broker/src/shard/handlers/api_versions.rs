//! ApiVersions (key 18): what this broker answers, in which versions.
//!
//! A request of an unknown version, or one whose body does not decode, is answered in version 0
//! with UNSUPPORTED_VERSION or INVALID_REQUEST and the table, never by closing (KIP-511).

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_membership::version::{FEATURE, NEWEST, OLDEST};
use highwater_wire::api_versions::{ApiVersionsRequest, FinalizedFeatureKey, SupportedFeatureKey};
use highwater_wire::offered::{OWN_SOFTWARE, api_versions_response, offered_apis};
use highwater_wire::produce_request::CONDITIONAL_APPEND;
use highwater_wire::{ApiKey, Array};

use super::{Context, Handled, Owners};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::shard::ops::client_software;

/// First version that names the client's software.
const SOFTWARE_FROM: i16 = 3;
/// First version whose clients accept a feature that is supported from level 0.
const MINIMUM_ZERO_FROM: i16 = 4;
/// Kafka's features with their levels, which are always finalized.
const KAFKA_FEATURES: [(&str, i16); 4] = [
    ("group.version", 1),
    ("share.version", 1),
    ("streams.version", 1),
    ("transaction.version", 2),
];

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let known = ApiKey::ApiVersions.answers(arrived.request.version);
    let decoded = known.then(|| arrived.decode(ApiVersionsRequest::parse));
    let is_own = matches!(&decoded, Some(Ok(it)) if it.client_software_name == OWN_SOFTWARE);
    let (code, version) = match decoded {
        None => (ErrorCode::UnsupportedVersion, 0),
        Some(Err(_)) => (ErrorCode::InvalidRequest, 0),
        Some(Ok(decoded)) => (
            note_software(cx.core, &arrived.request, &decoded),
            arrived.request.version,
        ),
    };
    let request = Request {
        version,
        ..arrived.request
    };
    let mut apis = offered_apis();
    let is_listed = |api: ApiKey| is_own || !api.is_private();
    apis.retain(|it| ApiKey::from_code(it.api_key).is_some_and(is_listed));
    let mut response = api_versions_response(code.code(), &apis);
    let level = cx.core.cluster_version() as i16;
    let mut supported = vec![
        SupportedFeatureKey {
            name: FEATURE,
            min_version: OLDEST as i16,
            max_version: NEWEST as i16,
        },
        SupportedFeatureKey {
            name: CONDITIONAL_APPEND,
            min_version: 1,
            max_version: 1,
        },
    ];
    let mut finalized = vec![
        FinalizedFeatureKey {
            name: FEATURE,
            min_version_level: level,
            max_version_level: level,
        },
        FinalizedFeatureKey {
            name: CONDITIONAL_APPEND,
            min_version_level: 1,
            max_version_level: 1,
        },
    ];
    for (name, max_version) in KAFKA_FEATURES {
        if version >= MINIMUM_ZERO_FROM {
            supported.push(SupportedFeatureKey {
                name,
                min_version: 0,
                max_version,
            });
        }

        finalized.push(FinalizedFeatureKey {
            name,
            min_version_level: max_version,
            max_version_level: max_version,
        });
    }
    response.supported_features = Array::from(&supported);
    response.finalized_features = Array::from(&finalized);
    // It only has to grow with every change.
    response.finalized_features_epoch = level.into();
    cx.core
        .respond(&request, cx.out, |_, bytes| response.encode(version, bytes));
    Ok(())
}

/// Whether KIP-511 allows a name or version: letters and digits, with `.` and `-` between them.
fn is_valid(text: &str) -> bool {
    let is_edge = |it: char| it.is_ascii_alphanumeric();
    text.starts_with(is_edge)
        && text.ends_with(is_edge)
        && text.chars().all(|it| is_edge(it) || it == '.' || it == '-')
}

/// Checks and keeps the name and version of the client's software.
fn note_software(
    core: &mut Core,
    request: &Request,
    decoded: &ApiVersionsRequest<'_>,
) -> ErrorCode {
    let (name, version) = (
        decoded.client_software_name,
        decoded.client_software_version,
    );
    if request.version < SOFTWARE_FROM {
        return ErrorCode::None;
    }
    if !is_valid(name) || !is_valid(version) {
        return ErrorCode::InvalidRequest;
    }
    if let Some(connection) = core.connections.get_mut(request.connection) {
        connection.client.software = Some(Arc::new(client_software(name, version)));
    }
    ErrorCode::None
}
