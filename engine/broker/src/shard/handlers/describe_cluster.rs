//! DescribeCluster (key 60): who is there (KIP-700).

use highwater_base::ErrorCode;
use highwater_security::acl::{CLUSTER, ResourceType};
use highwater_wire::Array;
use highwater_wire::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;

/// Endpoint type of brokers (KIP-919).
const ENDPOINT_BROKERS: i8 = 1;
/// Endpoint type of KRaft controllers, which are not a separate thing here.
const ENDPOINT_CONTROLLERS: i8 = 2;

/// For a time that is not known.
const UNKNOWN: i64 = -1;

/// Why nothing of this type is described.
fn refusal(endpoint_type: i8) -> Option<(ErrorCode, &'static str)> {
    match endpoint_type {
        ENDPOINT_BROKERS => None,
        ENDPOINT_CONTROLLERS => Some((
            ErrorCode::MismatchedEndpointType,
            "this is a broker (endpoint type 1); there are no separate controllers",
        )),
        _ => Some((
            ErrorCode::UnsupportedEndpointType,
            "only brokers (endpoint type 1) can be described",
        )),
    }
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeClusterRequest::parse)?;
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, &request, &decoded, bytes)
    });
    Ok(())
}

fn encode(
    core: &Core,
    request: &Request,
    decoded: &DescribeClusterRequest,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let (version, access) = (request.version, core.access(request));
    let cluster_id = core.node.cluster_id.to_string();
    if let Some((code, message)) = refusal(decoded.endpoint_type) {
        let response = DescribeClusterResponse {
            error_code: as_code(code),
            error_message: Some(message),
            endpoint_type: ENDPOINT_BROKERS,
            cluster_id: &cluster_id,
            controller_id: core.controller_id(),
            ..Default::default()
        };
        return response.encode(version, bytes);
    }
    let advertised = match decoded.include_fenced_brokers {
        true => core.known_brokers(),
        false => core.running_brokers(),
    };
    let mut unlisted: Vec<i32> = advertised.iter().map(|broker| broker.id).collect();
    let advertised = core.on_listener(request, advertised);
    unlisted.retain(|id| advertised.iter().all(|broker| broker.id != *id));
    let brokers: Vec<DescribeClusterBroker<'_>> = advertised
        .iter()
        .map(|broker| DescribeClusterBroker {
            broker_id: broker.id,
            host: &broker.host,
            port: i32::from(broker.port),
            rack: broker.rack.as_deref(),
            is_fenced: !core.is_up(broker.id),
            gone_since_ms: core.down_since_ms(broker.id).unwrap_or(UNKNOWN),
            ..Default::default()
        })
        .collect();
    let response = DescribeClusterResponse {
        endpoint_type: ENDPOINT_BROKERS,
        cluster_id: &cluster_id,
        controller_id: core.controller_id(),
        brokers: Array::from(&brokers),
        unlisted_brokers: Array::from(&unlisted),
        cluster_authorized_operations: if_requested(
            decoded.include_cluster_authorized_operations,
            access,
            ResourceType::Cluster,
            CLUSTER,
        ),
        ..Default::default()
    };
    response.encode(version, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_endpoint_types_are_refused_with_the_codes_made_for_it() {
        let code = |endpoint_type| refusal(endpoint_type).map(|(code, _)| as_code(code));
        assert_eq!([code(0), code(1), code(2)], [Some(115), None, Some(114)]);
        // Version 0 has no such field and means brokers.
        assert_eq!(DescribeClusterRequest::default().endpoint_type, 1);
    }
}
