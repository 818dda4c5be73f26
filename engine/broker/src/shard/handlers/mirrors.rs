//! The requests about mirrors, which arrive in a tagged field of CreateTopics.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_groups::Origin;
use highwater_meta::change::{Change, ChangeError, ChangeOutcome, Changed};
use highwater_meta::image::tiers;
use highwater_meta::mirror::{COPIER_ID, PROMOTION_ID, Phase, Step, named_by};
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::create_topics::CreateTopicsResponse;

use super::{Context, Encoded, Owners, Respond};
use crate::base::partition_table::TopicEntry;
use crate::base::request::Arrived;
use crate::core::access::Access;

fn has_id(access: Access<'_>, kind: &str) -> bool {
    let connection = access.core.connections.get(access.connection);
    let client_id = connection.and_then(|it| it.client.id.as_deref());
    client_id.is_some_and(|id| id == kind.as_bytes() || named_by(kind, id).is_some())
}

/// Whether the request comes from the copier of a mirror.
pub(super) fn is_copier(access: Access<'_>) -> bool {
    has_id(access, COPIER_ID)
}

/// Where the group offsets come from that a request commits in this topic.
pub(super) fn origin(access: Access<'_>, topic: &str) -> Origin {
    let image = &access.core.image;
    let phase = image.mirrors.active(topic).map(|link| link.phase);
    // The way back and a restore only put back offsets, which the mirror then replaces.
    if !matches!(phase, Some(Phase::Copying | Phase::Held))
        || image.tiers.phase == tiers::Phase::Restoring
    {
        Origin::Plain
    } else if is_copier(access) || has_id(access, PROMOTION_ID) {
        Origin::Copied
    } else {
        Origin::Local
    }
}

/// A copier that has not noticed a promotion must not move a group back. Nor must an interrupted promotion.
pub(super) fn is_late_copy(access: Access<'_>, topic: &str) -> bool {
    let is_late = match access
        .core
        .image
        .mirrors
        .active(topic)
        .map(|link| link.phase)
    {
        Some(Phase::Copying) => false,
        Some(Phase::Held) => is_copier(access),
        _ => is_copier(access) || has_id(access, PROMOTION_ID),
    };
    is_late && !mutant("X07")
}

/// The topic in which a request changes the offsets of a group, unless the request is a late copy.
pub(super) fn topic_unless_late<'a>(
    access: Access<'a>,
    name: &str,
) -> Result<&'a Arc<TopicEntry>, ErrorCode> {
    let entry = access.topic(name)?;
    if is_late_copy(access, name) {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(entry)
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
    let problem = match serde_json::from_slice::<(String, Box<Step>)>(request) {
        Ok((name, step)) => {
            return owners.request_change(cx, arrived, encode, Change::Mirror(name, step), None);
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
            for entry in page.reports.iter_mut().flat_map(|it| &mut it.entries) {
                entry
                    .topic
                    .take_if(|it| !access.sees(ResourceType::Topic, it));
                entry.group = None;
                entry.text = "only a user with Alter on the cluster gets the details".to_owned();
            }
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
