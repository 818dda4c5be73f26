//! Admission: from a frame to a request that may run.
//!
//! A missing login, an invalid header, or an API or version that is not offered closes the connection with
//! a logged reason. Only ApiVersions of an unknown version is answered, in version 0, so that the client
//! can step down. A request waits in its socket while its client is throttled, and while an earlier request
//! of its connection changes what it reads.

use highwater_base::Now;
use highwater_port::{CHARGED_BYTES_MIN, CloseReason, ConnectionId, Frame, Outbox};
use highwater_wire::header::RequestHeader;
use highwater_wire::{ApiKey, DecodeError, text};

use crate::base::apis::{Api, ResponseSize};
use crate::base::message::Message;
use crate::base::request::{Admission, Arrived, Request};
use crate::parts::context::Context;
use crate::shard::handlers::denial::is_denied;
use crate::shard::handlers::handler_of;
use crate::shard::{Owners, Shard, request_memory};

/// About 2,000 partitions. Wider fetches take a slice each, so that their times do not add up in one turn.
const URGENT_FETCH_BYTES_MAX: usize = 64 << 10;

/// See [`ResponseSize::Small`]. Only a produce may be large itself: its batches have their own limit.
pub(crate) fn has_small_response(frame: &[u8]) -> bool {
    api_of(frame).is_some_and(|key| {
        Api::of(key).response == Some(ResponseSize::Small)
            && (key == ApiKey::Produce || frame.len() < CHARGED_BYTES_MIN)
    })
}

/// Records go first, and so do the small requests that commit them. Heartbeats have seconds to spare, and
/// those of a large group arrive together.
pub(crate) fn is_urgent(frame: &[u8]) -> bool {
    match api_of(frame) {
        Some(ApiKey::Produce | ApiKey::ShareFetch) => true,
        Some(ApiKey::Fetch) => frame.len() <= URGENT_FETCH_BYTES_MAX,
        Some(
            ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat,
        ) => false,
        _ => has_small_response(frame),
    }
}

fn api_of(frame: &[u8]) -> Option<ApiKey> {
    ApiKey::from_code(i16::from_be_bytes(*frame.first_chunk()?))
}

const ANNOUNCED: &str = "a frame comes on a connection that was announced";

impl Shard {
    /// Takes a frame on, or gives the reason why the connection has to go.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        id: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Message>,
    ) -> Result<Admission, CloseReason> {
        let bytes = frame.bytes();
        let (core, quotas) = (&mut self.core, &mut self.policies.quotas);
        let (parsed, has_quotas) = (parse_header(bytes), core.has_quotas());
        let sizes = &core.connections.response_sizes;
        let held_bytes = parsed
            .as_ref()
            .map_or(0, |(_, key, _)| sizes.estimate(*key, bytes.len()));
        let mut connection = core.connections.get_mut(id).expect(ANNOUNCED);
        connection.caller.is_deferred = false;
        if now.reached(connection.caller.valid_until_ns) {
            let mut login = self.owners.logins.with(core, out);
            if let Some(admission) = login.admit_stranger(now, id, bytes)? {
                return Ok(admission);
            }
            connection = core.connections.get_mut(id).expect(ANNOUNCED);
        }
        let (header, api_key, body_at) = parsed?;
        let api = Api::of(api_key);
        if !connection.order.may_begin(api.reads) {
            return Ok(Admission::NotYet);
        }
        if has_quotas {
            let client_id = header.client_id.unwrap_or_default();
            if !quotas.admit_within_quota(core, now, id, (api_key, bytes.len()), client_id) {
                return Ok(Admission::NotYet);
            }
            connection = core.connections.get_mut(id).expect(ANNOUNCED);
        }
        connection.client.note_id(header.client_id);
        core.counters.requests += 1;
        core.meters.count_request(api_key);
        if let Some(deferred_ns) = connection.client.deferred_ns.take() {
            core.meters.arrived_ns = deferred_ns;
        }
        let sequence = connection.open_slot(api.changes, held_bytes);
        // Clients with one connection for everything would wait behind their own long poll.
        if api_key != ApiKey::Fetch {
            let mut cx = self.split(now, out).1;
            cx.fetch(|all, cx| all.complete_all_early(cx, id));
        }
        let request = request_of(id, sequence, api_key, &header);
        if is_denied(&mut self.core, api, &request, out) {
            return Ok(Admission::Begun);
        }
        let arrived = Arrived {
            request,
            frame,
            body_at,
        };
        let (owners, mut cx) = self.split(now, out);
        let handled = match handle(&mut cx, owners, &arrived) {
            // Handlers decode the whole body before they do anything.
            Err(DecodeError::Utf8 { .. }) => handle_repaired(&mut cx, owners, &arrived),
            handled => handled,
        };
        handled.map_err(|error| {
            CloseReason::new(format!("{api_key:?} version {}: {error}", request.version))
        })?;
        Ok(Admission::Begun)
    }
}

