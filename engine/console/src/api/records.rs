//! Reads and writes records. Filters run on the partition's leader, so only matches cross the network.

use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::calls::{FetchBatches, ListOffsets, OffsetSpec, ProduceBatch};
use highwater_client::partitioner::Partitioner;
use highwater_wire::records::{Record, RecordBatchBuilder};
use memchr::memmem::Finder;
use serde_json::{Value, json};

use super::listing;
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};
use crate::wall_ms;

/// One request ends after this time, and the browser continues from there or cancels.
const SCAN_TIME: Duration = Duration::from_millis(200);
const FETCH_BYTES: i32 = 128 * 1024;
const RECORDS_MAX: i64 = 100;
/// What a list shows of a value, and of a key or each side of a header.
const VALUE_BYTES_MAX: usize = 16 * 1024;
const KEY_BYTES_MAX: usize = 512;
const HEADERS_MAX: usize = 32;

pub(super) async fn at_leader(caller: &Caller, task: &str, it: &Arguments) -> Outcome {
    let (topic, partitions) = caller.topic(it).await?;
    let index = it.number("partition", partitions.len() as i64 - 1, None)?;
    let leader = partitions[index as usize]
        .leader
        .ok_or_else(|| Failure::unavailable(format!("{topic}-{index} has no leader")))?;
    caller.on(leader, task, it.0.clone()).await
}

pub(super) async fn offsets(caller: &Caller, it: &Arguments) -> Outcome {
    let ((topic, partitions), time) = (
        caller.topic(it).await?,
        it.number("time", i64::MAX, Some(-1))?,
    );
    let led_by = |node| {
        Vec::from_iter((0..partitions.len()).filter(|at| partitions[*at].leader == Some(node)))
    };
    let found = caller
        .on_all(
            "offsets",
            &|node| json!({"topic": topic, "time": time, "partitions": led_by(node)}),
        )
        .await?;
    let listed = Vec::from_iter(
        partitions
            .iter()
            .enumerate()
            .filter_map(|(index, it)| found.of(it.leader).get(index.to_string()).cloned()),
    );
    let mut warnings = found.warnings;
    if let missing @ 1.. = partitions.len() - listed.len() {
        warnings.push(format!(
            "Partitions that are unavailable and left out: {missing}."
        ));
    }
    Ok(listing(listed, partitions.len(), &warnings))
}

pub(super) async fn offsets_here(caller: &Caller, it: &Arguments) -> Outcome {
    let (mut call, time) = (
        ListOffsets {
            topic: it.text("topic")?,
            partitions: it.get("partitions")?,
            spec: OffsetSpec::End,
        },
        it.get("time")?,
    );
    let mut found = serde_json::Map::from_iter(
        call.partitions
            .iter()
            .map(|it| (it.to_string(), json!({"partition": it}))),
    );
    let by_time = (time >= 0).then_some(("at_time", OffsetSpec::Timestamp(time)));
    for (field, spec) in [("start", OffsetSpec::Beginning), ("end", OffsetSpec::End)]
        .into_iter()
        .chain(by_time)
    {
        if found.is_empty() {
            break;
        }
        call.spec = spec;
        for at in caller.call(&call).await? {
            let key = at.partition.to_string();
            match (at.offset, found.get_mut(&key)) {
                (Ok(offset), Some(row)) => row[field] = offset.into(),
                _ => drop(found.remove(&key)),
            }
        }
    }
    Ok(found.into())
}

