//! The offsets of a topic, and downloading, producing and deleting records.

use std::collections::BTreeMap;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::calls::{DeleteRecords, FetchBatches, ListOffsets, OffsetSpec, ProduceBatch};
use highwater_client::partitioner::Partitioner;
use highwater_wire::records::RecordBatchBuilder;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing;
use crate::arguments::Arguments;
use crate::caller::{Caller, Task};
use crate::failure::{Failure, Outcome};
use crate::wall_ms;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetOffsets {
    topic: String,
    time: i64,
    partitions: Vec<i32>,
}
pub(crate) type Offsets = BTreeMap<i32, PartitionOffsets>;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PartitionOffsets {
    partition: i32,
    start: Option<i64>,
    end: Option<i64>,
    /// Absent unless a time was given, and null if no record is that late.
    #[serde(flatten)]
    by_time: BTreeMap<String, Option<i64>>,
}

#[derive(Serialize)]
pub(crate) struct Download {
    topic: String,
    partition: i32,
    offset: i64,
    part: String,
}

impl Download {
    pub fn of(it: &Arguments) -> Outcome<Download> {
        Ok(Download {
            topic: it.text("topic")?,
            partition: it.int("partition", None)?,
            part: it.text("part")?,
            offset: it.number("offset", i64::MAX, None)?,
        })
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Produce {
    topic: String,
    partition: i32,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
}

/// [`Produce`] with its key and value in base64.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProduceBytes(Produce);

impl Produce {
    pub fn placed(it: &Arguments) -> Outcome<Produce> {
        Ok(Produce {
            topic: it.text("topic")?,
            partition: it.int("partition", None)?,
            key: it.get("key")?,
            value: it.get("value")?,
            headers: it.or_default("headers")?,
        })
    }
}

fn from_base64(name: &str, text: Option<String>) -> Outcome<Option<Vec<u8>>> {
    text.map(|it| BASE64_STANDARD.decode(it))
        .transpose()
        .map_err(|_| Failure::invalid(format!("{name} is not padded base64")))
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Produced {
    partition: i32,
    offset: i64,
}

/// Runs a task on the leader of the request's partition.
pub(super) async fn at_leader<T: Task>(
    caller: &Caller,
    task: fn(&Arguments) -> Outcome<T>,
    it: &Arguments,
) -> Outcome<T::Reply> {
    let (topic, partitions) = caller.topic(it).await?;
    let index = it.number("partition", partitions.len() as i64 - 1, None)?;
    let leader = partitions[index as usize]
        .leader
        .ok_or_else(|| Failure::unavailable(format!("{topic}-{index} has no leader")))?;
    caller.on(leader, task(it)?).await
}

pub(super) async fn offsets(caller: &Caller, it: &Arguments) -> Outcome {
    let ((topic, partitions), time) = (
        caller.topic(it).await?,
        it.number("time", i64::MAX, Some(-1))?,
    );
    let leaders = || (0..).zip(partitions.iter().map(|it| it.leader));
    let led_by = |node| GetOffsets {
        topic: topic.clone(),
        time,
        partitions: Vec::from_iter(leaders().filter(|it| it.1 == Some(node)).map(|it| it.0)),
    };
    let found = caller.on_all(&led_by).await?;
    let rows = leaders().filter_map(|(index, leader)| found.of(leader)?.get(&index));
    let listed = Vec::from_iter(rows.map(|it| json!(it)));
    let mut warnings = found.warnings;
    if let missing @ 1.. = partitions.len() - listed.len() {
        warnings.push(format!(
            "Partitions that are unavailable and left out: {missing}."
        ));
    }
    Ok(listing(listed, partitions.len(), &warnings))
}

pub(super) async fn offsets_here(caller: &Caller, it: GetOffsets) -> Outcome<Offsets> {
    let row = |partition| PartitionOffsets {
        partition,
        ..Default::default()
    };
    let mut found = Offsets::from_iter(it.partitions.iter().map(|it| (*it, row(*it))));
    let mut call = ListOffsets {
        topic: it.topic,
        partitions: it.partitions,
        spec: OffsetSpec::End,
    };
    let mut specs = vec![OffsetSpec::Beginning, OffsetSpec::End];
    specs.extend((it.time >= 0).then_some(OffsetSpec::Timestamp(it.time)));
    for spec in specs {
        if found.is_empty() {
            break;
        }
        call.spec = spec;
        for at in caller.call(&call).await? {
            match (at.offset, found.get_mut(&at.partition), spec) {
                (Ok(offset), Some(row), OffsetSpec::Beginning) => row.start = offset,
                (Ok(offset), Some(row), OffsetSpec::End) => row.end = offset,
                (Ok(offset), Some(row), _) => row.by_time = [("at_time".into(), offset)].into(),
                _ => drop(found.remove(&at.partition)),
            }
        }
    }
    Ok(found)
}

pub(super) fn unreadable(offset: i64, why: &str) -> Failure {
    Failure(
        StatusCode::UNPROCESSABLE_ENTITY,
        format!("the batch at offset {offset} cannot be read: {why}"),
    )
}

pub(super) async fn download(caller: &Caller, it: &Arguments) -> Outcome<Response> {
    // A whole record is in memory several times over.
    let _turn = caller.console.downloading.lock().await;
    let text = at_leader(caller, Download::of, it).await?;
    let bytes = text
        .and_then(|it| BASE64_STANDARD.decode(it).ok())
        .ok_or(Failure::missing(
            "the record is gone, or that part of it is null",
        ))?;
    Ok((
        [
            (header::CONTENT_TYPE, "application/octet-stream"),
            (header::CONTENT_DISPOSITION, "attachment"),
        ],
        bytes,
    )
        .into_response())
}

pub(super) async fn download_here(caller: &Caller, it: Download) -> Outcome<Option<String>> {
    let is_key = is_key(&it.part)?;
    let (offset, mut found) = (it.offset, None);
    let call = FetchBatches {
        topic: &it.topic,
        partition: it.partition,
        offset,
        bytes_max: 1,
    };
    call.read_next(&mut &caller.call(&call).await?[..], &mut |record| {
        if record.offset == offset {
            found =
                if is_key { record.key } else { record.value }.map(|it| BASE64_STANDARD.encode(it));
        }
    })
    .map_err(|why| unreadable(offset, &why))?;
    Ok(found)
}

/// The bytes of JSON under the topic's schema, for [`produce`].
pub(super) async fn encode(caller: &Caller, it: &Arguments) -> Outcome {
    let (topic, _) = caller.topic(it).await?;
    let part = it.text("part")?;
    is_key(&part)?;
    // The node reads the schema with its own login, and errors show parts of it.
    if !caller.view.may_produce(&topic) {
        return Err(Failure(
            StatusCode::FORBIDDEN,
            format!("you may not write to the topic {topic}"),
        ));
    }

    let encoded = caller
        .console
        .decoder
        .encode(&topic, &part, it.text("json")?.as_bytes())
        .await;
    let bytes = encoded.map_err(|why| Failure::invalid(format!("the {part}: {why}")))?;
    Ok(json!({"base64": BASE64_STANDARD.encode(bytes)}))
}

fn is_key(part: &str) -> Outcome<bool> {
    match part {
        "key" => Ok(true),
        "value" => Ok(false),
        other => Err(Failure::invalid(format!(
            "part is {other:?}; allowed is key or value"
        ))),
    }
}

pub(super) async fn produce(caller: &Caller, it: &Arguments) -> Outcome {
    let count = caller.topic(it).await?.1.len() as i32;
    let is_base64 = it.or_default("base64")?;
    let key = if is_base64 {
        from_base64("key", it.get("key")?)?
    } else {
        it.get::<Option<String>>("key")?.map(String::into_bytes)
    };
    let by_key = Partitioner::default()
        .partition_of(key.as_deref(), count)
        .unwrap_or(0);
    let mut placed = Arguments(it.0.clone());
    placed.0["partition"] = it.int("partition", Some(by_key.into()))?.into();
    let produced = if is_base64 {
        at_leader(caller, |it| Produce::placed(it).map(ProduceBytes), &placed).await
    } else {
        at_leader(caller, Produce::placed, &placed).await
    };
    Ok(json!(produced?))
}

pub(super) async fn produce_here(caller: &Caller, it: Produce) -> Outcome<Produced> {
    append(
        caller,
        &it,
        it.key.as_deref().map(str::as_bytes),
        it.value.as_deref().map(str::as_bytes),
    )
    .await
}

pub(super) async fn produce_bytes_here(
    caller: &Caller,
    ProduceBytes(mut it): ProduceBytes,
) -> Outcome<Produced> {
    let key = from_base64("key", it.key.take())?;
    let value = from_base64("value", it.value.take())?;
    append(caller, &it, key.as_deref(), value.as_deref()).await
}

async fn append(
    caller: &Caller,
    it: &Produce,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Outcome<Produced> {
    let mut batch = RecordBatchBuilder::new();
    batch.append(
        wall_ms(),
        key,
        value,
        &Vec::from_iter(
            it.headers
                .iter()
                .map(|(name, value)| (&name[..], Some(value.as_bytes()))),
        ),
    );
    let partition = it.partition;
    let offset = caller
        .call(&ProduceBatch {
            topic: &it.topic,
            partition,
            batch: &batch.finish(),
        })
        .await?;
    Ok(Produced { partition, offset })
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Delete {
    topic: String,
    partition: i32,
    before: i64,
}

pub(super) async fn delete(caller: &Caller, it: &Arguments) -> Outcome {
    let task = |it: &Arguments| {
        Ok(Delete {
            topic: it.text("topic")?,
            partition: it.int("partition", None)?,
            before: it.number("before", i64::MAX, None)?,
        })
    };
    Ok(json!({"start": at_leader(caller, task, it).await?}))
}

pub(super) async fn delete_here(
    caller: &Caller,
    Delete {
        topic,
        partition,
        before,
    }: Delete,
) -> Outcome<i64> {
    caller
        .call(&DeleteRecords {
            topic,
            partition,
            before,
        })
        .await
}
