//! Sends the response to a ShareFetch or ShareAcknowledge, without copying its batches.

use highwater_groups::Rejection;
use highwater_meta::config::group::LOCK_DURATION;
use highwater_port::SendPiece;
use highwater_wire::ApiKey;
use highwater_wire::stored::{put_list, put_text};
use highwater_wire::writer::{Fixed, put_count, put_no_tags};

use crate::base::connection::Answer;
use crate::base::request::Request;
use crate::core::Core;
use crate::core::hints::Hints;
use crate::parts::queues::mail::{Delivery, QueueContext, ShareResponse};

fn put_error(out: &mut Vec<u8>, error: Option<&Rejection>) {
    error.map_or(0, |it| it.code.code()).put(out);
    put_text(out, error.map(|it| it.message.as_str()));
}

fn put_delivery(out: &mut Vec<u8>, pieces: &mut Vec<SendPiece>, it: &Delivery) {
    put_count(out, it.bytes, true);
    if it.bytes > 0 {
        pieces.push(SendPiece::Bytes(std::mem::take(out)));
        pieces.extend(it.batches.iter().cloned().map(SendPiece::Shared));
    }
    put_list(out, &it.acquired, |out, it| {
        it.offsets.start.put(out);
        (it.offsets.end - 1).put(out);
        it.deliveries.put(out);
        put_no_tags(out);
    });
}

pub fn send_response(
    cx: &mut QueueContext<'_>,
    ShareResponse {
        request,
        group,
        result,
    }: ShareResponse,
) {
    if cx.core.connections.get(request.connection).is_none() {
        return;
    }
    let is_fetch = request.api_key == ApiKey::ShareFetch;
    let rows = Vec::from_iter(result.iter().flatten());
    let charged = rows.iter().map(|(_, it)| it.delivery.bytes).sum();
    cx.policies.quotas.charge_only(cx.core, &request, charged);
    let mut pieces = cx.core.connections.take_pieces();
    let mut bytes = cx.out.take_bytes();
    let mut hints = Hints::default();
    let core = &*cx.core;
    let out = &mut bytes;
    0i32.put(out);
    highwater_wire::header::encode_response_header(
        request.api_key,
        request.version,
        request.correlation_id,
        out,
    );
    core.throttle_ms(&request).put(out);
    put_error(out, result.as_ref().err());
    if is_fetch || request.version >= 2 {
        result
            .as_ref()
            .map_or(0, |_| {
                core.image
                    .group_number(&core.node.config, &group, &LOCK_DURATION)
            })
            .put(out);
    }
    put_list(
        out,
        Vec::from_iter(rows.chunk_by(|((a, _), _), ((b, _), _)| a == b)),
        |out, rows| {
            let (&(topic, _), _) = rows[0];
            topic.put(out);
            put_list(out, rows, |out, ((_, number), it)| {
                number.put(out);
                if is_fetch {
                    put_error(out, it.error.map(Rejection::from).as_ref());
                }
                put_error(out, it.unacknowledged.as_ref());
                let leader = it
                    .error
                    .or(it.unacknowledged.as_ref().map(|it| it.code))
                    .and_then(|code| hints.leader(core, (topic, "", *number), code));
                leader.map_or(-1, |it| it.leader_id).put(out);
                leader.map_or(-1, |it| it.leader_epoch).put(out);
                put_no_tags(out);
                if is_fetch {
                    put_delivery(out, &mut pieces, &it.delivery);
                }
                put_no_tags(out);
            });
            put_no_tags(out);
        },
    );
    put_endpoints(out, core, &request, hints);
    put_no_tags(out);
    pieces.push(SendPiece::Bytes(bytes));
    complete(cx, &request, pieces);
}

fn put_endpoints(out: &mut Vec<u8>, core: &Core, request: &Request, hints: Hints) {
    hints.with_endpoints(core, request, |all| {
        put_list(out, all, |out, it| {
            it.node_id.put(out);
            put_text(out, it.host);
            i32::from(it.port).put(out);
            put_text(out, it.rack);
            put_no_tags(out);
        })
    });
}

fn complete(cx: &mut QueueContext<'_>, request: &Request, mut pieces: Vec<SendPiece>) {
    let length = pieces.iter().map(SendPiece::len).sum::<usize>() as u32 - 4;
    let SendPiece::Bytes(head) = &mut pieces[0] else {
        unreachable!("the header comes first")
    };
    head[..4].copy_from_slice(&length.to_be_bytes());
    cx.core.connections.complete(
        request.connection,
        request.sequence,
        Answer::Many(pieces),
        cx.out,
    );
}
