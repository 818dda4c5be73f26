//! From input to records: it is divided, and each part is sent with what the arguments add.
//!
//! What one read brings leaves in one turn, so a typed line leaves at once and a piped file in full
//! batches.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, RecordToSend};
use memchr::memmem;

use super::arguments::ProduceArguments;
use super::input::Input;
use super::json_stream::{JsonStream, Part};
use super::kept_offsets::KeptOffsets;
use super::writer::Writer;
use crate::output::warn;
use crate::produce::encoder::Encoder;
use crate::record_json::{self, JsonRecord};
use crate::{CommandError, raw};

/// A part of the input may be so many times as large as a record, since JSON has six bytes for some.
const PART_TO_RECORD_MAX: usize = 8;

/// How an input is divided.
#[derive(Clone, Copy, Debug)]
enum Division<'a> {
    Delimiter(&'a [u8]),
    Whole,
    Batches,
    Objects,
}

pub(super) struct Sender<'a> {
    encoder: Encoder<'a>,
    arguments: &'a ProduceArguments,
    topic: &'a str,
    producer: &'a Writer,
    /// Whether to send no more.
    is_stopped: &'a dyn Fn() -> bool,
    /// Times like "15m" count back from this one.
    started_ms: i64,
    /// So that input without a delimiter does not fill the memory.
    part_bytes_max: usize,
    /// Records so far, or batches.
    parts: u64,
    /// Parts between JSON objects that had nothing; an error counts them for its number.
    blank_parts: u64,
    /// The line on which the current JSON object begins, if the input is divided into objects.
    object_line: Option<u64>,
    /// The file that is being sent, in which `object_line` counts.
    file: Option<&'a Path>,
    has_reported_omitted_value: bool,
    /// The topic's last partition, once a JSON record has named one that does not exist.
    last_partition: Option<i32>,
    pub kept_offsets: Option<KeptOffsets<'a>>,
}

impl<'a> Sender<'a> {
    pub fn new(
        client: &'a Client,
        (arguments, topic): (&'a ProduceArguments, &'a str),
        (producer, record_bytes_max): (&'a Writer, usize),
        is_stopped: &'a dyn Fn() -> bool,
        encoder: Encoder<'a>,
    ) -> Self {
        Sender {
            encoder,
            arguments,
            topic,
            producer,
            is_stopped,
            started_ms: client.now().wall_ms,
            part_bytes_max: record_bytes_max.saturating_mul(PART_TO_RECORD_MAX),
            parts: 0,
            blank_parts: 0,
            object_line: None,
            file: None,
            has_reported_omitted_value: false,
            last_partition: None,
            kept_offsets: arguments
                .input
                .keep_offsets
                .then(|| KeptOffsets::new(client, topic)),
        }
    }

    fn division(&self) -> Division<'a> {
        let input = &self.arguments.input;
        let has_json_values = self.has_only_json() && self.arguments.record.key_separator.is_none();
        let is_json = input.json || self.arguments.schemas.name_a_value_schema();
        let are_files_whole = !self.arguments.files.is_empty() && !input.lines && !is_json;
        match &input.delimiter {
            Some(delimiter) => Division::Delimiter(&delimiter.0),
            None if input.null => Division::Delimiter(b"\0"),
            None if input.raw => Division::Batches,
            None if input.whole || are_files_whole => Division::Whole,
            None if input.json || has_json_values => Division::Objects,
            None => Division::Delimiter(b"\n"),
        }
    }

    /// Whether every part has JSON, so that a blank one means nothing.
    fn has_only_json(&self) -> bool {
        let ProduceArguments {
            input,
            record,
            schemas,
            ..
        } = self.arguments;
        input.json || schemas.name_a_value_schema() && !record.tombstones
    }

    fn has_enough(&self) -> bool {
        self.arguments
            .input
            .max_records
            .is_some_and(|max| self.parts >= max)
    }

