//! The rollback of one partition: it appends the records after its mark.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use highwater_base::BatchHeader;
use highwater_base::crc::crc32c;
use highwater_base::record_batch::ATTRIBUTE_LOG_APPEND_TIME;
use highwater_client::Codec;
use highwater_client::calls::ProducerIdentity;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::returns::{Mark, Span};
use highwater_wire::record_stream::{RecordStream, Streamed};

use super::marks;
use super::offsets::Translation;
use super::topics::Topic;
use super::writing::{Record, Writer};
use super::{Progress, Returned, failure};
use crate::MirrorError;
use crate::batches::Position;
use crate::reader::Reader;
use crate::sites::Sites;

/// One partition of a rollback.
pub(super) struct Log<'a> {
    pub topic: &'a Topic,
    pub at: TopicPartition,
    /// From the switch to the last stable offset here.
    pub offsets: Range<i64>,
    pub source_end: i64,
}

impl Log<'_> {
    /// What earlier commands have copied.
    pub fn mark(&self) -> &Mark {
        &self.topic.marks[self.at.partition as usize]
    }

    /// The first offset that an application has written in this cluster.
    pub fn written_from(&self) -> i64 {
        self.topic
            .written_from
            .get(self.at.partition as usize)
            .copied()
            .unwrap_or(0)
    }

    /// The first offset that a mark does not cover.
    pub fn first_unsent(&self, mark: &Mark) -> i64 {
        mark.spans.last().map_or(self.offsets.start, |it| it.end)
    }

    pub fn has_setting(&self, key: &str, part: &str) -> bool {
        self.topic
            .settings
            .get(key)
            .is_some_and(|value| value.contains(part))
    }

    pub fn is_stamped_by_source(&self) -> bool {
        self.has_setting("message.timestamp.type", "LogAppendTime")
    }
}

/// The committed records of a range, batch by batch.
pub(super) struct Records {
    reader: Reader,
    position: Position,
    end: i64,
    batches: VecDeque<Vec<u8>>,
    stream: RecordStream,
}

impl Records {
    pub async fn open<R: Runtime>(
        client: &Client<R>,
        (at, id): (&TopicPartition, [u8; 16]),
        offsets: Range<i64>,
    ) -> Result<Records, MirrorError> {
        Ok(Records {
            reader: Reader::open(client, &at.topic, (id, at.partition)).await?,
            position: Position::at(offsets.start),
            end: offsets.end,
            batches: VecDeque::new(),
            stream: RecordStream::default(),
        })
    }

    fn decode(&mut self, batch: &[u8]) -> Result<Vec<Record>, String> {
        let header = BatchHeader::parse(batch).map_err(|it| it.to_string())?;
        let codec = Codec::from_attributes(header.attributes).ok_or("its codec is unknown")?;
        let stamp =
            (header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0).then_some(header.max_timestamp);

        let mut records = Vec::new();
        self.stream.begin(&header, codec);
        while !header.is_control() {
            match self
                .stream
                .step(&header, batch)
                .map_err(|it| it.to_string())?
            {
                Streamed::Record(it) => records.push(Record {
                    offset: it.offset.0,
                    timestamp: stamp.unwrap_or(it.timestamp),
                    codec,
                    key: it
                        .key
                        .map(|key| BuildHasherDefault::<DefaultHasher>::new().hash_one(key)),
                    is_tombstone: it.is_tombstone,
                    fields: it.tail.to_vec(),
                }),
                Streamed::Unpacked(_) => {}
                Streamed::End => break,
            }
        }
        Ok(records)
    }

    pub async fn next<R: Runtime>(&mut self) -> Result<Option<Vec<Record>>, MirrorError> {
        while self.batches.is_empty() && self.position.read < self.end {
            // The gaps need no markers here, however long they are.
            self.position = Position::at(self.position.read);
            self.batches = self
                .reader
                .read::<R>(&mut self.position, self.end)
                .await?
                .into();
        }
        let batch = self.batches.pop_front();
        batch
            .map(|it| self.decode(&it).map_err(MirrorError::Other))
            .transpose()
    }
}

/// What a rollback has changed in a partition beside its end.
fn entries(log: &Log<'_>, returned: &Returned, foreign: i64) -> Vec<Entry> {
    let note = |text: String| Entry::new(Subject::Records, Weight::Note, text);
    let mut entries = Vec::new();
    if returned.first_difference.is_some() {
        entries.push(note(
            "records have other offsets at the source; check those that applications store".into(),
        ));
    }
    if foreign > 0 {
        entries.push(note(format!(
            "partition {}: others have written {foreign} offsets at the source since the switch",
            log.at.partition
        )));
    }
    if log.is_stamped_by_source() && returned.copied + returned.present > 0 {
        entries.push(note(
            "the source gives the records new timestamps (LogAppendTime)".into(),
        ));
    }
    entries
}

/// A mark is useless if either log has lost what it covers.
fn check_mark(log: &Log<'_>, mark: &Mark) -> Result<(), MirrorError> {
    let base = log.offsets.start;
    let (end, source_end) = mark
        .spans
        .last()
        .map_or((base, base), |it| (it.end, it.source_end()));
    let (side, now, then) = match (log.source_end < source_end, log.offsets.end < end) {
        (true, _) => ("the source", log.source_end, source_end),
        (_, true) => ("this cluster", log.offsets.end, end),
        _ => return Ok(()),
    };
    Err(MirrorError::Other(format!(
        "{side} has lost records: its log ends at {now}, and ended at {then}; delete the topic at the \
         source to get all of it back"
    )))
}

