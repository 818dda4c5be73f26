//! ApiVersions (key 18): what this broker answers, in which versions.
//!
//! A request of an unknown version, or one whose body does not decode, is answered in version 0
//! with UNSUPPORTED_VERSION or INVALID_REQUEST and the table, never by closing (KIP-511).

use std::sync::Arc;

use highwater_base::{ErrorCode, Now};
use highwater_membership::version::{FEATURE, NEWEST, OLDEST};
use highwater_port::Outbox;
use highwater_wire::api_versions::{ApiVersionsRequest, FinalizedFeatureKey, SupportedFeatureKey};
use highwater_wire::offered::{api_versions_response, offered_apis};
use highwater_wire::{ApiKey, Array, DecodeError};

use crate::message::Message;
use crate::ops::client_software;
use crate::request::{Arrived, Request};
use crate::shard::Shard;
use crate::shard::core::Core;

pub(super) fn handle(
    shard: &mut Shard,
    _now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let known = ApiKey::ApiVersions.answers(arrived.request.version);
    let code = match known.then(|| arrived.decode(ApiVersionsRequest::parse)) {
        None => ErrorCode::UnsupportedVersion,
        Some(Err(_)) => ErrorCode::InvalidRequest,
        Some(Ok(decoded)) => {
            note_software(&mut shard.core, &arrived.request, &decoded);
            ErrorCode::None
        }
    };
    let version = if code == ErrorCode::None {
        arrived.request.version
    } else {
        0
    };
    let request = Request {
        version,
        ..arrived.request
    };
    let apis = offered_apis();
    let mut response = api_versions_response(code.code(), &apis);
    let level = shard.core.cluster_version() as i16;
    let supported = vec![SupportedFeatureKey {
        name: FEATURE,
        min_version: OLDEST as i16,
        max_version: NEWEST as i16,
    }];
    let finalized = vec![FinalizedFeatureKey {
        name: FEATURE,
        min_version_level: level,
        max_version_level: level,
    }];
    response.supported_features = Array::from(&supported);
    response.finalized_features = Array::from(&finalized);
    // It only has to grow with every change.
    response.finalized_features_epoch = level.into();
    shard
        .core
        .respond(&request, out, |_, bytes| response.encode(version, bytes));
    Ok(())
}

/// Keeps the name and version of the client's software; requests before version 3 have neither.
fn note_software(core: &mut Core, request: &Request, decoded: &ApiVersionsRequest<'_>) {
    let (name, version) = (
        decoded.client_software_name,
        decoded.client_software_version,
    );
    if name.is_empty() && version.is_empty() {
        return;
    }
    if let Some(connection) = core.connections.get_mut(request.connection) {
        let software = client_software(name, version);
        connection.client.software = Some(Arc::new(software));
    }
}