    /// An error in the part that is sent next.
    fn failure(&self, reason: impl std::fmt::Display) -> CommandError {
        let kind = match self.division() {
            Division::Delimiter(b"\n") | Division::Objects => "line",
            Division::Delimiter(_) | Division::Whole => "record",
            Division::Batches => "batch",
        };
        let number = self
            .object_line
            .unwrap_or(self.parts + self.blank_parts + 1);
        let place = match (self.file, self.object_line) {
            (Some(file), Some(_)) => format!("{}: {kind} {number}", file.display()),
            _ => format!("{kind} {number}"),
        };
        CommandError::Failed(format!("{place}: {reason}"))
    }

    /// Invalid text is reported with its place in the input.
    fn unreadable(&self, name: &str, error: &io::Error) -> CommandError {
        match error.kind() {
            io::ErrorKind::InvalidData => self.failure(error),
            _ => CommandError::Failed(format!("cannot read {name}: {error}")),
        }
    }

    /// Sends the messages, the files, or else standard input.
    pub async fn send_all(&mut self) -> Result<(), CommandError> {
        let (messages, files) = (&self.arguments.input.messages, &self.arguments.files);
        if messages.is_empty() && files.is_empty() {
            return self.send_input("standard input", Ok(io::stdin())).await;
        }
        for message in messages {
            self.send_record(message.as_bytes()).await?;
        }
        // A name that is misspelt is found before the first record has left.
        if let Some(missing) = files.iter().find(|path| !path.exists()) {
            return Err(CommandError::Usage(format!(
                "there is no file {}; to send it as a value, use --message",
                missing.display()
            )));
        }
        for path in files {
            self.file = Some(path);
            self.send_input(&path.display().to_string(), File::open(path))
                .await?;
        }
        Ok(())
    }

    async fn send_input(
        &mut self,
        name: &str,
        source: io::Result<impl Read + Send + 'static>,
    ) -> Result<(), CommandError> {
        let is_text = self.arguments.input.json || matches!(self.division(), Division::Objects);
        let start = if is_text {
            Input::read_text_from
        } else {
            Input::read_from
        };
        let mut input = source
            .and_then(start)
            .map_err(|error| self.unreadable(name, &error))?;
        if let Division::Objects = self.division() {
            let mut stream = match self.arguments.input.json {
                true => JsonStream::new(),
                false => JsonStream::of_values(),
            };
            self.object_line = Some(stream.line());
            while !self.has_enough() && !(self.is_stopped)() {
                let piece = input
                    .next()
                    .await
                    .map_err(|error| self.unreadable(name, &error))?;
                stream.push(piece.as_deref());
                // Ctrl-C also ends the writer of our pipe, perhaps in the middle of an object.
                if piece.is_some() || !(self.is_stopped)() {
                    self.send_objects(&mut stream).await?;
                }
                if piece.is_none() {
                    break;
                }
            }
            return Ok(());
        }
        let (mut rest, mut is_first) = (Vec::new(), true);
        // Going on after a failure would leave a hole in the middle of the input.
        while !self.has_enough() && !(self.is_stopped)() {
            let Some(piece) = input
                .next()
                .await
                .map_err(|error| self.unreadable(name, &error))?
            else {
                return self.send_last(&rest).await;
            };
            if std::mem::take(&mut is_first) {
                self.warn_of_windows_text(name, &piece);
            }
            rest.extend_from_slice(&piece);
            let sent = self.send_whole_parts(&rest).await?;
            rest.drain(..sent);
            self.check_size(rest.len())?;
        }
        Ok(())
    }

    /// Of a part whose end has not come yet.
    fn check_size(&self, bytes: usize) -> Result<(), CommandError> {
        if bytes > self.part_bytes_max {
            return Err(self.failure(format!(
                "it has more than {} bytes; raise --max-message-bytes or send less",
                self.part_bytes_max
            )));
        }
        Ok(())
    }

