//! Consumer groups. The coordinator has a group's offsets, and the partitions' leaders work out their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use highwater_client::calls::{
    self, DescribeConsumerGroup, DescribeGroup, DescribeShareGroup, DescribeStreamsGroup,
    GENERATION_NONE, OffsetCommit, ResetShareOffsets,
};
use highwater_client::group::TopicPartition;
use highwater_ops::figures::{CommittedOffset, GroupFigures, QueueFigures};
use highwater_ops::inspection::{Found, Inspect};
use highwater_ops::{Answer, Question, collect, group_walk};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Done, listing};
use crate::MATCHING;
use crate::arguments::{Arguments, containing};
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};
use crate::lag_history::{self, Point};

/// Once a node has listed this many offsets for a request, the lag of its other groups stays unknown.
const OFFSETS_MAX: usize = 10_000;
const TREND_SAMPLES: usize = 3;
/// For this long, a walk through the groups leaves the cores a pause after each page.
const PACED_FOR: Duration = Duration::from_millis(200);

/// Topic, partition and committed offset.
type Position = (String, u32, i64);
/// In records and in milliseconds.
pub(crate) type Lag = [Option<i64>; 2];

#[derive(Serialize, Deserialize)]
pub(crate) struct GetLags {
    offsets: Vec<Position>,
}

#[derive(Clone, Serialize)]
pub(crate) struct GetNames {
    search: String,
    topic: Option<String>,
    skip: i32,
    limit: usize,
}

