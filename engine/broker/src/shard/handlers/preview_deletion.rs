//! PreviewDeletion (private, key 10010): counts the records that a change would delete.
//!
//! The response has a row for each partition that the change affects, or for those of them that the request
//! lists. A row of a partition that is led elsewhere names its leader, whom the client asks next.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::{ErrorCode, Now};
use highwater_meta::change::{ChangeError, ConfigChange, ConfigOperation, ConfigTarget};
use highwater_meta::controller::floor;
use highwater_meta::controller::preview::impact_of;
use highwater_meta::image::Topic;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::preview_action::{
    BROKER_SETTINGS, DELETE_RECORDS, DELETE_TOPIC, TOPIC_SETTINGS,
};
use highwater_wire::preview_deletion::{
    PreviewDeletionRequest, PreviewDeletionResponse, PreviewedPartition,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code, check_entries};
use crate::base::message::{Query, QueryResult};
use crate::base::preview::Proposal;
use crate::base::request::Arrived;
use crate::core::Core;
use crate::core::access::Access;
use crate::core::gather::{Finish, Replies};
use crate::parts::query::TopicQuery;

const HIDDEN_TOPICS: &str = "the change affects topics that you may not describe";
const FOLLOWS_SOURCE: &str = "the copy takes on the retention of its source; `highwater mirror create \
     --replace --follow-source --dry-run` counts what that deletes";

/// What the metadata says of a change, before any partition has been asked.
#[derive(Default)]
struct Plan {
    now: Now,
    error: Option<ChangeError>,
    rejection: Option<String>,
    /// Why the change may delete more than the rows show.
    uncounted: Option<&'static str>,
    deletes_topic: bool,
    /// The topic and partition of each query.
    rows: Vec<(Arc<str>, i32)>,
}

type Affected<'a> = Vec<(&'a Topic, Proposal)>;

fn failure(code: ErrorCode) -> ChangeError {
    ChangeError::new(code, code.message())
}