    /// Sends the objects that are complete.
    async fn send_objects(&mut self, stream: &mut JsonStream) -> Result<(), CommandError> {
        while !self.has_enough() {
            let Some(Part { line, object }) = stream.next_object() else {
                self.object_line = Some(stream.line());
                return self.check_size(stream.pending_bytes());
            };
            self.object_line = Some(line);
            let object = object.map_err(|why| self.failure(why))?;
            self.send_record(object).await?;
        }
        Ok(())
    }

    /// Lines are sent byte for byte, so these would end up in the records.
    fn warn_of_windows_text(&self, name: &str, start: &[u8]) {
        let input = &self.arguments.input;
        let are_lines = matches!(self.division(), Division::Delimiter(b"\n"));
        if !are_lines || input.json || input.delimiter.is_some() {
            return;
        }
        if let [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = start {
            warn(&format!(
                "{name} starts with a byte order mark, which becomes part of the first record; save it \
                 as UTF-8 without one"
            ));
        }
        match memchr::memchr(b'\n', start) {
            Some(at) if start[..at].ends_with(b"\r") => warn(&format!(
                "the lines of {name} end with CR, which becomes part of each record; to drop it, pass \
                 --delimiter '\\r\\n'"
            )),
            None if start.trim_ascii_end().contains(&b'\r') => warn(&format!(
                "the lines of {name} seem to end with CR alone, so they become one record; to divide them, \
                 pass --delimiter '\\r'"
            )),
            _ => {}
        }
    }

    /// Returns how many bytes they had.
    async fn send_whole_parts(&mut self, bytes: &[u8]) -> Result<usize, CommandError> {
        let mut sent = 0;
        match self.division() {
            Division::Whole | Division::Objects => {}
            Division::Delimiter(delimiter) => {
                for end in memmem::find_iter(bytes, delimiter) {
                    self.send_record(&bytes[sent..end]).await?;
                    sent = end + delimiter.len();
                }
            }
            Division::Batches => {
                while let Some(frame) =
                    raw::parse(&bytes[sent..]).map_err(|why| self.failure(why))?
                {
                    self.send_frame(&frame).await?;
                    sent += frame.bytes();
                }
            }
        }
        Ok(sent)
    }

    /// What is left at the end of an input.
    async fn send_last(&mut self, rest: &[u8]) -> Result<(), CommandError> {
        match self.division() {
            // Ctrl-C also ends whoever writes into our pipe, perhaps in the middle of a record.
            _ if (self.is_stopped)() => Ok(()),
            Division::Delimiter(_) | Division::Batches if rest.is_empty() => Ok(()),
            Division::Delimiter(_) | Division::Whole | Division::Objects => {
                self.send_record(rest).await
            }
            Division::Batches => Err(self.failure("the input ends in the middle of it")),
        }
    }

    async fn send_frame(&mut self, frame: &raw::Frame<'_>) -> Result<(), CommandError> {
        let partition = self.arguments.record.partition.unwrap_or(frame.partition);
        let (header, batch) = match (&frame.content, &self.kept_offsets) {
            (raw::Content::Batch { header, bytes }, _) => (header, *bytes),
            (raw::Content::End { offset }, Some(kept)) => {
                return kept.end_at(partition, *offset).await;
            }
            (raw::Content::End { .. }, None) => return Ok(()),
        };
        if let Some(kept_offsets) = &mut self.kept_offsets {
            kept_offsets.prepare(partition, header).await?;
        }
        let sent = self.producer.send_batch(self.topic, partition, batch).await;
        self.count(sent.map(drop))
    }

    async fn send_record(&mut self, part: &[u8]) -> Result<(), CommandError> {
        if self.has_enough() {
            return Ok(());
        }
        let (input, given) = (&self.arguments.input, &self.arguments.record);
        let is_line = input.messages.is_empty() && !matches!(self.division(), Division::Whole);
        if (input.json || is_line && self.has_only_json()) && part.trim_ascii().is_empty() {
            self.blank_parts += 1;
            return Ok(());
        }
        let parsed = match input.json {
            true => record_json::parse(part).map_err(|reason| self.failure(reason))?,
            false => JsonRecord::default(),
        };
        if parsed.is_value_omitted && !std::mem::replace(&mut self.has_reported_omitted_value, true)
        {
            let reason = "an object without \"value\" is sent as a tombstone, which rpk prints that way; \
                          old releases of rpk also omit an empty value";
            warn(&self.failure(reason).to_string());
        }
        let (key, value) = match input.json {
            true => (parsed.key.as_deref(), parsed.value.as_deref()),
            false => split_key(part, given.key_separator.as_ref().map(|it| &it.0[..])),
        };
        let own = parsed.headers.iter();
        let own = own.map(|(name, value)| (name.as_str(), value.as_deref()));
        let common = given.headers.iter();
        let common = common.map(|(name, value)| (name.as_str(), Some(value.as_bytes())));
        let may_exist = |it: &i32| {
            self.last_partition
                .is_none_or(|last| (0..=last).contains(it))
        };
        let named = parsed
            .partition
            .filter(|it| !input.ignore_partition && may_exist(it));
        let mut record = RecordToSend {
            key: key.or(given.key.as_deref().map(str::as_bytes)),
            value: value.filter(|value| !(given.tombstones && value.is_empty())),
            headers: &own.chain(common).collect::<Vec<_>>(),
            timestamp: parsed
                .timestamp
                .or(given.timestamp)
                .map(|it| it.wall_ms(self.started_ms)),
            partition: given.partition.or(named),
        };
        let encoded = self
            .encoder
            .encode(&record, input.json.then_some(part), &parsed);
        let [key, value] = encoded.map_err(|why| self.failure(why))?;
        record.key = key.as_deref().or(record.key);
        record.value = value.as_deref().or(record.value);
        let mut sent = self.producer.send(self.topic, &record).await;
        if let Err(error @ ClientError::UnknownPartition { last, .. }) = &sent
            && given.partition.is_none()
        {
            warn(&format!(
                "{error}; records that name a missing partition are partitioned by key, and \
                 --ignore-partition does that for all records"
            ));
            self.last_partition = Some(*last);
            record.partition = None;
            sent = self.producer.send(self.topic, &record).await;
        }
        self.count(sent.map(drop))
    }

    fn count(&mut self, sent: Result<(), ClientError>) -> Result<(), CommandError> {
        sent.map_err(|error| match error {
            ClientError::RecordTooLarge { bytes, max, .. } => {
                self.failure(ClientError::RecordTooLarge {
                    bytes,
                    setting: "--max-message-bytes",
                    max,
                })
            }
            _ => self.failure(error),
        })?;
        self.parts += 1;
        Ok(())
    }
}

fn split_key<'a>(part: &'a [u8], separator: Option<&[u8]>) -> (Option<&'a [u8]>, Option<&'a [u8]>) {
    match separator.and_then(|it| Some((memmem::find(part, it)?, it.len()))) {
        Some((at, length)) => (part.get(..at), part.get(at + length..)),
        None => (None, Some(part)),
    }
}

#[cfg(test)]
mod tests {
    use super::split_key;

    #[test]
    fn records_split_at_the_first_separator() {
        for (part, separator, key, value) in [
            ("k:v:w", Some(":"), Some("k"), "v:w"),
            ("k->v", Some("->"), Some("k"), "v"),
            (":v", Some(":"), Some(""), "v"),
            ("v", Some(":"), None, "v"),
            ("k:v", None, None, "k:v"),
        ] {
            let split = split_key(part.as_bytes(), separator.map(str::as_bytes));
            assert_eq!(split, (key.map(str::as_bytes), Some(value.as_bytes())));
        }
    }
}
