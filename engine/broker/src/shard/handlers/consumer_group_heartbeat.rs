//! ConsumerGroupHeartbeat (key 68): all of the membership of KIP-848.

use highwater_base::ErrorCode;
use highwater_groups::{ConsumerHeartbeat, GroupKind, by_topic};
use highwater_port::Outbox;
use highwater_security::acl::ResourceType;
use highwater_wire::consumer_group_heartbeat::{
    AssignedTopicPartitions, Assignment, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};

use super::{Context, Encoded, Handled, Owners, Respond, answer_of, check_entries};
use crate::base::message::Message;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// A message may quote texts of the request.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ConsumerGroupHeartbeatRequest::parse)?;
    let owned = decoded.topic_partitions;
    check_entries(
        owned
            .into_iter()
            .flatten()
            .map(|it| 1 + it.partitions.len())
            .chain(decoded.subscribed_topic_names.map(|it| it.len())),
    )?;
    if let Err(error) = check(cx.core, &arrived.request, &decoded) {
        reject(cx.core, arrived, error, cx.out);
        return Ok(());
    }
    let repeats_assignment = cx.core.has_new_acls(arrived.request.connection);
    let (core, request) = (&*cx.core, ClientRequest::bare(arrived, encode));
    let (interval_ms, session_timeout_ms) =
        core.image
            .group_timing_ms(&core.node.config, decoded.group_id, GroupKind::Consumer);
    let heartbeat = ConsumerHeartbeat {
        group: decoded.group_id.to_owned(),
        member: decoded.member_id.to_owned(),
        epoch: decoded.member_epoch,
        instance: decoded.instance_id.map(String::from),
        rack: decoded.rack_id.map(String::from),
        client_id: String::from_utf8_lossy(arrived.client_id()).into(),
        client_host: core
            .connections
            .get(arrived.request.connection)
            .map_or_else(String::new, |it| format!("/{}", it.peer)),
        principal: principal_of(core, &arrived.request),
        rebalance_timeout_ms: Some(decoded.rebalance_timeout_ms).filter(|ms| *ms >= 0),
        topics: decoded
            .subscribed_topic_names
            .map(|it| it.iter().map(String::from).collect()),
        pattern: decoded.subscribed_topic_regex.map(String::from),
        assignor: decoded.server_assignor.map(String::from),
        owned: owned.map(|all| {
            all.iter()
                .flat_map(|it| {
                    it.partitions
                        .iter()
                        .map(move |number| (it.topic_id, number))
                })
                .collect()
        }),
        repeats_assignment,
        session_timeout_ms,
        interval_ms,
    };
    cx.ask(request, [ask::ConsumerHeartbeat(Box::new(heartbeat))]);
    Ok(())
}

fn principal_of(core: &Core, request: &Request) -> String {
    let caller = core.access(request).caller();
    caller.map_or_else(String::new, |(_, subject)| subject.principal.clone())
}

fn check(
    core: &Core,
    request: &Request,
    decoded: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<(), (ErrorCode, &'static str)> {
    let topics = decoded
        .subscribed_topic_names
        .into_iter()
        .flatten()
        .map(|name| (ResourceType::Topic, name));
    for (kind, name) in [(ResourceType::Group, decoded.group_id)]
        .into_iter()
        .chain(topics)
    {
        core.access(request)
            .to(kind, name)
            .map_err(|code| (code, code.message()))?;
    }
    match request.version > 0 && decoded.member_id.is_empty() {
        true => Err((
            ErrorCode::InvalidRequest,
            "member_id must not be empty from version 1 on",
        )),
        false => Ok(()),
    }
}

fn reject(
    core: &mut Core,
    arrived: &Arrived<'_>,
    (code, message): (ErrorCode, &str),
    out: &mut Outbox<Message>,
) {
    let response = ConsumerGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..Default::default()
    };
    core.respond(&arrived.request, out, |_, bytes| {
        response.encode(arrived.request.version, bytes)
    });
}

fn encode(to: Respond<'_>, replies: &Responses<ask::ConsumerHeartbeat>) -> Encoded {
    let result = answer_of(replies);
    let lists = result
        .as_ref()
        .ok()
        .and_then(|it| it.assignment.as_ref())
        .map(by_topic);
    // The assignment may be older than the ACLs.
    let is_visible = |id| {
        to.core.image.topic(id).is_none_or(|it| {
            to.core
                .access(&to.held.request)
                .sees(ResourceType::Topic, &it.name)
        })
    };
    let topics: Option<Vec<_>> = lists.as_ref().map(|all| {
        all.iter()
            .filter(|it| is_visible(it.0))
            .map(|(id, numbers)| AssignedTopicPartitions {
                topic_id: *id,
                partitions: numbers.into(),
            })
            .collect()
    });
    let response = match result {
        Ok(it) => ConsumerGroupHeartbeatResponse {
            member_id: Some(&it.member),
            member_epoch: it.epoch,
            heartbeat_interval_ms: it.interval_ms,
            assignment: topics.as_ref().map(|it| Assignment {
                topic_partitions: it.into(),
            }),
            ..Default::default()
        },
        Err(it) => ConsumerGroupHeartbeatResponse {
            error_code: it.code.code(),
            error_message: Some(&it.message[..it.message.floor_char_boundary(MESSAGE_BYTES_MAX)]),
            ..Default::default()
        },
    };
    response.encode(to.version, to.bytes)
}
