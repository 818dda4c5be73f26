//! WriteTxnMarkers (key 27): an operator aborts a hanging transaction (KIP-664). Only coordinators commit.

use highwater_base::ErrorCode;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_wire::Array;
use highwater_wire::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use serde_json::json;

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::message::{Query, QueryResult};
use crate::base::request::Arrived;
use crate::core::audit::ChangeLog;
use crate::core::gather::Replies;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(WriteTxnMarkersRequest::parse)?;
    let mut queries = Vec::new();
    let mut log = ChangeLog::of(cx.core.access(&arrived.request));
    for it in decoded.markers {
        let marker = Marker {
            producer: ProducerEpoch::new(it.producer_id, it.producer_epoch),
            outcome: Outcome::Abort,
            coordinator_epoch: it.coordinator_epoch,
        };
        for topic in it.topics {
            let id = if it.transaction_result {
                cx.core
                    .access(&arrived.request)
                    .to_cluster()
                    .and(Err(ErrorCode::InvalidRequest))
            } else {
                cx.core.access(&arrived.request).topic_id(topic.name)
            };
            for partition in topic.partition_indexes {
                log.add(id.err(), || {
                    json!({
                        "topic": topic.name, "partition": partition, "producer_id": it.producer_id,
                    })
                });
                queries.push((id, partition, Query::Abort(marker)));
            }
        }
    }
    log.finish();
    cx.query(arrived.hold(), encode, queries, None);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(WriteTxnMarkersRequest::parse);
    let mut codes = replies.iter().map(|it| {
        let QueryResult::Error(code) = it else {
            unreachable!("an abort gets a code")
        };
        code.code()
    });
    let row = |(partition_index, error_code)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code,
    };
    let rows: Vec<Vec<_>> = decoded
        .markers
        .iter()
        .flat_map(|it| it.topics)
        .map(|it| {
            it.partition_indexes
                .iter()
                .zip(&mut codes)
                .map(row)
                .collect()
        })
        .collect();
    let mut rows = rows.iter();
    let topics: Vec<Vec<_>> = decoded
        .markers
        .iter()
        .map(|marker| {
            marker
                .topics
                .iter()
                .zip(&mut rows)
                .map(|(it, rows)| WritableTxnMarkerTopicResult {
                    name: it.name,
                    partitions: rows.into(),
                })
                .collect()
        })
        .collect();
    let markers: Vec<_> = decoded
        .markers
        .iter()
        .zip(&topics)
        .map(|(it, topics)| WritableTxnMarkerResult {
            producer_id: it.producer_id,
            topics: topics.into(),
        })
        .collect();
    let response = WriteTxnMarkersResponse {
        markers: Array::from(&markers),
    };
    response.encode(to.version, to.bytes)
}
