//! ShareFetch (key 78) and ShareAcknowledge (key 79): checks a request, and passes it to its session.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::partitioning::partition_of_key;
use highwater_base::{CoreId, ErrorCode};
use highwater_groups::{Demand, GroupKind, Rejection};
use highwater_meta::config::group::RENEWS;
use highwater_wire::share_acknowledge::ShareAcknowledgeRequest;
use highwater_wire::share_fetch::ShareFetchRequest;
use highwater_wire::{ApiKey, DecodeError};

use super::Handled;
use crate::base::envelope::Address;
use crate::base::request::Arrived;
use crate::core::Core;
use crate::parts::context::Context;
use crate::parts::queues::mail::{QueueMail, ShareRequest, ShareResponse};
use crate::parts::queues::sessions::SESSION_PARTITIONS_MAX;
use crate::policies::quotas::fetch_bytes_max;
use crate::shard::Owners;
use crate::shard::handlers::acknowledgements::{AcknowledgedRange, read_acknowledgements};
use crate::shard::handlers::group_members::check_member;

fn check_partitions(counts: impl Iterator<Item = usize>) -> Handled {
    match counts.sum::<usize>() {
        ..=SESSION_PARTITIONS_MAX => Ok(()),
        found => Err(DecodeError::Invalid {
            field: "number of partitions",
            found: found as i64,
            allowed: "at most 20000 in a share session",
        }),
    }
}

fn new_request(
    core: &Core,
    arrived: &Arrived<'_>,
    ids: [Option<&str>; 2],
    epoch: i32,
) -> Box<ShareRequest> {
    let [group, member] = ids.map(|it| Arc::from(it.unwrap_or_default()));
    let account = core.connections.account(arrived.request.connection);
    Box::new(ShareRequest {
        account: account.expect("its request has just come").clone(),
        request: arrived.request,
        core: core.id,
        subject: core
            .access(&arrived.request)
            .caller()
            .map(|(_, it)| Arc::clone(it)),
        group,
        member,
        epoch,
        added: Vec::new(),
        forgotten: Vec::new(),
        acknowledgements: BTreeMap::new(),
        demand: Demand::default(),
        until_ns: 0,
    })
}

fn add_partition<'a>(
    core: &Core,
    to: &mut ShareRequest,
    partition: Address,
    ranges: impl Iterator<Item = AcknowledgedRange<'a>>,
    is_renewal: bool,
) {
    // This also writes the audit log. The session enforces the right to fetch.
    let permitted = core.access(&to.request).topic_or_id("", Some(partition.0));
    let renewal = if !is_renewal {
        Some((
            ErrorCode::InvalidRequest,
            "a renewal requires version 2 and is_renew_ack",
        ))
    } else if core.image.group_text(&to.group, &RENEWS) == "false" {
        Some((
            ErrorCode::InvalidRecordState,
            "share.renew.acknowledge.enable is false",
        ))
    } else {
        None
    };
    let mut read = read_acknowledgements(ranges, renewal);
    if to.request.api_key == ApiKey::ShareFetch && read.as_ref().is_ok_and(Vec::is_empty) {
        return;
    }
    if to.acknowledgements.contains_key(&partition) {
        read = Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "the partition is named more than once",
        ));
    }
    to.acknowledgements
        .insert(partition, permitted.map_err(Rejection::from).and(read));
}