impl GetNames {
    pub fn of(it: &Arguments) -> Outcome<GetNames> {
        Ok(GetNames {
            search: it.or_default("search")?,
            topic: it.get("topic")?,
            skip: it.int("skip", Some(0))?,
            limit: it.limit()?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Names {
    names: BTreeSet<String>,
    total: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetSummaries {
    /// How much of the history of the lag to include.
    #[serde(default)]
    samples: usize,
    groups: Vec<String>,
    topic: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    group: String,
    state: String,
    member_count: u64,
    offsets: Vec<Position>,
    is_partial: bool,
    #[serde(default)]
    protocol_type: String,
    /// Of a share group, for each of `offsets`.
    #[serde(default)]
    queues: Vec<QueueFigures>,
    /// With ages instead of times, because the browser's clock may differ.
    #[serde(default)]
    lag_history: Vec<Point>,
}

impl Summary {
    fn rows(
        &self,
        lags: &BTreeMap<Position, Lag>,
    ) -> BTreeMap<&Position, (Lag, Option<&QueueFigures>)> {
        let rows = self.offsets.iter().enumerate().map(|(index, at)| {
            let [records, ms] = lags[at];
            let queue = self.queues.get(index);
            let finished = queue.map_or(0, |it| it.finished);
            (
                at,
                (
                    [records.map(|it| it.saturating_sub(finished).max(0)), ms],
                    queue,
                ),
            )
        });
        rows.collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetMembers {
    #[serde(default)]
    protocol_type: String,
    group: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Member {
    member: String,
    instance: Option<String>,
    client_id: String,
    host: String,
    assigned: Vec<(String, i32)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reset {
    #[serde(default)]
    is_queue: bool,
    group: String,
    topic: String,
    offsets: Vec<(i32, i64)>,
}

async fn lags(caller: &Caller, positions: Vec<Position>) -> Outcome<BTreeMap<Position, Lag>> {
    let (layout, mut lags) = (caller.layout().await?, BTreeMap::new());
    lags.extend(positions.into_iter().map(|it| (it, Lag::default())));
    let leader = |it: &Position| layout.topics.get(&it.0)?.get(it.1 as usize)?.leader;
    let led_by = |node| GetLags {
        offsets: Vec::from_iter(lags.keys().filter(|it| leader(it) == Some(node)).cloned()),
    };
    let found = caller.on_all(&led_by).await?;
    for (node, result) in &found.results {
        for ((_, lag), row) in lags
            .iter_mut()
            .filter(|it| leader(it.0) == Some(*node))
            .zip(result)
        {
            *lag = *row;
        }
    }
    Ok(lags)
}

pub(super) async fn lags_here(caller: &Caller, it: GetLags) -> Outcome<Vec<Lag>> {
    let committed = it
        .offsets
        .into_iter()
        .map(|(topic, partition, offset)| CommittedOffset {
            topic,
            partition,
            offset,
            ..Default::default()
        });
    let mut all = [GroupFigures {
        committed: committed.collect(),
        ..Default::default()
    }];
    group_walk::add_lags(&caller.view, &mut all).await?;
    let lags = all[0].committed.iter().map(|it| [it.lag, it.lag_ms]);
    Ok(lags.collect())
}

/// The sum in records and the maximum in time, of the partitions whose lag is known.
fn summary(group: &Summary, lags: &BTreeMap<Position, Lag>) -> Value {
    let own = Vec::from_iter(group.rows(lags).into_values().map(|(lag, _)| lag));
    let sum =
        |of: fn(&QueueFigures) -> i64| group.queues.iter().map(of).reduce(i64::saturating_add);
    json!({
        "group": group.group, "state": group.state, "member_count": group.member_count,
        "protocol_type": group.protocol_type, "lag_history": group.lag_history,
        "in_flight": sum(|it| it.in_flight), "redeliveries": sum(|it| it.redeliveries),
        "lag": own.iter().filter_map(|it| it[0]).reduce(i64::saturating_add),
        "lag_ms": own.iter().filter_map(|it| it[1]).max(),
        "lag_is_partial": group.is_partial || own.iter().any(|it| it[0].is_none()),
    })
}

pub(super) async fn list(caller: &Caller, it: &Arguments) -> Outcome {
    if !it.0["topic"].is_null() {
        caller.topic(it).await?;
    }
    let wanted = GetNames::of(it)?;
    let names = caller.on_all(&|_| wanted.clone()).await?;
    let (mut coordinators, mut total) = (BTreeMap::new(), 0);
    for (node, found) in &names.results {
        coordinators.extend(found.names.iter().map(|name| (name, *node)));
        total = found.total.saturating_add(total);
    }
    let page = it.page(coordinators.into_iter())?.0;
    let of_node = |node| GetSummaries {
        samples: TREND_SAMPLES,
        groups: Vec::from_iter(page.iter().filter(|it| it.1 == node).map(|it| it.0.clone())),
        topic: wanted.topic.clone(),
    };
    let groups = caller.on_all(&of_node).await?;
    let all = || groups.results.values().flatten();
    let lags = lags(caller, all().flat_map(|it| it.offsets.clone()).collect()).await?;
    let listed = page
        .iter()
        .filter_map(|(name, _)| all().find(|it| it.group == **name))
        .map(|it| summary(it, &lags))
        .collect();
    let warnings = [names.warnings, groups.warnings].concat();
    Ok(listing(listed, total, &warnings))
}

/// The first names, up to the end of the requested page.
pub(super) async fn names_here(caller: &Caller, it: GetNames) -> Outcome<Names> {
    let (matches, wanted) = (containing(&it.search), it.skip as usize + it.limit);
    let (mut names, mut total, began) = (BTreeSet::new(), 0, Instant::now());
    for core in caller.console.cores()? {
        let mut after = None;
        loop {
            let Found::GroupNames(page, next) = caller
                .console
                .inspect(core, Inspect::GroupNames(after, it.topic.clone()))
                .await?
            else {
                unreachable!("{MATCHING}")
            };
            for name in page
                .into_iter()
                .filter(|it| matches(it) && caller.sees_group(it))
            {
                total += 1;
                if names.insert(name) && names.len() > wanted {
                    names.pop_last();
                }
            }
            after = next;
            if after.is_none() {
                break;
            }
            if began.elapsed() < PACED_FOR {
                tokio::time::sleep(crate::cache::PAUSE).await;
            }
        }
    }
    Ok(Names { names, total })
}

/// Those of the groups that this node coordinates and the caller may see.
pub(super) async fn summaries_here(caller: &Caller, it: GetSummaries) -> Outcome<Vec<Summary>> {
    let (topic, mut found, mut room) = (it.topic, Vec::new(), OFFSETS_MAX);
    for group in it.groups {
        for answer in collect::query_all(&caller.view, &Question::Group { group }).await? {
            let Answer::Group(Some(group)) = answer else {
                continue;
            };
            let offsets = group
                .committed
                .iter()
                .filter(|it| topic.as_ref().is_none_or(|topic| it.topic == *topic));
            let queues = offsets
                .clone()
                .take(room)
                .filter_map(|it| it.queue)
                .collect();
            let offsets = Vec::from_iter(
                offsets
                    .take(room)
                    .map(|it| (it.topic.clone(), it.partition, it.offset)),
            );
            room -= offsets.len();
            let topics = offsets.iter().map(|(topic, ..)| topic).collect();
            let history = caller
                .console
                .lags
                .borrow()
                .of(&group.group, &topics, it.samples);
            found.push(Summary {
                lag_history: history
                    .into_iter()
                    .map(|(at_ms, lag)| (crate::wall_ms() - at_ms, lag))
                    .collect(),
                group: group.group,
                state: group.state,
                protocol_type: group.protocol_type,
                queues,
                member_count: group.member_count,
                offsets,
                is_partial: room == 0,
            });
        }
    }
    Ok(found)
}

/// The coordinator of the request's group, and what it says of it.
async fn find(caller: &Caller, it: &Arguments) -> Outcome<(i32, Summary)> {
    let name = it.text("group")?;
    let wanted = |_| GetSummaries {
        samples: lag_history::SAMPLES_MAX,
        groups: vec![name.clone()],
        topic: None,
    };
    let found = caller.on_all(&wanted).await?;
    found
        .results
        .into_iter()
        .find_map(|(node, mut groups)| Some((node, groups.pop()?)))
        .ok_or_else(|| match found.warnings.first() {
            Some(warning) => Failure::unavailable(warning),
            None => Failure::missing(format!(
                "there is no group {name:?}, it is being loaded, or you may not describe it"
            )),
        })
}

/// The settings that apply to a share group.
async fn queue_settings(caller: &Caller, group: &str) -> Outcome<BTreeMap<String, Option<String>>> {
    let call = calls::DescribeGroupConfigs {
        group: group.to_owned(),
    };
    let entries = caller.call(&call).await?.into_iter();
    let own = entries.filter(|it| it.name.starts_with("share.") || it.name.starts_with("errors."));
    Ok(own.map(|it| (it.name, it.value)).collect())
}

pub(super) async fn describe(caller: &Caller, it: &Arguments) -> Outcome {
    let (coordinator, group) = find(caller, it).await?;
    let lags = lags(caller, group.offsets.clone()).await?;
    let mut described = summary(&group, &lags);
    described["coordinator"] = coordinator.into();
    if group.protocol_type == "share" {
        described["settings"] = match queue_settings(caller, &group.group).await {
            Err(Failure(StatusCode::FORBIDDEN, _)) => Value::Null,
            settings => json!(settings?),
        };
    }
    let wanted = GetMembers {
        group: group.group.clone(),
        protocol_type: group.protocol_type.clone(),
    };
    described["members"] = match caller.on(coordinator, wanted).await {
        // ConsumerGroupDescribe needs the right to describe all assigned topics.
        Err(Failure(StatusCode::FORBIDDEN, _)) => Value::Null,
        members => json!(members?),
    };
    described["offsets"] = group
        .rows(&lags)
        .iter()
        .map(|(at, (lag, queue))| {
            json!({
                "topic": at.0, "partition": at.1, "offset": at.2, "lag": lag[0], "lag_ms": lag[1],
                "queue": queue,
            })
        })
        .collect();
    Ok(described)
}

pub(super) async fn members_here(caller: &Caller, it: GetMembers) -> Outcome<Vec<Member>> {
    let group = it.group;
    let found = match it.protocol_type.as_str() {
        "share" => {
            caller
                .call(&DescribeShareGroup {
                    group: group.clone(),
                })
                .await?
        }
        "streams" => {
            caller
                .call(&DescribeStreamsGroup {
                    group: group.clone(),
                })
                .await?
        }
        _ => {
            caller
                .call(&DescribeConsumerGroup {
                    group: group.clone(),
                })
                .await?
        }
    };
    let described = match found {
        Some(described) => described,
        None => caller.call(&DescribeGroup { group }).await?,
    };
    let members = described.members.into_iter().map(|it| Member {
        member: it.member_id,
        instance: it.instance_id,
        client_id: it.client_id,
        host: it.client_host,
        assigned: super::visible(caller, &it.assigned),
    });
    Ok(members.collect())
}

pub(super) async fn reset(caller: &Caller, it: &Arguments) -> Outcome {
    let (count, (coordinator, group)) = (
        caller.topic(it).await?.1.len() as i32,
        find(caller, it).await?,
    );
    // The coordinator would commit the valid ones.
    if let Some(wrong) = it
        .get::<Vec<(i32, i64)>>("offsets")?
        .iter()
        .find(|it| !(0..count).contains(&it.0) || it.1 < 0)
    {
        return Err(Failure::invalid(format!(
            "offsets has {wrong:?}; allowed is a partition below {count} and an offset from 0"
        )));
    }
    if group.member_count != 0 {
        return Err(Failure(
            StatusCode::CONFLICT,
            "the group has members, which would overwrite the offsets; stop them first".into(),
        ));
    }
    let reset = Reset {
        is_queue: !group.queues.is_empty(),
        ..it.whole()?
    };
    Ok(json!(caller.on(coordinator, reset).await?))
}

pub(super) async fn reset_here(caller: &Caller, it: Reset) -> Outcome<Done> {
    if it.is_queue {
        let offsets = it
            .offsets
            .iter()
            .map(|(number, offset)| (TopicPartition::new(&it.topic, *number), *offset))
            .collect();
        caller
            .call(&ResetShareOffsets {
                group: it.group,
                offsets,
            })
            .await?;
        return Ok(Done {});
    }
    let mut call = OffsetCommit {
        group: it.group,
        generation: GENERATION_NONE,
        member_id: String::new(),
        instance_id: None,
        offsets: BTreeMap::new(),
    };
    for (partition, offset) in it.offsets {
        let key = TopicPartition::new(&it.topic, partition);
        call.offsets.insert(key, calls::CommittedOffset::at(offset));
    }
    caller
        .call(&call)
        .await?
        .into_values()
        .collect::<Result<(), _>>()?;
    Ok(Done {})
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Delete {
    group: String,
}

pub(super) async fn delete(caller: &Caller, it: &Arguments) -> Outcome {
    let (
        coordinator,
        Summary {
            group,
            member_count,
            ..
        },
    ) = find(caller, it).await?;
    if member_count != 0 {
        return Err(Failure(
            StatusCode::CONFLICT,
            "the group has members; stop them first".into(),
        ));
    }
    Ok(json!(caller.on(coordinator, Delete { group }).await?))
}

pub(super) async fn delete_here(caller: &Caller, it: Delete) -> Outcome<Done> {
    caller.call(&calls::DeleteGroup { group: it.group }).await?;
    Ok(Done {})
}
