//! The requests about mirrors, which arrive in a tagged field of CreateTopics.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_meta::change::{Change, ChangeError, ChangeOutcome, Changed};
use highwater_meta::mirror::{COPIER_ID, named_by};
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::create_topics::CreateTopicsResponse;

use super::{Context, Encoded, Owners, Respond};
use crate::base::request::Arrived;
use crate::core::access::Access;

/// Whether the request comes from the copier of a mirror.
pub(super) fn is_copier(access: Access<'_>) -> bool {
    let connection = access.core.connections.get(access.connection);
    let client_id = connection.and_then(|it| it.client.id.as_deref());
    client_id.is_some_and(|id| id == COPIER_ID.as_bytes() || named_by(COPIER_ID, id).is_some())
}

/// A copier that has not noticed a promotion or a new retention must delete no record.
pub(super) fn fences_deletion(access: Access<'_>, topic: &str) -> bool {
    is_copier(access) && !access.core.image.follows_log_start(topic) && !mutant("X25")
}

pub(super) fn handle(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
    request: &[u8],
) {
    let problem = match serde_json::from_slice(request) {
        // The controller may run an earlier release.
        _ if cx.core.cluster_version() < highwater_membership::version::MIRRORS => {
            "mirrors need a later cluster version; run `highwater cluster upgrade`".to_owned()
        }
        Ok((name, step)) => {
            return owners.request_change(cx, arrived, encode, Change::Mirror(name, step));
        }
        Err(why) => format!("the request about a mirror cannot be decoded: {why}"),
    };
    let result = Err(ChangeError::new(ErrorCode::InvalidRequest, problem));
    cx.core.respond(&arrived.request, cx.out, |_, bytes| {
        encode_result(&result, arrived.request.version, bytes)
    });
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let mut result = outcome[0].clone();
    if let Ok(Changed::Mirrors(page)) = &mut result {
        let access = to.core.access(&to.held.request);
        // The notes may name any topic or group.
        if !access.allows(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            page.notes.clear();
            page.topics
                .retain(|it| access.sees(ResourceType::Topic, &it.link.topic));
        }
    }
    encode_result(&result, to.version, to.bytes)
}

fn encode_result(
    result: &Result<Changed, ChangeError>,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    CreateTopicsResponse {
        mirrors: Some(&serde_json::to_vec(result).expect("it has no map")),
        ..Default::default()
    }
    .encode(version, bytes)
}
