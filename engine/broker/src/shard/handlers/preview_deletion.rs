//! PreviewDeletion (private, key 10010): counts the records that a change would delete.
//!
//! The response has a row for each partition that the change affects, or for those of them that the request
//! lists. A row of a partition that is led elsewhere names its leader, whom the client asks next.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::{ErrorCode, Now, TopicId};
use highwater_meta::change::{ChangeError, ConfigChange, ConfigOperation, ConfigTarget};
use highwater_meta::controller::floor;
use highwater_meta::controller::preview::{NewDefaults, impact_of};
use highwater_meta::image::Topic;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::array::UnreadArray;
use highwater_wire::preview_action::{
    BROKER_SETTINGS, DELETE_RECORDS, DELETE_TOPIC, TOPIC_SETTINGS,
};
use highwater_wire::preview_deletion::{
    PreviewDeletionRequest, PreviewDeletionResponse, PreviewedPartition, ProposedPartition,
};
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::preview::Proposal;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::{Access, Permit};
use crate::parts::long_responses::{Rows, Slice};
use crate::parts::query::{QUERIES_MAX, TopicQuery};

/// The partitions that one slice queries, or reads from the request.
const SLICE_PARTITIONS: usize = 256;
/// Working out a topic's new settings takes as long as querying this many partitions.
const TOPIC_COST: usize = 4;
/// The memory of a partition, until it is encoded and afterwards.
const ROW_BYTES: usize = 64;
/// The same for one that the request lists, which may have a topic and a map of its own.
const LISTED_ROW_BYTES: usize = 320;

const HIDDEN_TOPICS: &str = "the change affects topics that you may not describe";
const FOLLOWS_SOURCE: &str = "the copy takes on the retention of its source; `highwater mirror create \
     --replace --follow-source --dry-run` counts what that deletes";

/// What the metadata says of a change, and the partitions that have yet to be asked.
#[derive(Default)]
struct Plan {
    now: Now,
    error: Option<ChangeError>,
    rejection: Option<String>,
    /// Why the change may delete more than the rows show.
    uncounted: Option<&'static str>,
    deletes_topic: bool,
    /// The partitions of the request. All of them move to `listed` before the first query.
    unread: UnreadArray,
    /// By topic and partition, the offset for DeleteRecords. `None` stands for all partitions.
    listed: Option<BTreeMap<String, BTreeMap<i32, i64>>>,
    lists_too_many: bool,
    current: Option<Affected>,
    /// New defaults, until they have been tried on all topics, and the name of the last one tried.
    defaults: Option<(NewDefaults, Arc<str>)>,
    /// The topic and partition of each query of the current slice.
    rows: Vec<(Arc<str>, i32)>,
}

/// A topic whose partitions are being queried. All its slices use one id, even if its name is reused.
struct Affected {
    name: Arc<str>,
    id: Result<Permit<TopicId>, ErrorCode>,
    proposal: Proposal,
    /// Its partitions that are left, unless the request lists some.
    partitions: Range<i32>,
}

fn failure(code: ErrorCode) -> ChangeError {
    ChangeError::new(code, code.message())
}