/// Texts that the key, the value and a header (as `name=value`) have to contain.
struct Filter([Finder<'static>; 3]);

impl Filter {
    fn matches(&self, record: &Record<'_>) -> bool {
        let [key, value, header] = &self.0;
        key.find(record.key.unwrap_or_default()).is_some()
            && value.find(record.value.unwrap_or_default()).is_some()
            && (header.needle().is_empty()
                || record.headers().any(|it| {
                    header
                        .find(&[it.key.as_bytes(), b"=", it.value.unwrap_or_default()].concat())
                        .is_some()
                }))
    }
}

fn excerpt(bytes: Option<&[u8]>, max: usize) -> Value {
    let Some(bytes) = bytes else {
        return Value::Null;
    };
    json!({"size": bytes.len(), "base64": BASE64_STANDARD.encode(&bytes[..bytes.len().min(max)])})
}

fn shown(partition: i32, record: &Record<'_>) -> Value {
    let headers = record
        .headers()
        .take(HEADERS_MAX)
        .map(|it| [Some(it.key.as_bytes()), it.value].map(|it| excerpt(it, KEY_BYTES_MAX)));
    json!({
        "partition": partition, "offset": record.offset, "timestamp": record.timestamp,
        "key": excerpt(record.key, KEY_BYTES_MAX), "value": excerpt(record.value, VALUE_BYTES_MAX),
        "headers": Vec::from_iter(headers), "header_count": record.headers().count(),
    })
}

fn unreadable(offset: i64, why: &str) -> Failure {
    Failure(
        StatusCode::UNPROCESSABLE_ENTITY,
        format!("the batch at offset {offset} cannot be read: {why}"),
    )
}

pub(super) async fn scan_here(caller: &Caller, it: &Arguments) -> Outcome {
    let finder = |name| {
        it.or_default::<String>(name)
            .map(|text| Finder::new(&text).into_owned())
    };
    let filter = Filter([finder("key")?, finder("value")?, finder("header")?]);
    let (topic, partition, limit) = (
        it.text("topic")?,
        it.int("partition", None)?,
        it.number("limit", RECORDS_MAX, Some(RECORDS_MAX))? as usize,
    );
    let (mut next, to) = (
        it.number("from", i64::MAX, None)?,
        it.number("to", i64::MAX, Some(i64::MAX))?,
    );
    let _turn = caller.console.scans.acquire().await;
    let (mut found, began) = (Vec::new(), Instant::now());
    let is_over =
        |next: i64, count: usize| next >= to || count >= limit || began.elapsed() > SCAN_TIME;
    while !is_over(next, found.len()) {
        let call = FetchBatches {
            topic: &topic,
            partition,
            offset: next,
            bytes_max: FETCH_BYTES,
        };
        let (bytes, mut end) = (caller.call(&call).await?, to);
        let mut rest = &bytes[..];
        while let Some(after) = call
            .read_next(&mut rest, &mut |record| {
                if record.offset < end && filter.matches(&record) {
                    found.push(shown(partition, &record));
                    if found.len() == limit {
                        end = record.offset + 1;
                    }
                }
            })
            .map_err(|why| unreadable(next, &why))?
        {
            next = after.min(end).max(next);
            if next > call.offset && is_over(next, found.len()) {
                break;
            }
        }
    }
    Ok(json!({"records": found, "next": next}))
}

pub(super) async fn download(caller: &Caller, it: &Arguments) -> Outcome<Response> {
    // A whole record is in memory several times over.
    let _turn = caller.console.downloading.lock().await;
    let text = at_leader(caller, "download", it).await?;
    let bytes = text
        .as_str()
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

pub(super) async fn download_here(caller: &Caller, it: &Arguments) -> Outcome {
    let is_key = match &it.text("part")?[..] {
        "key" => true,
        "value" => false,
        other => {
            return Err(Failure::invalid(format!(
                "part is {other:?}; allowed is key or value"
            )));
        }
    };
    let (offset, mut found) = (it.number("offset", i64::MAX, None)?, None);
    let call = FetchBatches {
        topic: &it.text("topic")?,
        partition: it.int("partition", None)?,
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
    Ok(found.into())
}

pub(super) async fn produce(caller: &Caller, it: &Arguments) -> Outcome {
    let (count, key) = (
        caller.topic(it).await?.1.len() as i32,
        it.get::<Option<String>>("key")?,
    );
    let by_key = Partitioner::default()
        .partition_of(key.as_deref().map(str::as_bytes), count)
        .unwrap_or(0);
    let mut placed = it.0.clone();
    placed["partition"] = it.int("partition", Some(by_key.into()))?.into();
    at_leader(caller, "produce", &Arguments(placed)).await
}

pub(super) async fn produce_here(caller: &Caller, it: &Arguments) -> Outcome {
    let (key, value): (Option<String>, Option<String>) = (it.get("key")?, it.get("value")?);
    let headers: Vec<(String, String)> = it.or_default("headers")?;
    let (mut batch, partition) = (RecordBatchBuilder::new(), it.int("partition", None)?);
    batch.append(
        wall_ms(),
        key.as_deref().map(str::as_bytes),
        value.as_deref().map(str::as_bytes),
        &Vec::from_iter(headers.iter().map(|it| (&it.0[..], Some(it.1.as_bytes())))),
    );
    let offset = caller
        .call(&ProduceBatch {
            topic: &it.text("topic")?,
            partition,
            batch: &batch.finish(),
        })
        .await?;
    Ok(json!({"partition": partition, "offset": offset}))
}
