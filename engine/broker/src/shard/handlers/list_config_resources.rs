//! ListConfigResources (key 74): the names that DescribeConfigs takes (KIP-1142). Version 0 is
//! ListClientMetricsResources under its former name (KIP-714): there are none here.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_wire::Array;
use highwater_wire::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse, ListedConfigResource,
};

use super::alter_configs::{RESOURCE_BROKER, RESOURCE_TOPIC};
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::Arrived;
use crate::core::Core;

/// Resource type of a broker's log levels.
pub(crate) const RESOURCE_BROKER_LOGGER: i8 = 8;
const RESOURCE_CLIENT_METRICS: i8 = 16;
pub(crate) const RESOURCE_GROUP: i8 = 32;
/// The types that version 1 knows; a request that names none gets all of them.
const TYPES: [i8; 5] = [
    RESOURCE_TOPIC,
    RESOURCE_BROKER,
    RESOURCE_BROKER_LOGGER,
    RESOURCE_CLIENT_METRICS,
    RESOURCE_GROUP,
];

/// The types to list; an unknown one is refused.
fn types_of(request: &ListConfigResourcesRequest<'_>, version: i16) -> Result<Vec<i8>, ErrorCode> {
    if version == 0 {
        return Ok(vec![RESOURCE_CLIENT_METRICS]);
    }
    let requested: BTreeSet<i8> = request.resource_types.iter().collect();
    if requested.is_empty() {
        return Ok(TYPES.to_vec());
    }
    if requested.iter().all(|one| TYPES.contains(one)) {
        Ok(requested.into_iter().collect())
    } else {
        Err(ErrorCode::UnsupportedVersion)
    }
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListConfigResourcesRequest::parse)?;
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, request.version, &decoded, bytes)
    });
    Ok(())
}

fn encode(
    core: &Core,
    version: i16,
    decoded: &ListConfigResourcesRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let (types, error) = match types_of(decoded, version) {
        Ok(types) => (types, ErrorCode::None),
        Err(error) => (Vec::new(), error),
    };

    let brokers = Vec::from_iter(core.brokers().iter().map(|it| it.id.to_string()));
    let mut resources = Vec::new();
    for resource_type in types {
        let names: Vec<&str> = match resource_type {
            RESOURCE_GROUP => core
                .image
                .group_settings
                .groups()
                .map(String::as_str)
                .collect(),
            RESOURCE_TOPIC => core.image.topics_by_name().map(|it| &*it.name).collect(),
            RESOURCE_BROKER | RESOURCE_BROKER_LOGGER => {
                brokers.iter().map(String::as_str).collect()
            }
            // Client metrics have no configuration that could be set here.
            _ => Vec::new(),
        };
        resources.extend(names.into_iter().map(|resource_name| ListedConfigResource {
            resource_name,
            resource_type,
        }));
    }

    let response = ListConfigResourcesResponse {
        error_code: as_code(error),
        config_resources: Array::from(&resources),
        ..Default::default()
    };
    response.encode(version, bytes)
}

#[cfg(test)]
mod tests {
    use highwater_wire::ApiKey;

    use super::*;
    use crate::testing::TestNode;

    fn list(version: i16, types: &[i8]) -> (i16, Vec<String>) {
        let mut node = TestNode::new(1, &[("b", 1), ("a", 1)]);
        let request = ListConfigResourcesRequest {
            resource_types: Array::from(types),
        };
        let mut body = Vec::new();
        request.encode(version, &mut body).expect("encodes");
        let client = node.connect(0);
        node.request(0, client, ApiKey::ListConfigResources, version, &body);
        node.settle();
        let answers = node.answers(0, client, ApiKey::ListConfigResources, version);
        let response = ListConfigResourcesResponse::parse(version, &answers[0]).expect("readable");
        let rows = response.config_resources.iter();
        let rows = rows.map(|row| format!("{} {}", row.resource_type, row.resource_name));
        (response.error_code, rows.collect())
    }

    #[test]
    fn what_exists_is_listed_and_unknown_types_are_refused() {
        let all = ["2 a", "2 b", "4 1", "8 1"].map(String::from).to_vec();
        assert_eq!(list(1, &[]), (0, all));
        assert_eq!(list(1, &[4]), (0, vec!["4 1".to_string()]));
        assert_eq!(list(1, &[16, 32]), (0, Vec::new()));
        assert_eq!(list(1, &[2, 3]), (35, Vec::new()));
        assert_eq!(list(0, &[]), (0, Vec::new()));
    }
}