impl Plan {
    fn begin(
        &mut self,
        access: Access<'_>,
        request: &PreviewDeletionRequest<'_>,
    ) -> Result<(), ChangeError> {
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
                if !topic.config.is_attached {
                    self.begin_topic(access, topic, Proposal::DeleteTopic);
                }
                Ok(())
            }
            DELETE_RECORDS => {
                self.begin_topic(access, topic()?, Proposal::DeleteRecords { before: -1 });
                Ok(())
            }
            action => Err(ChangeError::new(
                ErrorCode::InvalidRequest,
                format!("action is {action}; allowed is {TOPIC_SETTINGS} to {DELETE_RECORDS}"),
            )),
        }
    }

    fn reconfigured(
        &mut self,
        access: Access<'_>,
        target: ConfigTarget,
        request: &PreviewDeletionRequest<'_>,
    ) -> Result<(), ChangeError> {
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
        self.defaults = impact.defaults.map(|it| (it, Arc::default()));
        if let Some((topic, tightening)) = impact.topic {
            self.begin_topic(access, topic, Proposal::Settings(tightening));
        }
        Ok(())
    }

    fn begin_topic(&mut self, access: Access<'_>, topic: &Topic, proposal: Proposal) {
        if matches!(proposal, Proposal::Settings(_))
            && !access.sees(ResourceType::Topic, &topic.name)
        {
            self.uncounted = Some(HIDDEN_TOPICS);
            return;
        }
        self.current = Some(Affected {
            name: Arc::clone(&topic.name),
            id: match self.lists_too_many {
                true => Err(ErrorCode::InvalidRequest),
                false => access.topic_id(&topic.name),
            },
            proposal,
            partitions: 0..topic.partitions as i32,
        });
    }

    /// Tries the new defaults on one more topic.
    fn try_next_topic(&mut self, access: Access<'_>) {
        let Some((defaults, last)) = self.defaults.take() else {
            return;
        };
        let Some(topic) = access
            .core
            .image
            .topics_from(&last)
            .find(|it| it.name != last)
        else {
            return;
        };
        if let Some(tightening) = defaults.tightening(topic) {
            self.begin_topic(access, topic, Proposal::Settings(tightening));
        }
        self.defaults = Some((defaults, Arc::clone(&topic.name)));
    }

    /// The query for the next partition of the current topic.
    fn next_query(&mut self) -> Option<TopicQuery> {
        let topic = self.current.as_mut()?;
        let (partition, before) = match &mut self.listed {
            Some(listed) => listed.get_mut(&*topic.name)?.pop_first()?,
            None => (topic.partitions.next()?, -1),
        };
        let proposal = Box::new(match topic.proposal {
            Proposal::DeleteRecords { .. } => Proposal::DeleteRecords { before },
            Proposal::Settings(_) | Proposal::DeleteTopic => topic.proposal,
        });

        self.rows.push((Arc::clone(&topic.name), partition));
        let now = self.now;
        Some((topic.id, partition, Query::Preview { proposal, now }))
    }

    fn end_topic(&mut self) {
        if let (Some(topic), Some(listed)) = (self.current.take(), &mut self.listed) {
            listed.remove(&*topic.name);
        }
    }

    /// The expected memory of the request and its response.
    fn expected_bytes(&self, core: &Core) -> usize {
        let rows = match (&self.listed, &self.defaults) {
            (Some(_), _) => 0,
            (None, Some(_)) => core.image.partition_count(),
            (None, None) => self.current.as_ref().map_or(0, |it| it.partitions.len()),
        };
        2 * self.unread.bytes() + self.unread.len() * LISTED_ROW_BYTES + (1 + rows) * ROW_BYTES
    }
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let request = arrived.decode(PreviewDeletionRequest::parse)?;

    let unread = request.partitions.map(UnreadArray::of).unwrap_or_default();
    let mut plan = Box::new(Plan {
        now: cx.now,
        listed: request.partitions.map(|_| BTreeMap::new()),
        lists_too_many: unread.len() > QUERIES_MAX,
        unread,
        ..Plan::default()
    });
    plan.error = plan.begin(cx.core.access(&arrived.request), &request).err();

    let bytes = plan.expected_bytes(cx.core);
    cx.long_responses
        .begin(cx.core, arrived.request, plan, bytes);
    Ok(())
}

fn leader_of(core: &Core, topic: &str, partition: i32) -> Option<i32> {
    core.leading_broker(
        core.image.topic_by_name(topic)?,
        u32::try_from(partition).ok()?,
    )
}

impl Rows for Plan {
    fn next_queries(&mut self, core: &Core, request: &Request) -> Vec<TopicQuery> {
        let (mut queries, mut cost) = (Vec::new(), 0);
        while cost < SLICE_PARTITIONS && !self.is_empty() {
            if let Some(row) = self.unread.pop::<ProposedPartition<'_>>() {
                let topic = self
                    .listed
                    .get_or_insert_default()
                    .entry(row.topic.to_owned());
                topic.or_default().insert(row.partition_index, row.before);
                cost += 1;
            } else if let Some(query) = self.next_query() {
                queries.push(query);
                cost += 1;
            } else {
                self.end_topic();
                self.try_next_topic(core.access(request));
                cost += TOPIC_COST;
            }
        }
        queries
    }

    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        replies: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let mut slice = Slice::default();
        for ((topic, partition), reply) in std::mem::take(&mut self.rows).iter().zip(replies) {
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
                if self.rejection.is_none() {
                    self.rejection = forecast.rejection.as_deref().map(String::from);
                }
            } else if let QueryResult::Error(code) = *reply {
                row.error_code = as_code(code);
                if code == ErrorCode::NotLeaderOrFollower {
                    row.leader_id = leader_of(core, topic, *partition).unwrap_or(-1);
                }
            } else {
                row.error_code = as_code(ErrorCode::UnknownServerError);
            }
            slice.push(request, &row)?;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.current.is_none() && self.defaults.is_none()
    }

    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let rows = vec![PreviewedPartition::default(); count];
        let undo_hours = core.image.shared().bucket_undo_hours() as i64;
        let response = PreviewDeletionResponse {
            error_code: self.error.as_ref().map_or(0, |error| as_code(error.code)),
            error_message: self.error.as_ref().map(|error| error.message.as_str()),
            now_ms: self.now.wall_ms,
            undo_hours,
            // Only a standalone node restores a topic from its quarantine.
            is_quarantined: self.deletes_topic && undo_hours > 0 && core.cluster.is_none(),
            rejection: self.rejection.as_deref(),
            uncounted: self.uncounted,
            partitions: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