#[inline]
fn handle(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Result<(), DecodeError> {
    request_memory::check(cx.core, arrived)?;
    handler_of(arrived.request.api_key)(cx, owners, arrived)
}

#[inline]
fn request_of(
    connection: ConnectionId,
    sequence: u64,
    api_key: ApiKey,
    header: &RequestHeader<'_>,
) -> Request {
    Request {
        connection,
        sequence,
        api_key,
        version: header.api_version,
        correlation_id: header.correlation_id,
    }
}

/// The header, its API, and where the body begins.
#[inline]
fn parse_header(bytes: &[u8]) -> Result<(RequestHeader<'_>, ApiKey, usize), CloseReason> {
    let (header, body_at) = RequestHeader::parse(bytes)
        .map_err(|error| CloseReason::new(format!("request header: {error}")))?;
    let Some(api_key) = ApiKey::from_code(header.api_key) else {
        return Err(CloseReason::new(format!(
            "api key {} is not offered here; ApiVersions lists those that are",
            header.api_key
        )));
    };
    if !api_key.answers(header.api_version) && api_key != ApiKey::ApiVersions {
        return Err(CloseReason::new(format!(
            "{api_key:?} version {} is not offered here; ApiVersions lists those that are",
            header.api_version
        )));
    }
    Ok((header, api_key, body_at))
}

/// Runs a request with texts that are not UTF-8, read as Kafka reads them.
fn handle_repaired(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Result<(), DecodeError> {
    let request = arrived.request;
    let (header, body) = arrived.frame.bytes().split_at(arrived.body_at);
    let body = text::mend_request(request.api_key, request.version, body)?;
    Frame::show([header, &body].concat(), |frame| {
        let repaired = Arrived { frame, ..*arrived };
        handle(cx, owners, &repaired)
    })
}

#[cfg(test)]
mod tests {
    use highwater_wire::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    use highwater_wire::header::encode_request_header;

    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn a_client_whose_texts_are_latin_1_is_answered_and_stays() {
        let mut node = TestNode::new(1, &[]);
        let client = node.connect(0);
        let groups = ["caf?"];
        let request = DescribeGroupsRequest {
            groups: (&groups).into(),
            ..Default::default()
        };
        let mut frame = Vec::new();
        encode_request_header(ApiKey::DescribeGroups, 4, 5, Some("caf?"), &mut frame)
            .and_then(|()| request.encode(4, &mut frame))
            .expect("encodes");
        for byte in frame.iter_mut().filter(|byte| **byte == b'?') {
            *byte = 0xe9;
        }
        node.frame(0, client, frame);
        node.settle();
        let answer = node.answers(0, client, ApiKey::DescribeGroups, 4).remove(0);
        let answer = DescribeGroupsResponse::parse(4, &answer).expect("readable");
        let group = answer.groups.iter().next().expect("a row");
        assert_eq!(group.group_id, "caf\u{fffd}");
    }
}
