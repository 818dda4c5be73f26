//! Topics, their partitions and their settings.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::future::join;
use highwater_client::calls::{CreatePartitions, CreateTopic, DeleteTopic};
use highwater_ops::figures::{PartitionFigures, TopicFigures};
use highwater_ops::inspection::{Found, Inspect, Placement};
use highwater_ops::{Answer, Question, collect};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::listing;
use super::settings::Settings;
use crate::MATCHING;
use crate::arguments::Arguments;
use crate::caller::{Caller, Gathered};
use crate::failure::Outcome;
use crate::layout::lagging;

const TOPICS_PER_QUESTION: usize = 10;
const PARTITIONS_PER_QUESTION: usize = 50;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetShares {
    topics: Vec<String>,
}
pub(crate) type Shares = BTreeMap<String, TopicFigures>;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetReplicas {
    /// A topic, a first index and a count.
    pub ranges: Vec<(String, u32, usize)>,
}
pub(crate) type Replicas = BTreeMap<String, BTreeMap<u32, PartitionFigures>>;

pub(super) async fn list(caller: &Caller, it: &Arguments) -> Outcome {
    let (layout, matches) = (caller.layout().await?, it.search()?);
    let is_internal = |name: &str| name.starts_with("__");
    let ordered = [false, true].into_iter().flat_map(|last| {
        layout
            .topics
            .iter()
            .filter(move |it| is_internal(it.0) == last)
    });
    let (page, total) = it.page(ordered.filter(|it| matches(it.0) && caller.sees_topic(it.0)))?;
    let names = || page.iter().map(|it| it.0.clone()).collect();
    let shares = |_| GetShares { topics: names() };
    let (shares, verdict) = join(
        caller.on_all(&shares),
        super::cluster::node_conditions(caller),
    )
    .await;
    let (shares, verdict) = (shares?, verdict?);

    let listed = page.iter().map(|(name, partitions)| {
        let mut row = row(name, partitions, &shares);
        row["conditions"] = json!(Vec::from_iter(verdict.faults_of(name)));
        row
    });
    Ok(listing(listed.collect(), total, &shares.warnings))
}

pub(super) async fn shares_here(caller: &Caller, it: GetShares) -> Outcome<Shares> {
    let mut sums = Shares::new();
    for names in it.topics.chunks(TOPICS_PER_QUESTION) {
        for core in caller.console.cores()? {
            let Found::Shares(shares) = caller
                .console
                .inspect(core, Inspect::Shares(names.to_vec()))
                .await?
            else {
                unreachable!("{MATCHING}")
            };
            for share in shares {
                sums.entry(share.name.clone())
                    .and_modify(|sum| sum.add(&share))
                    .or_insert(share);
            }
        }
    }
    Ok(sums)
}

pub(super) async fn partitions(caller: &Caller, it: &Arguments) -> Outcome {
    let (topic, partitions) = caller.topic(it).await?;
    let ((page, total), skip) = (
        it.page(partitions.iter().enumerate())?,
        it.int("skip", Some(0))?,
    );
    // `replicas_here` cuts each range at this length.
    let ranges = || {
        (0..page.len())
            .step_by(PARTITIONS_PER_QUESTION)
            .map(|at| {
                (
                    topic.clone(),
                    skip as u32 + at as u32,
                    PARTITIONS_PER_QUESTION,
                )
            })
            .collect()
    };
    let found = caller.on_all(&|_| GetReplicas { ranges: ranges() }).await?;
    let listed = page.into_iter().map(|(index, placement)| {
        let mut row = json!(**placement);
        row["partition"] = index.into();
        let led = found.of(placement.leader).and_then(|it| it.get(&topic));
        row["log"] = json!(led.and_then(|it| it.get(&(index as u32))));
        row
    });
    Ok(listing(listed.collect(), total, &found.warnings))
}

/// This node's replicas by topic and index.
pub(super) async fn replicas_here(caller: &Caller, it: GetReplicas) -> Outcome<Replicas> {
    let mut found = Replicas::new();
    for (topic, from, count) in it.ranges {
        for core in caller.console.cores()? {
            let question = Question::Partitions {
                topic: topic.clone(),
                from,
                partitions_max: PARTITIONS_PER_QUESTION.min(count),
            };
            let Answer::Partitions { partitions, .. } =
                collect::query(&caller.view, core, question).await?
            else {
                unreachable!("{MATCHING}")
            };
            for replica in partitions {
                if count > (replica.partition - from) as usize {
                    let replicas = found.entry(topic.clone()).or_default();
                    replicas.insert(replica.partition, replica);
                }
            }
        }
    }
    Ok(found)
}

pub(super) async fn create(caller: &Caller, it: &Arguments) -> Outcome {
    let created = caller
        .call(&CreateTopic {
            name: it.text("topic")?,
            partitions: it.int("partitions", Some(-1))?,
            replication_factor: it.number("replication_factor", i16::MAX.into(), Some(-1))? as i16,
            configs: it
                .or_default::<Settings>("settings")?
                .into_iter()
                .filter_map(|it| Some((it.0, it.1?)))
                .collect(),
        })
        .await?;
    Ok(json!({"partitions": created.partitions, "replication_factor": created.replication_factor}))
}

pub(super) async fn delete(caller: &Caller, it: &Arguments) -> Outcome {
    caller
        .call(&DeleteTopic {
            name: caller.topic(it).await?.0,
        })
        .await?;
    Ok(json!({}))
}

pub(super) async fn grow(caller: &Caller, it: &Arguments) -> Outcome {
    caller
        .call(&CreatePartitions {
            topic: caller.topic(it).await?.0,
            total: it.int("partitions", None)?,
        })
        .await?;
    Ok(json!({}))
}

fn row(name: &str, partitions: &[Rc<Placement>], shares: &Gathered<Shares>) -> Value {
    let count = |is_counted: &dyn Fn(&Placement) -> bool| {
        partitions.iter().filter(|it| is_counted(it)).count()
    };
    let nodes = BTreeSet::from_iter(partitions.iter().flat_map(|it| it.replicas.iter().copied()));
    let nodes = nodes.into_iter().map(|node| {
        json!({
            "node": node, "leaders": count(&|it| it.leader == Some(node)),
            "replicas": count(&|it| it.replicas.contains(&node)),
            "share": shares.of(Some(node)).and_then(|it| it.get(name)),
        })
    });
    let factor = partitions
        .iter()
        .map(|it| it.moving.as_ref().map_or(&it.replicas, |it| &it.1).len())
        .min();
    json!({
        "topic": name, "partitions": partitions.len(), "replication_factor": factor,
        "leaderless": count(&|it| it.leader.is_none()), "nodes": Vec::from_iter(nodes),
        "under_replicated": count(&|it| lagging(it).next().is_some()),
    })
}
