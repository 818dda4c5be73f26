//! What the heartbeats and descriptions of consumer, share and Streams groups have in common.

use bumpalo::Bump;
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{
    ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupKind, ManagedTopic, Partitions, Rejection,
    by_topic,
};
use highwater_meta::change::{Change, NewTopic};
use highwater_meta::config::group::DEAD_LETTER_TOPIC;
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::Array;

use crate::base::message::Message;
use crate::base::request::{Arrived, HeldRequest, Request};
use crate::core::access::Access;
use crate::core::gather::Finish;
use crate::core::{Core, Encoder};
use crate::parts::context::Context;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::ClientRequest;

/// Messages repeat parts of the request.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) type Outcome = Result<ConsumerHeartbeatAnswer, Rejection>;

pub(super) fn bounded(message: &str) -> &str {
    &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
}

/// The heartbeat of a decoded request, with the fields that every kind of group has.
pub(super) fn heartbeat_of(
    group: &str,
    member: &str,
    epoch: i32,
    rack: Option<&str>,
) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: group.to_owned(),
        member: member.to_owned(),
        epoch,
        rack: rack.map(String::from),
        ..Default::default()
    }
}

/// The response of type `$response` to a heartbeat, with the fields that every kind of group has. It is a
/// macro because each schema generates its own types for them.
macro_rules! heartbeat_response {
    ($wire:ident::$response:ident, $outcome:expr) => {
        match $outcome {
            Ok(answer) => $wire::$response {
                member_id: answer.member.as_str().into(),
                member_epoch: answer.epoch,
                heartbeat_interval_ms: answer.interval_ms,
                ..Default::default()
            },
            Err(rejection) => $wire::$response {
                error_code: rejection.code.code(),
                error_message: Some(super::group_members::bounded(&rejection.message)),
                ..Default::default()
            },
        }
    };
}
pub(super) use heartbeat_response;

/// The encoder of the responses to a member that gets partitions. `$row` is the type of one topic.
macro_rules! assignment_encoder {
    ($wire:ident::{$response:ident, $row:ident}) => {
        |to: crate::core::Respond<'_>, outcome: &super::group_members::Outcome| {
            let arena = &bumpalo::Bump::new();
            let access = to.core.access(&to.held.request);
            let mut response = super::group_members::heartbeat_response!($wire::$response, outcome);

            if let Ok(answer) = outcome
                && let Some(assigned) = &answer.assignment
            {
                let topics = super::group_members::visible(access, arena, assigned);
                let rows = topics.map(|(topic_id, _, partitions)| $wire::$row {
                    topic_id,
                    partitions,
                });
                let topic_partitions = super::list(arena, rows);
                response.assignment = Some($wire::Assignment { topic_partitions });
            }
            response.encode(to.version, to.bytes)
        }
    };
}
pub(super) use assignment_encoder;

/// Whether the client may be a member of such a group.
pub(super) fn check_member(
    core: &Core,
    request: &Request,
    group: &str,
    kind: GroupKind,
) -> Result<(), Rejection> {
    core.access(request).to(ResourceType::Group, group)?;
    if core
        .node
        .config
        .group_protocols()
        .any(|it| it == kind.name())
    {
        return Ok(());
    }
    let message = format!(
        "{} groups are disabled; add them to group_coordinator_rebalance_protocols",
        kind.name()
    );
    Err(Rejection::new(ErrorCode::UnsupportedVersion, message))
}

/// Authorizes a heartbeat, and adds what the connection and the settings determine.
fn complete(
    core: &mut Core,
    arrived: &Arrived<'_>,
    mut it: ConsumerHeartbeat,
) -> Result<ConsumerHeartbeat, Rejection> {
    let request = &arrived.request;
    let kind = it.extension.kind();
    check_member(core, request, &it.group, kind)?;
    let access = core.access(request);
    for topic in it.topics.iter().flatten() {
        access.to(ResourceType::Topic, topic)?;
    }
    let letters = core.image.group_text(&it.group, &DEAD_LETTER_TOPIC);
    if kind == GroupKind::Share && it.epoch >= 0 && !letters.is_empty() {
        let explain = |code| {
            Rejection::new(
                code,
                format!("workers of this group need Write on its dead-letter topic {letters}"),
            )
        };
        access
            .require(Operation::Write, ResourceType::Topic, letters)
            .map_err(explain)?;
    }
    if request.version > 0 && it.member.is_empty() {
        return Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "member_id must not be empty from version 1 on",
        ));
    }
    (it.interval_ms, it.session_timeout_ms) =
        core.image
            .group_timing_ms(&core.node.config, &it.group, kind);
    it.client_id = String::from_utf8_lossy(arrived.client_id()).into();
    it.client_host = core
        .connections
        .get(request.connection)
        .map_or_else(String::new, |it| format!("/{}", it.peer));
    if let Some(subject) = access.narrowed() {
        it.principal.clone_from(&subject.principal);
        it.user_groups.clone_from(&subject.groups.0);
    }
    // Responses leave out hidden topics, so new ACLs may change what the member has to know.
    it.repeats_assignment = core.has_new_acls(request.connection);
    Ok(it)
}

/// Sends a heartbeat to its coordinator, and afterwards creates the topics that the group lacks.
pub(super) fn send_heartbeat(
    cx: &mut Context<'_>,
    arrived: &Arrived<'_>,
    heartbeat: Result<ConsumerHeartbeat, Rejection>,
    encode: Encoder<Outcome>,
) {
    let held = HeldRequest::bare(arrived.request);
    let heartbeat = match heartbeat.and_then(|it| complete(cx.core, arrived, it)) {
        Ok(it) => Box::new(it),
        Err(rejection) => return held.respond(cx.core, cx.out, encode, &Err(rejection)),
    };
    let finish: Finish<Outcome> = Box::new(move |core, out, held, replies| {
        let outcome = super::answer_of(&replies);
        held.respond(core, out, encode, outcome);
        let topics = Vec::from_iter(
            outcome
                .iter()
                .flat_map(|it| &it.streams)
                .flat_map(|it| &it.missing_topics)
                .map(new_topic),
        );
        if !topics.is_empty() {
            let change = Change::CreateTopics {
                topics,
                validate_only: false,
            };
            out.mail(
                core.id,
                Message::ChangeAfter(Box::new((held.request, change))),
            );
        }
    });
    cx.ask(
        ClientRequest::then(held, finish),
        [ask::ConsumerHeartbeat(heartbeat)],
    );
}

fn new_topic(it: &ManagedTopic) -> NewTopic {
    NewTopic {
        name: it.name.clone(),
        partitions: it.partitions,
        replication_factor: if it.replication_factor == 0 {
            -1
        } else {
            it.replication_factor.into()
        },
        assignments: Vec::new(),
        configs: it
            .configs
            .iter()
            .map(|(key, value)| (key.clone(), Some(value.clone())))
            .collect(),
    }
}

/// The id, name and partitions of each topic that the client may describe. An unknown topic has no name.
pub(super) fn visible<'a>(
    access: Access<'a>,
    arena: &'a Bump,
    partitions: &Partitions,
) -> impl Iterator<Item = (TopicId, Option<&'a str>, Array<'a, i32>)> + use<'a> {
    by_topic(partitions)
        .into_iter()
        .filter_map(move |(id, numbers)| {
            let name = access.core.image.topic(id).map(|it| &*it.name);
            name.is_none_or(|it| access.sees(ResourceType::Topic, it))
                .then(|| (id, name, super::list(arena, numbers)))
        })
}
