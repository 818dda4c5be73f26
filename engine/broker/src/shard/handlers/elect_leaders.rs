//! ElectLeaders (key 43): the preferred replicas lead, or any replica where none does (KIP-183, KIP-460).
//!
//! The answer says that it is decided; a leader hands over within milliseconds then, or keeps leading when
//! the preferred replica is gone. An unclean election takes a second.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_meta::change::{Change, ChangeOutcome, Changed};
use highwater_wire::Array;
use highwater_wire::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;
use crate::core::Core;

/// A partition by the name of its topic.
type Place = (String, i32);
/// What came of it: an error, and why.
type Outcome = Result<(), (ErrorCode, String)>;

/// Election type of replicas that may lack committed records.
const UNCLEAN: i8 = 1;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ElectLeadersRequest::parse)?;
    let is_unclean = decoded.election_type == UNCLEAN;
    let partitions = match decoded.topic_partitions {
        Some(_) => named_by(&decoded),
        None => all_in_need(cx.core, is_unclean),
    };
    let change = match is_unclean {
        true => Change::ElectUncleanLeaders { partitions },
        false => Change::ElectPreferredLeaders { partitions },
    };
    owners.request_change(cx, arrived, encode, change, Some(decoded.timeout_ms));
    Ok(())
}

fn named_by(decoded: &ElectLeadersRequest<'_>) -> Vec<Place> {
    let mut partitions = Vec::new();
    for topic in decoded.topic_partitions.unwrap_or_default().iter() {
        let numbers = topic.partitions.iter();
        partitions.extend(numbers.map(|number| (topic.topic.to_owned(), number)));
    }
    partitions
}

/// The partitions without a leader, and for a preferred election those that another replica leads.
fn all_in_need(core: &Core, is_unclean: bool) -> Vec<Place> {
    let mut partitions = Vec::new();
    for topic in core.image.topics_by_name() {
        for number in 0..topic.partitions {
            let assignment = core.image.cluster.partition(topic.partition(number));
            let is_led_by_another = assignment.is_some_and(|it| {
                it.leader.map(|leader| leader.node) != it.target.nodes.first().copied()
            });
            if core.leading_broker(topic, number).is_none() || is_led_by_another && !is_unclean {
                partitions.push((topic.name.to_string(), number as i32));
            }
        }
    }
    partitions
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(ElectLeadersRequest::parse);
    let denial = to.core.access(&to.held.request).to_cluster().err();
    let results = match decoded.topic_partitions {
        Some(_) => {
            let outcomes = outcome.iter().map(|result| match result {
                Ok(_) => Ok(()),
                Err(error) => Err((error.code, error.message.clone())),
            });
            named_by(&decoded).into_iter().zip(outcomes).collect()
        }
        None if denial.is_some() => Vec::new(),
        None => results_of_all(to.core, outcome, decoded.election_type == UNCLEAN),
    };
    encode_results(results, denial, to.version, to.bytes)
}

/// For a request that names no partitions. As in Kafka, those that needed no election are omitted.
fn results_of_all(core: &Core, outcome: &ChangeOutcome, is_unclean: bool) -> Vec<(Place, Outcome)> {
    let (mut results, mut failure) = (BTreeMap::new(), None);
    for result in outcome {
        match result {
            Ok(Changed::HandedOver { topic, partition }) => {
                results.insert((topic.clone(), *partition), Ok(()));
            }
            Err(error) if error.code != ErrorCode::ElectionNotNeeded => failure = Some(error.code),
            _ => {}
        }
    }

    // The controller's errors do not carry their partitions, which are those that are still in need.
    if let Some(code) = failure {
        let message = "no leader was elected; name this partition in an election to get the reason";
        for place in all_in_need(core, is_unclean) {
            results
                .entry(place)
                .or_insert_with(|| Err((code, message.to_owned())));
        }
    }
    results.into_iter().collect()
}

fn encode_results(
    results: Vec<(Place, Outcome)>,
    denial: Option<ErrorCode>,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let mut topics: BTreeMap<&str, Vec<PartitionResult<'_>>> = BTreeMap::new();
    for ((topic, partition), outcome) in &results {
        let refused = outcome.as_ref().err();
        topics.entry(topic).or_default().push(PartitionResult {
            partition_id: *partition,
            error_code: refused.map_or(0, |it| as_code(it.0)),
            error_message: refused.map(|it| it.1.as_str()),
        });
    }
    let topics = topics
        .iter()
        .map(|(topic, partitions)| ReplicaElectionResult {
            topic,
            partition_result: Array::from(partitions),
        });
    let topics: Vec<ReplicaElectionResult<'_>> = topics.collect();
    let response = ElectLeadersResponse {
        error_code: denial.map_or(0, as_code),
        replica_election_results: Array::from(&topics),
        ..Default::default()
    };
    response.encode(version, bytes)
}
