//! Reads records. Decoding and filters run on the partition's leader, so only matches cross the network.

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_cli_base::schemas::decoder::hex_bytes;
use highwater_client::Isolation;
use highwater_client::calls::{
    ActiveProducer, BatchReader, DescribeProducers, FetchBatches, FetchIsolated, ReadBatch,
};
use highwater_client::group::TopicPartition;
use highwater_wire::records::Record;
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::records::{at_leader, unreadable};
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::decoder::Reading;
use crate::failure::Outcome;

/// One request ends after this time, and the browser continues from there or cancels.
const SCAN_TIME: Duration = Duration::from_millis(200);
const FETCH_BYTES: i32 = 128 * 1024;
const RECORDS_MAX: i64 = 100;
/// What a list shows of a value, and of a key or each side of a header.
const VALUE_BYTES_MAX: usize = 16 * 1024;
const KEY_BYTES_MAX: usize = 512;
const HEADERS_MAX: usize = 32;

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
    /// Records that a filter has left out, and could not decode.
    #[serde(default)]
    undecoded: u64,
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
    transaction: Option<Transaction>,
}

#[derive(Serialize, Deserialize, Default)]
struct Excerpt {
    size: usize,
    base64: String,
    /// The JSON, and the schema that gave it.
    decoded: Option<Box<Excerpt>>,
    schema: Option<String>,
    /// Why it does not decode.
    error: Option<String>,
}