fn check(core: &Core, it: &ShareRequest, flaw: Option<&str>) -> Result<(), Rejection> {
    check_member(core, &it.request, &it.group, GroupKind::Share)?;
    let lacks_id = it.group.is_empty() || it.member.is_empty();
    if let Some(why) = flaw.or(lacks_id.then_some("group_id and member_id must not be empty")) {
        return Err(Rejection::new(ErrorCode::InvalidRequest, why));
    }
    if it.epoch == 0 && it.request.api_key == ApiKey::ShareAcknowledge {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    Ok(())
}

fn submit(cx: &mut Context<'_>, it: Box<ShareRequest>, flaw: Option<&str>) {
    if let Err(rejection) = check(cx.core, &it, flaw) {
        return cx.queues.receive(QueueMail::Response(ShareResponse {
            request: it.request,
            group: it.group,
            result: Err(rejection),
        }));
    }
    let home = CoreId(partition_of_key(&it.member, cx.core.cores as u32) as u16);
    let connection = cx
        .core
        .connections
        .get_mut(it.request.connection)
        .expect("the request came on it just now");
    connection.expect_bytes(it.request.sequence, it.demand.bytes.min(1 << 20));
    if it.epoch == 0 {
        connection.client.session_cores.insert(home);
    }
    cx.queues
        .send(cx.core, home, QueueMail::Request(it), cx.out);
}

fn flaw_of(decoded: &ShareFetchRequest<'_>, request: &ShareRequest) -> Option<&'static str> {
    let limits = [
        decoded.max_bytes,
        decoded.min_bytes,
        decoded.max_records,
        decoded.max_wait_ms,
    ];
    let flaws = [
        (
            request.epoch == 0 && !request.acknowledgements.is_empty(),
            "a request that opens a session cannot acknowledge",
        ),
        (
            decoded.is_renew_ack && limits != [0; 4],
            "with is_renew_ack, the limits on bytes, records and time must be 0",
        ),
        (
            !(0..=1).contains(&decoded.share_acquire_mode),
            "share_acquire_mode must be 0 or 1",
        ),
    ];
    flaws
        .into_iter()
        .find_map(|(applies, why)| applies.then_some(why))
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ShareFetchRequest::parse)?;
    check_partitions(decoded.topics.iter().map(|it| it.partitions.len()))?;
    check_partitions(
        decoded
            .forgotten_topics_data
            .iter()
            .map(|it| it.partitions.len()),
    )?;
    let mut request = new_request(
        cx.core,
        arrived,
        [decoded.group_id, decoded.member_id],
        decoded.share_session_epoch,
    );
    for topic in decoded.topics {
        for row in topic.partitions {
            let partition = (topic.topic_id, row.partition_index);
            request.added.push(partition);
            let ranges = row
                .acknowledgement_batches
                .iter()
                .map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            add_partition(
                cx.core,
                &mut request,
                partition,
                ranges,
                decoded.is_renew_ack,
            );
        }
    }
    for topic in decoded.forgotten_topics_data {
        request
            .forgotten
            .extend(topic.partitions.iter().map(|it| (topic.topic_id, it)));
    }

    // A pause after a delivery could outlast its locks. So a worker over its quota pauses now, when it has
    // acknowledged its jobs, and gets no new ones.
    let is_throttled = decoded.max_records > 0
        && cx
            .policies
            .quotas
            .pause_for_charges(cx.core, &arrived.request);
    if request.epoch >= 0 && !is_throttled {
        request.until_ns = cx.now.plus_ms(decoded.max_wait_ms.max(0) as u64);
        request.demand = Demand {
            records: decoded.max_records.into(),
            bytes: fetch_bytes_max(cx.core, &arrived.request)
                .min(decoded.max_bytes.max(0) as usize),
            is_exact: decoded.share_acquire_mode == 1,
            ..Demand::default()
        };
    }
    let flaw = flaw_of(&decoded, &request);
    submit(cx, request, flaw);
    Ok(())
}

pub(super) fn handle_acknowledge(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(ShareAcknowledgeRequest::parse)?;
    check_partitions(decoded.topics.iter().map(|it| it.partitions.len()))?;
    let mut request = new_request(
        cx.core,
        arrived,
        [decoded.group_id, decoded.member_id],
        decoded.share_session_epoch,
    );
    for topic in decoded.topics {
        for row in topic.partitions {
            let partition = (topic.topic_id, row.partition_index);
            let ranges = row
                .acknowledgement_batches
                .iter()
                .map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            add_partition(
                cx.core,
                &mut request,
                partition,
                ranges,
                decoded.is_renew_ack,
            );
        }
    }
    submit(cx, request, None);
    Ok(())
}
