//! Reads and writes records. Filters run on the partition's leader, so only matches cross the network.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::calls::{FetchBatches, ListOffsets, OffsetSpec, ProduceBatch};
use highwater_client::partitioner::Partitioner;
use highwater_wire::records::{Record, RecordBatchBuilder};
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing;
use crate::arguments::Arguments;
use crate::caller::{Caller, Task};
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
pub(crate) struct Scan {
    topic: String,
    partition: i32,
    from: i64,
    to: i64,
    limit: usize,
    key: String,
    value: String,
    header: String,
}

impl Scan {
    pub fn of(it: &Arguments) -> Outcome<Scan> {
        Ok(Scan {
            topic: it.text("topic")?,
            partition: it.int("partition", None)?,
            limit: it.number("limit", RECORDS_MAX, Some(RECORDS_MAX))? as usize,
            from: it.number("from", i64::MAX, None)?,
            to: it.number("to", i64::MAX, Some(i64::MAX))?,
            key: it.or_default("key")?,
            value: it.or_default("value")?,
            header: it.or_default("header")?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Scanned {
    records: Vec<ShownRecord>,
    next: i64,
}

#[derive(Serialize, Deserialize)]
struct ShownRecord {
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<Excerpt>,
    value: Option<Excerpt>,
    headers: Vec<[Option<Excerpt>; 2]>,
    header_count: usize,
}

#[derive(Serialize, Deserialize)]
struct Excerpt {
    size: usize,
    base64: String,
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

#[derive(Serialize)]
pub(crate) struct Produce {
    topic: String,
    partition: i32,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
}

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

#[derive(Serialize, Deserialize)]
pub(crate) struct Produced {
    partition: i32,
    offset: i64,
}

/// Runs a task on the leader of the request's partition.
async fn at_leader<T: Task>(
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

pub(super) async fn scan(caller: &Caller, it: &Arguments) -> Outcome {
    Ok(json!(at_leader(caller, Scan::of, it).await?))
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

fn excerpt(bytes: Option<&[u8]>, max: usize) -> Option<Excerpt> {
    bytes.map(|it| Excerpt {
        size: it.len(),
        base64: BASE64_STANDARD.encode(&it[..it.len().min(max)]),
    })
}

fn shown(partition: i32, record: &Record<'_>) -> ShownRecord {
    let headers = record
        .headers()
        .take(HEADERS_MAX)
        .map(|it| [Some(it.key.as_bytes()), it.value].map(|it| excerpt(it, KEY_BYTES_MAX)));
    ShownRecord {
        partition,
        offset: record.offset,
        timestamp: record.timestamp,
        key: excerpt(record.key, KEY_BYTES_MAX),
        value: excerpt(record.value, VALUE_BYTES_MAX),
        headers: headers.collect(),
        header_count: record.headers().count(),
    }
}

fn unreadable(offset: i64, why: &str) -> Failure {
    Failure(
        StatusCode::UNPROCESSABLE_ENTITY,
        format!("the batch at offset {offset} cannot be read: {why}"),
    )
}

pub(super) async fn scan_here(caller: &Caller, it: Scan) -> Outcome<Scanned> {
    let filter = Filter([it.key, it.value, it.header].map(|it| Finder::new(&it).into_owned()));
    let (topic, partition, limit) = (it.topic, it.partition, it.limit);
    let (mut next, to) = (it.from, it.to);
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
    Ok(Scanned {
        records: found,
        next,
    })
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
    let is_key = match &it.part[..] {
        "key" => true,
        "value" => false,
        other => {
            return Err(Failure::invalid(format!(
                "part is {other:?}; allowed is key or value"
            )));
        }
    };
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
    let produced = at_leader(caller, Produce::placed, &Arguments(placed)).await?;
    Ok(json!(produced))
}

pub(super) async fn produce_here(caller: &Caller, it: Produce) -> Outcome<Produced> {
    let (key, value, headers) = (it.key, it.value, it.headers);
    let (mut batch, partition) = (RecordBatchBuilder::new(), it.partition);
    batch.append(
        wall_ms(),
        key.as_deref().map(str::as_bytes),
        value.as_deref().map(str::as_bytes),
        &Vec::from_iter(headers.iter().map(|it| (&it.0[..], Some(it.1.as_bytes())))),
    );
    let offset = caller
        .call(&ProduceBatch {
            topic: &it.topic,
            partition,
            batch: &batch.finish(),
        })
        .await?;
    Ok(Produced { partition, offset })
}
