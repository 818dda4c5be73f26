//! Consumer groups. The coordinator has a group's offsets, and the partitions' leaders work out their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use highwater_client::calls::{
    self, DescribeConsumerGroup, DescribeGroup, GENERATION_NONE, OffsetCommit,
};
use highwater_client::group::TopicPartition;
use highwater_ops::figures::{CommittedOffset, GroupFigures};
use highwater_ops::inspection::{Found, Inspect};
use highwater_ops::{Answer, Question, collect, group_walk};
use serde_json::{Value, json};

use super::listing;
use crate::MATCHING;
use crate::arguments::{Arguments, ROWS_MAX};
use crate::caller::{Caller, rows};
use crate::failure::{Failure, Outcome};

/// Once a node has listed this many offsets for a request, the lag of its other groups stays unknown.
const OFFSETS_MAX: usize = 10_000;
/// For this long, a walk through the groups leaves the cores a pause after each page.
const PACED_FOR: Duration = Duration::from_millis(200);

/// Topic, partition and committed offset.
type Position = (String, u32, i64);
/// In records and in milliseconds.
type Lag = [Option<i64>; 2];

fn positions(group: &Value) -> Vec<Position> {
    serde::Deserialize::deserialize(&group["offsets"]).unwrap_or_default()
}

async fn lags(caller: &Caller, positions: Vec<Position>) -> Outcome<BTreeMap<Position, Lag>> {
    let (layout, mut lags) = (caller.layout().await?, BTreeMap::new());
    lags.extend(positions.into_iter().map(|it| (it, Lag::default())));
    let leader = |it: &Position| layout.topics.get(&it.0)?.get(it.1 as usize)?.leader;
    let led_by = |node| Vec::from_iter(lags.keys().filter(|it| leader(it) == Some(node)));
    let found = caller
        .on_all("lags", &|node| json!({"offsets": led_by(node)}))
        .await?;
    for (node, result) in &found.results {
        for ((_, lag), row) in lags
            .iter_mut()
            .filter(|it| leader(it.0) == Some(*node))
            .zip(rows(result))
        {
            *lag = [row[0].as_i64(), row[1].as_i64()];
        }
    }
    Ok(lags)
}

pub(super) async fn lags_here(caller: &Caller, it: &Arguments) -> Outcome {
    let committed = positions(&it.0)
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
    Ok(all[0]
        .committed
        .iter()
        .map(|it| json!([it.lag, it.lag_ms]))
        .collect())
}

/// The sum in records and the maximum in time, of the partitions whose lag is known.
fn summary(group: &Value, lags: &BTreeMap<Position, Lag>) -> Value {
    let own = Vec::from_iter(positions(group).iter().map(|it| lags[it]));
    json!({
        "group": group["group"], "state": group["state"], "member_count": group["member_count"],
        "lag": own.iter().filter_map(|it| it[0]).reduce(i64::saturating_add),
        "lag_ms": own.iter().filter_map(|it| it[1]).max(),
        "lag_is_partial": group["is_partial"] == true || own.iter().any(|it| it[0].is_none()),
    })
}

pub(super) async fn list(caller: &Caller, it: &Arguments) -> Outcome {
    if !it.0["topic"].is_null() {
        caller.topic(it).await?;
    }
    let names = caller.on_all("group-names", &|_| it.0.clone()).await?;
    let mut coordinators = BTreeMap::new();
    for (node, found) in &names.results {
        coordinators.extend(
            rows(&found["names"])
                .iter()
                .filter_map(|name| Some((name.as_str()?, *node))),
        );
    }
    let page = it.page(coordinators.into_iter())?.0;
    let of_node = |node| Vec::from_iter(page.iter().filter(|it| it.1 == node).map(|it| it.0));
    let groups = caller
        .on_all(
            "groups",
            &|node| json!({"groups": of_node(node), "topic": it.0["topic"]}),
        )
        .await?;
    let lags = lags(
        caller,
        groups.rows().flat_map(|it| positions(it.1)).collect(),
    )
    .await?;
    let listed = page
        .iter()
        .filter_map(|(name, _)| groups.rows().find(|it| it.1["group"] == *name))
        .map(|it| summary(it.1, &lags))
        .collect();
    let total = names
        .results
        .iter()
        .filter_map(|it| it.1["total"].as_u64())
        .fold(0, u64::saturating_add);
    Ok(listing(
        listed,
        total as usize,
        &[names.warnings, groups.warnings].concat(),
    ))
}