impl Plan {
    fn affected<'a>(
        &mut self,
        access: Access<'a>,
        request: &PreviewDeletionRequest<'_>,
    ) -> Result<Affected<'a>, ChangeError> {
        let name = request.name;
        let topic = || {
            let id = access.topic(name).map_err(failure)?.id;
            access
                .core
                .image
                .topic(id)
                .ok_or(failure(ErrorCode::UnknownTopicOrPartition))
        };
        // A preview of settings reveals the present ones.
        let describe = |kind, name| {
            access
                .require(Operation::DescribeConfigs, kind, name)
                .map_err(failure)
        };

        match request.action {
            TOPIC_SETTINGS => {
                describe(ResourceType::Topic, name)?;
                self.reconfigured(access, ConfigTarget::Topic(name.to_owned()), request)
            }
            BROKER_SETTINGS => {
                describe(ResourceType::Cluster, CLUSTER)?;
                self.reconfigured(access, ConfigTarget::Broker(name.to_owned()), request)
            }
            DELETE_TOPIC => {
                let topic = topic()?;
                self.deletes_topic = true;
                self.rejection = floor::check_deletion(topic)
                    .err()
                    .map(|error| error.message);
                // An attached topic has no records of its own.
                let has_records = !topic.config.is_attached;
                Ok(Vec::from_iter(
                    has_records.then_some((topic, Proposal::DeleteTopic)),
                ))
            }
            DELETE_RECORDS => Ok(vec![(topic()?, Proposal::DeleteRecords { before: -1 })]),
            action => Err(ChangeError::new(
                ErrorCode::InvalidRequest,
                format!("action is {action}; allowed is {TOPIC_SETTINGS} to {DELETE_RECORDS}"),
            )),
        }
    }

    fn reconfigured<'a>(
        &mut self,
        access: Access<'a>,
        target: ConfigTarget,
        request: &PreviewDeletionRequest<'_>,
    ) -> Result<Affected<'a>, ChangeError> {
        let operations = request.settings.iter().map(|setting| {
            let operation = setting
                .value
                .map_or(ConfigOperation::Delete, |_| ConfigOperation::Set);
            (
                setting.key.to_owned(),
                operation,
                setting.value.map(String::from),
            )
        });
        let change = ConfigChange {
            target,
            operations: operations.collect(),
            replace: false,
        };
        let broker_ids = Vec::from_iter(access.core.node.brokers().iter().map(|broker| broker.id));
        let impact = impact_of(change, &access.core.image, &broker_ids)?;

        self.uncounted = impact.follows_source.then_some(FOLLOWS_SOURCE);
        let mut affected = Vec::new();
        for (topic, tightening) in impact.topics {
            if access.sees(ResourceType::Topic, &topic.name) {
                affected.push((topic, Proposal::Settings(tightening)));
            } else {
                self.uncounted = Some(HIDDEN_TOPICS);
            }
        }
        Ok(affected)
    }

    fn queries(
        &mut self,
        access: Access<'_>,
        request: &PreviewDeletionRequest<'_>,
    ) -> Result<Vec<TopicQuery>, ChangeError> {
        let mut listed: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
        for row in request.partitions.iter().flat_map(|rows| rows.iter()) {
            listed
                .entry(row.topic)
                .or_default()
                .insert(row.partition_index, row.before);
        }

        let mut queries = Vec::new();
        for (topic, proposal) in self.affected(access, request)? {
            let id = access.topic_id(&topic.name);
            let offsets = match request.partitions {
                Some(_) => listed.remove(&*topic.name).unwrap_or_default(),
                None => (0..topic.partitions as i32)
                    .map(|partition| (partition, -1))
                    .collect(),
            };
            for (partition, offset) in offsets {
                let mut proposal = Box::new(proposal);
                if let Proposal::DeleteRecords { before } = &mut *proposal {
                    *before = offset;
                }
                self.rows.push((Arc::clone(&topic.name), partition));
                queries.push((
                    id,
                    partition,
                    Query::Preview {
                        proposal,
                        now: self.now,
                    },
                ));
            }
        }
        Ok(queries)
    }
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let request = arrived.decode(PreviewDeletionRequest::parse)?;
    check_entries([
        request.settings.len(),
        request.partitions.map_or(0, |rows| rows.len()),
    ])?;

    let mut plan = Plan {
        now: cx.now,
        ..Plan::default()
    };
    let queries = plan
        .queries(cx.core.access(&arrived.request), &request)
        .unwrap_or_else(|error| {
            plan.error = Some(error);
            Vec::new()
        });

    let finish: Finish<QueryResult> =
        Box::new(move |core, out, held, replies| held.respond(core, out, encode, &(plan, replies)));
    cx.queries.gather_for(
        cx.core,
        cx.policies,
        arrived.hold(),
        finish,
        queries,
        cx.out,
    );
    Ok(())
}

fn leader_of(core: &Core, topic: &str, partition: i32) -> Option<i32> {
    core.leading_broker(
        core.image.topic_by_name(topic)?,
        u32::try_from(partition).ok()?,
    )
}

fn encode(to: Respond<'_>, (plan, replies): &(Plan, Replies<QueryResult>)) -> Encoded {
    let mut rejection = plan.rejection.as_deref();
    let mut rows = Vec::with_capacity(plan.rows.len());
    for ((topic, partition), reply) in plan.rows.iter().zip(replies.iter()) {
        let mut row = PreviewedPartition {
            topic,
            partition_index: *partition,
            ..Default::default()
        };
        if let QueryResult::Forecast(forecast) = reply {
            row.start = forecast.start.0;
            row.new_start = forecast.new_start.0;
            row.restorable_end = forecast.restorable_end.0;
            row.is_upper_bound = forecast.is_upper_bound;
            rejection = rejection.or(forecast.rejection.as_deref());
        } else if let QueryResult::Error(code) = *reply {
            row.error_code = as_code(code);
            if code == ErrorCode::NotLeaderOrFollower {
                row.leader_id = leader_of(to.core, topic, *partition).unwrap_or(-1);
            }
        } else {
            row.error_code = as_code(ErrorCode::UnknownServerError);
        }
        rows.push(row);
    }

    let undo_hours = to.core.node.config.delete_retention_hours as i64;
    let response = PreviewDeletionResponse {
        error_code: plan.error.as_ref().map_or(0, |error| as_code(error.code)),
        error_message: plan.error.as_ref().map(|error| error.message.as_str()),
        now_ms: plan.now.wall_ms,
        undo_hours,
        // Only a standalone node restores a topic from its quarantine.
        is_quarantined: plan.deletes_topic && undo_hours > 0 && to.core.cluster.is_none(),
        rejection,
        uncounted: plan.uncounted,
        partitions: Array::from(&rows),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
