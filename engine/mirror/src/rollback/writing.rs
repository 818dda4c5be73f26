//! Appends records to one partition of the source, as an idempotent producer. Their bytes stay as they are.

use std::time::Duration;

use highwater_base::crc::crc32c;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, ErrorCode};
use highwater_client::Codec;
use highwater_client::calls::{ProduceBatch, ProducerIdentity};
use highwater_client::driver::Runtime;
use highwater_meta::mirror::returns::{Mark, Span};
use highwater_wire::compression::compress;
use highwater_wire::records::varlong_bytes;
use highwater_wire::writer::put_varlong;

use super::marks;
use super::offsets::Translation;
use super::records::Log;
use crate::MirrorError;
use crate::sites::Sites;
use crate::translation::{TIMESTAMP_DIFFERENCE, TIMESTAMP_LIMITS};

/// Records are gathered up to this size before compression. One batch is in flight for each partition.
const BATCH_BYTES: usize = 900 << 10;
/// A broker learns of a raised limit a moment after the controller.
const LIMIT_ATTEMPTS: usize = 25;
const LIMIT_PAUSE: Duration = Duration::from_millis(200);

/// A committed record.
pub(super) struct Record {
    pub offset: i64,
    pub timestamp: i64,
    /// That of its batch.
    pub codec: Codec,
    /// A hash of its key, if it has one.
    pub key: Option<u64>,
    pub is_tombstone: bool,
    /// The key, the value and the headers, as they are encoded.
    pub fields: Vec<u8>,
}

fn encode(
    records: &[Record],
    codec: Codec,
    (producer, sequence): (ProducerIdentity, i32),
) -> Result<Vec<u8>, MirrorError> {
    let (base_timestamp, mut body) = (records[0].timestamp, Vec::new());
    for (offset_delta, record) in (0..).zip(records) {
        let time_delta = record.timestamp.wrapping_sub(base_timestamp);
        let length =
            1 + varlong_bytes(time_delta) + varlong_bytes(offset_delta) + record.fields.len();
        put_varlong(&mut body, length as i64);
        body.push(0);
        put_varlong(&mut body, time_delta);
        put_varlong(&mut body, offset_delta);
        body.extend_from_slice(&record.fields);
    }

    let mut batch = vec![0; HEADER_BYTES];
    batch.extend(compress(codec, &body).map_err(|it| MirrorError::Other(it.to_string()))?);
    let header = BatchHeader {
        base_offset: 0,
        batch_length: 0,
        partition_leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: codec as i16,
        last_offset_delta: records.len() as i32 - 1,
        base_timestamp,
        max_timestamp: records
            .iter()
            .map(|it| it.timestamp)
            .fold(base_timestamp, i64::max),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: sequence,
        record_count: records.len() as i32,
    };
    header.seal(&mut batch);
    Ok(batch)
}

/// A batch of the first records that has at most `bytes_max`, and their number.
fn fit(
    records: &[Record],
    bytes_max: usize,
    writer: (ProducerIdentity, i32),
) -> Result<(Vec<u8>, usize), MirrorError> {
    let mut count = records.len();
    while count > 1 {
        let batch = encode(&records[..count], records[0].codec, writer)?;
        if batch.len() <= bytes_max {
            return Ok((batch, count));
        }
        count /= 2;
    }

    // Its producer may have compressed it better.
    for codec in [records[0].codec, Codec::None, Codec::Gzip, Codec::Zstd] {
        let batch = encode(&records[..1], codec, writer)?;
        if batch.len() <= bytes_max {
            return Ok((batch, 1));
        }
    }
    Err(MirrorError::Other(format!(
        "the record at offset {} has {} bytes; raise max.message.bytes at the source, and repeat this \
         command",
        records[0].offset,
        records[0].fields.len()
    )))
}

/// What the settings of the source's topic require of a record. A dry run finds violations too.
struct Rules {
    needs_key: bool,
    /// Each key with its value, and with whether it limits the past and the future.
    time_limits: Vec<(&'static str, i64, [bool; 2])>,
}

impl Rules {
    fn of(log: &Log<'_>) -> Rules {
        let [before, after] = TIMESTAMP_LIMITS;
        let keys = [
            (before, [true, false]),
            (after, [false, true]),
            (TIMESTAMP_DIFFERENCE, [true, true]),
        ];
        let limit = |(key, sides)| Some((key, log.topic.settings.get(key)?.parse().ok()?, sides));
        Rules {
            needs_key: log.has_setting("cleanup.policy", "compact"),
            time_limits: keys
                .into_iter()
                .filter(|_| !log.is_stamped_by_source())
                .filter_map(limit)
                .collect(),
        }
    }

