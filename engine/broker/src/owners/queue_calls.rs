//! Performs the calls of share groups at the leader that they have reached.

use highwater_base::record_batch::ATTRIBUTE_CODEC_MASK;
use highwater_base::{BatchHeader, ErrorCode};
use highwater_groups::{DeliveryState, QueueCall, ShareCommand};
use highwater_store::LogId;
use highwater_wire::compression::Codec;

use crate::base::envelope::Body;
use crate::base::log_facts::Tenant;
use crate::parts::context::Context;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::Ask;
use crate::parts::queues::mail::QueueMail;
use crate::policies::calls::Caller;
use crate::policies::guards::{Sender, Uncommitted};

/// Whether the caller has to see an error, instead of repeating the call.
pub(super) fn is_final(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound | ErrorCode::KafkaStorageError
    )
}

pub(super) fn perform(
    cx: &mut Context<'_>,
    caller: Caller,
    log: LogId,
    call: QueueCall,
) -> Result<(), ErrorCode> {
    let (group, command) = match call {
        QueueCall::Load {
            group,
            partition,
            leader_epoch,
            lease,
        } => (
            group,
            ShareCommand::Load {
                partition,
                leader_epoch,
                lease,
            },
        ),
        QueueCall::Save {
            group,
            partition,
            state,
        } => (group, ShareCommand::Save(partition, state)),
        QueueCall::Permit { group, request } => (group, ShareCommand::Permit(request)),
        QueueCall::Remind(reminder) => {
            cx.queues.receive(QueueMail::Reminded(reminder));
            cx.policies
                .calls
                .reply(cx.core, caller, Body::Data(Vec::new()), cx.out);
            return Ok(());
        }
        QueueCall::Append(batch) => return append(cx, caller, log, &batch),
        QueueCall::End => {
            cx.core.check_knows_end(log)?;
            let body = Body::Data(cx.core.store.committed_end(log).0.to_be_bytes().into());
            cx.policies.calls.reply(cx.core, caller, body, cx.out);
            return Ok(());
        }
    };
    let (all, mut cx) = cx.hosts();
    all.groups.serve_call(
        &mut cx,
        caller,
        ask::Share(group.to_string(), command).request(),
        |cx, caller, answer| {
            let body = match ask::Share::response(answer) {
                Ok(states) => Body::Data(states.values().flat_map(DeliveryState::encode).collect()),
                Err(code) => Body::Reply(Err(code)),
            };
            cx.calls.reply(cx.core, caller, body, cx.out);
        },
    );
    Ok(())
}

/// Appends dead letters. Like a marker's, their reply waits for the commit.
fn append(cx: &mut Context<'_>, caller: Caller, log: LogId, batch: &[u8]) -> Result<(), ErrorCode> {
    let sender = Sender::Coordinator(caller);
    let waiting = &mut cx.policies.guards.markers;
    if waiting
        .get(&log)
        .is_some_and(|all| all.iter().any(|it| it.sender == sender))
    {
        return Ok(());
    }
    let is_plain = |it: BatchHeader| {
        it.attributes & !ATTRIBUTE_CODEC_MASK == 0
            && Codec::from_attributes(it.attributes).is_some()
            && it.producer_id < 0
            && it.record_count > 0
            && it.last_offset_delta == it.record_count - 1
            && it.total_bytes() == batch.len()
            && it.verify_crc(batch).is_ok()
    };
    if cx.core.logs[log].tenant != Tenant::Clients || !BatchHeader::parse(batch).is_ok_and(is_plain)
    {
        return Err(ErrorCode::InvalidRequest);
    }
    if !cx.core.may_append(log) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    cx.core.check_writable(log)?;
    if cx.core.imports(log) {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    let appended = cx
        .core
        .append(cx.now, log, batch)
        .map_err(|_| ErrorCode::KafkaStorageError)?;
    waiting.entry(log).or_default().push_back(Uncommitted {
        end: appended.next_offset,
        sender,
    });
    Ok(())
}