pub(super) async fn scan(caller: &Caller, it: &Arguments) -> Outcome {
    Ok(json!(at_leader(caller, Scan::of, it).await?))
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Transaction {
    Committed,
    Aborted,
    Open,
    /// It has ended, but a fetch reveals how only after an earlier one has ended too.
    Unknown,
}

fn excerpt(bytes: Option<&[u8]>, reading: Reading, max: usize) -> Option<Excerpt> {
    let plain = |it: &[u8]| Excerpt {
        size: it.len(),
        base64: BASE64_STANDARD.encode(&it[..it.len().min(max)]),
        ..Excerpt::default()
    };
    let it = plain(bytes?);
    Some(match reading {
        Reading::Plain => it,
        Reading::Decoded { schema, json } => Excerpt {
            decoded: Some(Box::new(plain(&json))),
            schema: Some(schema),
            ..it
        },
        Reading::Failed(why) => Excerpt {
            error: Some(why),
            ..it
        },
    })
}

/// A filter like `hex:00ff` also searches the stored bytes, in which a schema keeps a field of bytes whole.
fn has_hex(finder: &Finder<'_>, bytes: &[u8]) -> bool {
    let wanted = str::from_utf8(finder.needle()).ok().and_then(hex_bytes);
    wanted.is_some_and(|it| !it.is_empty() && memchr::memmem::find(bytes, &it).is_some())
}

/// Searches the JSON of what decodes, and otherwise the bytes or the number that they may be.
fn contains(finder: &Finder<'_>, bytes: Option<&[u8]>, reading: &Reading) -> bool {
    if has_hex(finder, bytes.unwrap_or_default()) {
        return true;
    }
    if let Reading::Decoded { json, .. } = reading {
        return finder.find(json).is_some();
    }
    let bytes = bytes.unwrap_or_default();
    let number = || {
        bytes
            .try_into()
            .map(i64::from_be_bytes)
            .or(bytes.try_into().map(|it| i32::from_be_bytes(it).into()))
    };
    finder.find(bytes).is_some()
        || number().is_ok_and(|it| it.to_string().as_bytes() == finder.needle())
}

struct Scanner<'a> {
    caller: &'a Caller,
    scan: &'a Scan,
    /// Texts that the key, the value and a header (as `name=value`) have to contain.
    filters: [Finder<'a>; 3],
    began: Instant,
    found: Scanned,
}

impl Scanner<'_> {
    /// A slow fetch must not keep the scan from its first record.
    fn is_over(&self, may_time_out: bool) -> bool {
        self.found.next >= self.scan.to
            || self.found.records.len() >= self.scan.limit
            || may_time_out && self.began.elapsed() > SCAN_TIME
    }

    async fn visit(&mut self, record: &Record<'_>, transaction: Option<Transaction>) {
        let [in_key, in_value, in_header] = &self.filters;
        let mut headers = record
            .headers()
            .map(|it| [it.key.as_bytes(), b"=", it.value.unwrap_or_default()].concat());
        if !in_header.needle().is_empty()
            && !headers.any(|it| in_header.find(&it).is_some() || has_hex(in_header, &it))
        {
            return;
        }
        let decoder = &self.caller.console.decoder;
        let key = decoder.read(&self.scan.topic, "key", record.key).await;
        if !contains(in_key, record.key, &key) {
            self.found.undecoded += u64::from(matches!(key, Reading::Failed(_)));
            return;
        }
        let value = decoder.read(&self.scan.topic, "value", record.value).await;
        if !contains(in_value, record.value, &value) {
            self.found.undecoded += u64::from(matches!(value, Reading::Failed(_)));
            return;
        }
        let headers = record.headers().take(HEADERS_MAX).map(|it| {
            [Some(it.key.as_bytes()), it.value].map(|it| excerpt(it, Reading::Plain, KEY_BYTES_MAX))
        });
        self.found.records.push(ShownRecord {
            partition: self.scan.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: excerpt(record.key, key, KEY_BYTES_MAX),
            value: excerpt(record.value, value, VALUE_BYTES_MAX),
            headers: headers.collect(),
            header_count: record.headers().count(),
            transaction,
        });
    }

    /// The state of a transactional batch after the last stable offset.
    async fn unstable(
        &self,
        batch: &ReadBatch,
        producers: &mut Option<Vec<ActiveProducer>>,
    ) -> Outcome<Transaction> {
        if producers.is_none() {
            *producers = Some(
                self.caller
                    .call(&DescribeProducers {
                        partition: TopicPartition::new(&self.scan.topic, self.scan.partition),
                    })
                    .await?,
            );
        }
        let is_open = |it: &ActiveProducer| {
            Some(it.producer.id) == batch.transactional_producer
                && it.open_from.is_some_and(|from| from < batch.next_offset)
        };
        Ok(if producers.iter().flatten().any(is_open) {
            Transaction::Open
        } else {
            Transaction::Unknown
        })
    }

    /// Reads one fetch, and returns the isolation of the next. Only `read_committed` reveals aborted
    /// transactions, and only `read_uncommitted` reads beyond an open one.
    async fn fetch(&mut self, isolation: Isolation) -> Outcome<Isolation> {
        let offset = self.found.next;
        let fetch = FetchBatches {
            topic: &self.scan.topic,
            partition: self.scan.partition,
            offset,
            bytes_max: FETCH_BYTES,
        };
        let mut batches: BatchReader = self.caller.call(&FetchIsolated(fetch, isolation)).await?;
        let mut producers = None;
        while let Some(batch) = batches
            .read()
            .map_err(|why| unreadable(self.found.next, &why))?
        {
            let transaction = match (batch.transactional_producer, isolation) {
                (None, _) => None,
                _ if batch.is_aborted => Some(Transaction::Aborted),
                (_, Isolation::ReadCommitted) => Some(Transaction::Committed),
                _ if batch.next_offset <= batches.last_stable_offset => {
                    return Ok(Isolation::ReadCommitted);
                }
                _ => Some(self.unstable(&batch, &mut producers).await?),
            };
            for record in batch.records().take_while(|it| it.offset < self.scan.to) {
                self.visit(&record, transaction).await;
                self.found.next = record.offset + 1;
                if self.is_over(true) {
                    return Ok(isolation);
                }
            }
            self.found.next = batch.next_offset.min(self.scan.to).max(self.found.next);
            if self.is_over(self.found.next > offset) {
                break;
            }
        }
        Ok(if self.found.next < batches.last_stable_offset {
            isolation
        } else {
            Isolation::ReadUncommitted
        })
    }
}

pub(super) async fn scan_here(caller: &Caller, it: Scan) -> Outcome<Scanned> {
    let _turn = caller.console.scans.acquire().await;
    let mut scanner = Scanner {
        caller,
        scan: &it,
        filters: [&it.key, &it.value, &it.header].map(Finder::new),
        began: Instant::now(),
        found: Scanned {
            records: Vec::new(),
            next: it.from,
            undecoded: 0,
        },
    };
    let mut isolation = Isolation::ReadUncommitted;
    let mut is_repeat = false;
    while !scanner.is_over(!is_repeat) {
        let next = scanner.fetch(isolation).await?;
        is_repeat = next != isolation && next == Isolation::ReadCommitted;
        isolation = next;
    }
    Ok(scanner.found)
}