impl<R: Runtime> Sites<R> {
    /// Whether the source has the last record of a batch where it would be.
    async fn has_arrived(
        &self,
        log: &Log<'_>,
        (batch, crc): (Span, u32),
    ) -> Result<bool, MirrorError> {
        let last = batch.source_end() - 1;
        if last >= log.source_end {
            return Ok(false);
        }

        let mut records =
            Records::open(&self.source, (&log.at, log.topic.source_id), last..last + 1).await?;
        let mut has_arrived = false;
        while let Some(found) = records.next::<R>().await? {
            has_arrived |= found
                .iter()
                .any(|it| it.offset == last && crc32c(&it.fields) == crc);
        }
        Ok(has_arrived)
    }

    /// Decides on the last batch of an interrupted command. Returns the number of its records if it is sent
    /// again although it may have arrived behind those of another producer.
    pub(super) async fn settle_doubt(
        &self,
        log: &Log<'_>,
        mark: &mut Mark,
    ) -> Result<Option<i64>, MirrorError> {
        let Some((batch, crc)) = marks::in_doubt(mark) else {
            return Ok(None);
        };
        let has_arrived = self.has_arrived(log, (batch, crc)).await?;
        marks::settle(mark, has_arrived.then_some(batch.source_start));
        Ok((!has_arrived && log.source_end >= batch.source_end()).then_some(batch.count))
    }

    /// Translates the offsets of the records that earlier commands have copied.
    ///
    /// In a span with gaps the records are counted. Where this cluster has since removed some, the later
    /// ones get offsets that are too low. A group then repeats records, and skips none.
    async fn retrace(
        &self,
        log: &Log<'_>,
        mark: &Mark,
        translation: &mut Translation,
    ) -> Result<(), MirrorError> {
        let mut from = log.offsets.start;
        for span in &mark.spans {
            let offsets = std::mem::replace(&mut from, span.end)..span.end;
            if offsets.end - offsets.start == span.count {
                translation.add_all(offsets, span.source_start);
                continue;
            }

            let mut records = Records::open(&self.local, (&log.at, log.topic.id), offsets).await?;
            let mut theirs = span.source_start;
            while let Some(batch) = records.next::<R>().await? {
                for record in batch {
                    translation.add(record.offset, theirs);
                    theirs = span.source_end().min(theirs + 1);
                }
            }
            translation.add_removed(span.end, theirs);
        }
        Ok(())
    }

    /// Appends the records after the writer's mark.
    async fn append(
        &self,
        log: &Log<'_>,
        counted_start: i64,
        writer: &mut Writer<'_, R>,
        translation: &mut Translation,
        progress: Progress<'_>,
    ) -> Result<(), MirrorError> {
        let from = log.first_unsent(&writer.mark);
        if from >= log.offsets.end {
            return Ok(());
        }

        let mut records =
            Records::open(&self.local, (&log.at, log.topic.id), from..log.offsets.end).await?;
        if records.reader.start > from.max(counted_start) {
            return Err(MirrorError::Other(
                "this cluster has deleted records since the count; raise the topic's retention, and repeat \
                 this command"
                    .into(),
            ));
        }
        while let Some(batch) = records.next::<R>().await? {
            progress(&log.at, log.offsets.end - records.position.read);
            writer.add(batch, translation).await?;
        }
        writer.flush(translation).await?;

        // The mark also covers the markers after the last record, or their deletion would count as a loss.
        if let Some(last) = writer.mark.spans.last_mut() {
            last.end = log.offsets.end;
        }
        Ok(())
    }

    /// Without a `producer` it only counts, and translates the offsets that the records would get. A
    /// partition that fails while it appends has a result, but no translation. `counted_start` is the log
    /// start for which the losses were counted.
    pub(super) async fn return_log(
        &self,
        log: &Log<'_>,
        counted_start: i64,
        mut translation: Translation,
        producer: Option<ProducerIdentity>,
        progress: Progress<'_>,
    ) -> Result<(Returned, Option<Translation>, Vec<Entry>), MirrorError> {
        let (base, mut found) = (log.offsets.start, Vec::new());

        let mut mark = log.mark().clone();
        let repeated = self.settle_doubt(log, &mut mark).await;
        if let Some(count) = repeated.map_err(MirrorError::at_source)? {
            let text = format!(
                "partition {}: {count} records of an interrupted command may be there twice",
                log.at.partition
            );
            found.push(Entry::new(Subject::Records, Weight::Note, text));
        }
        check_mark(log, &mark)?;
        self.retrace(log, &mark, &mut translation).await?;
        translation.foreign = marks::foreign(&mark, base..log.source_end);

        let present = mark.spans.iter().map(|it| it.count as u64).sum();
        let mut writer = Writer::new(self, log, producer, mark);
        let mut result = self
            .append(log, counted_start, &mut writer, &mut translation, progress)
            .await;
        if result.is_ok() && writer.mark != *log.mark() {
            result = writer.store_mark().await;
        }
        found.extend(result.as_ref().err().map(|error| failure(&log.at, error)));
        translation.end = writer.mark.spans.last().map_or(base, Span::source_end);

        let returned = Returned {
            topic: log.at.topic.clone(),
            partition: log.at.partition,
            offsets: log.offsets.clone(),
            copied: writer.written,
            present,
            first_difference: translation.first_difference,
        };
        let foreign = translation.foreign.iter().map(|it| it.end - it.start).sum();
        found.extend(entries(log, &returned, foreign));
        Ok((returned, result.is_ok().then_some(translation), found))
    }
}
