//! CreatePartitions (key 37): more partitions for existing topics (KIP-195).

use std::collections::BTreeSet;

use highwater_meta::change::{Change, ChangeOutcome};
use highwater_wire::Array;
use highwater_wire::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_answer};
use crate::base::request::Arrived;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(CreatePartitionsRequest::parse)?;
    let topics = decoded
        .topics
        .iter()
        .map(|topic| {
            let assignments = topic.assignments.map(|assignments| {
                assignments
                    .iter()
                    .map(|one| one.broker_ids.iter().collect())
                    .collect()
            });
            (topic.name.to_string(), topic.count, assignments)
        })
        .collect();
    let change = Change::CreatePartitions {
        topics,
        validate_only: decoded.validate_only,
    };
    owners.request_change(cx, arrived, encode, change, Some(decoded.timeout_ms));
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(CreatePartitionsRequest::parse);
    let mut answered = BTreeSet::new();
    let results: Vec<CreatePartitionsTopicResult<'_>> = decoded
        .topics
        .iter()
        .zip(outcome)
        .filter(|(topic, _)| answered.insert(topic.name))
        .map(|(topic, result)| {
            let (error_code, error_message) = as_answer(result);
            CreatePartitionsTopicResult {
                name: topic.name,
                error_code,
                error_message,
                ..Default::default()
            }
        })
        .collect();
    let response = CreatePartitionsResponse {
        results: Array::from(&results),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