    fn check(&self, record: &Record, now_ms: i64) -> Result<(), MirrorError> {
        let ahead_ms = record.timestamp.saturating_sub(now_ms);
        let is_exceeded = |(_, limit_ms, sides): &&(&str, i64, [bool; 2])| {
            record.timestamp >= 0
                && sides[usize::from(ahead_ms > 0)]
                && ahead_ms.saturating_abs() > *limit_ms
        };
        let problem = match self.time_limits.iter().find(is_exceeded) {
            Some((key, limit_ms, _)) => format!(
                "a timestamp that is {} ms from now; raise {key} at the source, where it is {limit_ms}",
                ahead_ms.saturating_abs()
            ),
            None if self.needs_key && record.key.is_none() => {
                "no key; remove compact from cleanup.policy at the source".to_owned()
            }
            None => return Ok(()),
        };
        Err(MirrorError::Other(format!(
            "the record at offset {} has {problem}",
            record.offset
        )))
    }
}

/// See the module.
pub(super) struct Writer<'a, R: Runtime> {
    sites: &'a Sites<R>,
    log: &'a Log<'a>,
    rules: Rules,
    /// `None` in a dry run.
    producer: Option<ProducerIdentity>,
    gathered: Vec<Record>,
    gathered_bytes: usize,
    pub mark: Mark,
    pub written: u64,
}

impl<'a, R: Runtime> Writer<'a, R> {
    pub fn new(
        sites: &'a Sites<R>,
        log: &'a Log<'a>,
        producer: Option<ProducerIdentity>,
        mark: Mark,
    ) -> Self {
        Writer {
            sites,
            log,
            rules: Rules::of(log),
            producer,
            gathered: Vec::new(),
            gathered_bytes: 0,
            mark,
            written: 0,
        }
    }

    pub async fn store_mark(&mut self) -> Result<(), MirrorError> {
        let Some(producer) = self.producer else {
            return Ok(());
        };
        (self.mark.producer, self.mark.source_id) = (producer.id, self.log.topic.source_id);
        let key = (self.log.topic.id, self.log.at.partition);
        self.sites.store_mark(key, &mut self.mark).await
    }

    pub async fn add(
        &mut self,
        records: Vec<Record>,
        translation: &mut Translation,
    ) -> Result<(), MirrorError> {
        let now_ms = self.sites.local.now().wall_ms;
        for record in records {
            self.rules.check(&record, now_ms)?;
            let is_full = self.gathered_bytes + record.fields.len()
                > BATCH_BYTES.min(self.log.topic.batch_bytes_max());
            if is_full
                || self
                    .gathered
                    .first()
                    .is_some_and(|it| it.codec != record.codec)
            {
                self.flush(translation).await?;
            }
            self.gathered_bytes += record.fields.len() + size_of::<Record>();
            self.gathered.push(record);
        }
        Ok(())
    }

    /// Returns the offset of the batch's first record.
    async fn send(&self, batch: &[u8]) -> Result<i64, MirrorError> {
        let (topic, partition) = (&self.log.at.topic[..], self.log.at.partition);
        let call = ProduceBatch {
            topic,
            partition,
            batch,
        };
        for _ in 1..LIMIT_ATTEMPTS {
            match self.sites.source.call_leader(topic, partition, &call).await {
                Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) => {
                    R::sleep(LIMIT_PAUSE).await
                }
                result => return result.map_err(MirrorError::Source),
            }
        }
        self.sites
            .source
            .call_leader(topic, partition, &call)
            .await
            .map_err(MirrorError::Source)
    }

    pub async fn flush(&mut self, translation: &mut Translation) -> Result<(), MirrorError> {
        let gathered = std::mem::take(&mut self.gathered);
        self.gathered_bytes = 0;

        let mut rest = &gathered[..];
        while !rest.is_empty() {
            let producer = self
                .producer
                .unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
            let sequence = (self.written % (1 << 31)) as i32;
            let (batch, count) = fit(rest, self.log.topic.batch_bytes_max(), (producer, sequence))?;
            let (expected, last) = (self.log.source_end + self.written as i64, &rest[count - 1]);
            self.mark.spans.push(Span {
                end: last.offset + 1,
                source_start: expected,
                count: count as i64,
            });
            self.mark.unconfirmed = Some(crc32c(&last.fields));
            self.store_mark().await?;

            let first = match self.producer {
                Some(_) => self.send(&batch).await?,
                None => expected,
            };
            self.written += count as u64;
            marks::settle(&mut self.mark, Some(first));
            if first != expected {
                self.store_mark().await?;
                return Err(MirrorError::Other(
                    "another producer writes to it at the source; stop it".into(),
                ));
            }

            for (theirs, record) in (first..).zip(&rest[..count]) {
                translation.add(record.offset, theirs);
            }
            rest = &rest[count..];
        }
        Ok(())
    }
}