/// The first names, up to the end of the requested page.
pub(super) async fn names_here(caller: &Caller, it: &Arguments) -> Outcome {
    let (matches, wanted) = (it.search()?, it.int("skip", Some(0))? as usize + ROWS_MAX);
    let (mut names, mut total, began) = (BTreeSet::new(), 0, Instant::now());
    for core in caller.console.cores()? {
        let mut after = None;
        loop {
            let Found::GroupNames(page, next) = caller
                .console
                .inspect(core, Inspect::GroupNames(after, it.get("topic")?))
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
    Ok(json!({"names": names, "total": total}))
}

/// Those of the groups that this node coordinates and the caller may see.
pub(super) async fn summaries_here(caller: &Caller, it: &Arguments) -> Outcome {
    let (topic, mut found, mut room) =
        (it.get::<Option<String>>("topic")?, Vec::new(), OFFSETS_MAX);
    for group in it.get::<Vec<String>>("groups")? {
        for answer in collect::query_all(&caller.view, &Question::Group { group }).await? {
            let Answer::Group(Some(group)) = answer else {
                continue;
            };
            let offsets = group
                .committed
                .iter()
                .filter(|it| topic.as_ref().is_none_or(|topic| it.topic == *topic));
            let offsets = Vec::from_iter(
                offsets
                    .take(room)
                    .map(|it| (&it.topic, it.partition, it.offset)),
            );
            room -= offsets.len();
            found.push(json!({
                "group": group.group, "state": group.state, "member_count": group.member_count,
                "offsets": offsets, "is_partial": room == 0,
            }));
        }
    }
    Ok(found.into())
}

/// The coordinator of the request's group, and what it says of it.
async fn find(caller: &Caller, it: &Arguments) -> Outcome<(i32, Value)> {
    let name = it.text("group")?;
    let found = caller
        .on_all("groups", &|_| json!({"groups": [name]}))
        .await?;
    found
        .rows()
        .next()
        .map(|it| (it.0, it.1.clone()))
        .ok_or_else(|| match found.warnings.first() {
            Some(warning) => Failure::unavailable(warning),
            None => Failure::missing(format!(
                "there is no group {name:?}, it is being loaded, or you may not describe it"
            )),
        })
}

pub(super) async fn describe(caller: &Caller, it: &Arguments) -> Outcome {
    let (coordinator, group) = find(caller, it).await?;
    let lags = lags(caller, positions(&group)).await?;
    let mut described = summary(&group, &lags);
    described["coordinator"] = coordinator.into();
    described["members"] = match caller.on(coordinator, "members", it.0.clone()).await {
        // ConsumerGroupDescribe needs the right to describe all assigned topics.
        Err(Failure(StatusCode::FORBIDDEN, _)) => Value::Null,
        members => members?,
    };
    described["offsets"] = lags
        .iter()
        .map(|(at, lag)| {
            json!({
                "topic": at.0, "partition": at.1, "offset": at.2, "lag": lag[0], "lag_ms": lag[1],
            })
        })
        .collect();
    Ok(described)
}

pub(super) async fn members_here(caller: &Caller, it: &Arguments) -> Outcome {
    let group = it.text("group")?;
    let described = match caller
        .call(&DescribeConsumerGroup {
            group: group.clone(),
        })
        .await?
    {
        Some(described) => described,
        None => caller.call(&DescribeGroup { group }).await?,
    };
    Ok(described
        .members
        .iter()
        .map(|it| {
            json!({
                "member": it.member_id, "instance": it.instance_id, "client_id": it.client_id,
                "host": it.client_host, "assigned": super::visible(caller, &it.assigned),
            })
        })
        .collect())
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
    if group["member_count"] != 0 {
        return Err(Failure(
            StatusCode::CONFLICT,
            "the group has members, which would overwrite the offsets; stop them first".into(),
        ));
    }
    caller.on(coordinator, "reset", it.0.clone()).await
}

pub(super) async fn reset_here(caller: &Caller, it: &Arguments) -> Outcome {
    let topic = it.text("topic")?;
    let mut call = OffsetCommit {
        group: it.text("group")?,
        generation: GENERATION_NONE,
        member_id: String::new(),
        instance_id: None,
        offsets: BTreeMap::new(),
    };
    call.offsets
        .extend(it.get::<Vec<(i32, i64)>>("offsets")?.into_iter().map(|it| {
            (
                TopicPartition::new(&topic, it.0),
                calls::CommittedOffset::at(it.1),
            )
        }));
    caller
        .call(&call)
        .await?
        .into_values()
        .collect::<Result<(), _>>()?;
    Ok(json!({}))
}
