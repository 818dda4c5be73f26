//! Which of the records that were read are printed, and in which shape.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, stdout};

use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;
use highwater_client::group::TopicPartition;
use highwater_schemas::BytesForm;
use regex::bytes::Regex;

use super::Reader;
use super::arguments::OutputArguments;
use super::format::{Format, Showing};
use super::json::Object;
use super::output::Output;
use crate::schemas::{Schemas, as_text};
use crate::{CommandError, raw};

const WRITE_BYTES: usize = 64 << 10;

pub(super) struct Printer<'a> {
    schemas: Option<Schemas>,
    arguments: &'a OutputArguments,
    format: Format,
    showing: Showing,
    out: Output,
    text: Vec<u8>,
    /// With --raw: the offset after the last printed record of each partition.
    raw_ends: BTreeMap<TopicPartition, i64>,
    pub printed: u64,
    printed_max: u64,
}

fn format_of(arguments: &OutputArguments, default_separator: Option<&[u8]>) -> Format {
    let end = match &arguments.delimiter {
        Some(delimiter) => &delimiter.0[..],
        None if arguments.null => b"\0",
        None => b"\n",
    };
    let key_separator = arguments
        .key_separator
        .as_ref()
        .map(|it| &it.0[..])
        .or(default_separator);
    match &arguments.format {
        Some(format) => format.clone(),
        None if arguments.json => Format::Json,
        None if arguments.pretty => Format::PrettyJson,
        None => Format::delimited(key_separator, end),
    }
}

impl<'a> Printer<'a> {
    pub fn new(
        arguments: &'a OutputArguments,
        printed_max: Option<u64>,
        mut schemas: Option<Schemas>,
    ) -> Result<Self, CommandError> {
        let is_terminal = stdout().is_terminal();
        if arguments.raw && is_terminal {
            let usage = "--raw prints binary batches; redirect the output to a file or a pipe";
            return Err(CommandError::Usage(usage.to_string()));
        }
        if let Some(schemas) = schemas.as_mut().filter(|_| arguments.hex) {
            schemas.show_bytes_as(BytesForm::Hex);
        }
        Ok(Printer {
            schemas,
            arguments,
            format: format_of(arguments, None),
            showing: Showing {
                is_terminal,
                shows_null: arguments.show_null,
            },
            out: Output::standard()?,
            text: Vec::new(),
            raw_ends: BTreeMap::new(),
            printed: 0,
            printed_max: printed_max.unwrap_or(u64::MAX),
        })
    }

    /// Prints the key and a tab before each value, unless the arguments choose another shape.
    pub fn show_keys(&mut self) {
        self.format = format_of(self.arguments, Some(b"\t"));
    }

    pub fn is_done(&self) -> bool {
        self.printed >= self.printed_max
    }

    /// Whether records go elsewhere than to a terminal or a program, which may print as well.
    pub fn prints_to_file(&self) -> bool {
        !self.out.has_reader
    }

    fn passes(&self, record: &FetchedRecord) -> bool {
        let passes = |filter: &Option<Regex>, bytes: &Option<Vec<u8>>| match filter {
            Some(filter) => bytes.as_ref().is_some_and(|bytes| filter.is_match(bytes)),
            None => true,
        };
        passes(&self.arguments.key_filter, &record.key)
            && passes(&self.arguments.value_filter, &record.value)
    }

    /// Prints what passes the filters. Returns how many of the records are done with: all, unless enough
    /// are printed.
    pub async fn print(
        &mut self,
        fetched: &Fetched,
        reader: &mut impl Reader,
    ) -> Result<usize, CommandError> {
        if self.schemas.is_some() {
            return self.print_decoded(fetched, reader).await;
        }
        let left = usize::try_from(self.printed_max - self.printed).unwrap_or(usize::MAX);
        let (mut chosen, mut done) = (Vec::new(), 0);
        for record in &fetched.records {
            if chosen.len() == left {
                break;
            }
            done += 1;
            chosen.extend(self.passes(record).then_some(record));
        }
        self.text.clear();
        if self.arguments.raw {
            raw::push(fetched, &chosen, &mut self.text)?;
            if let Some(last) = chosen.last() {
                let at = TopicPartition::new(&fetched.topic, fetched.partition);
                self.raw_ends.insert(at, last.offset + 1);
            }
        } else {
            for (record, count) in chosen.iter().zip(self.printed + 1..) {
                self.format
                    .push((fetched, record), count, self.showing, &mut self.text)?;
            }
        }
        self.out.write(&mut self.text, reader).await?;
        self.printed += chosen.len() as u64;
        Ok(done)
    }

    /// It writes as it goes, because JSON can be far larger than the batch.
    async fn print_decoded(
        &mut self,
        fetched: &Fetched,
        reader: &mut impl Reader,
    ) -> Result<usize, CommandError> {
        let mut done = 0;
        self.text.clear();
        while !self.is_done()
            && let Some((record, schemas)) = fetched.records.get(done).zip(self.schemas.as_mut())
        {
            done += 1;
            let readings = schemas.decode(fetched, record)?;
            let shown = as_text(record, &readings);
            if !self.passes(&shown) {
                continue;
            }
            self.printed += 1;
            if let Format::Text(_) = self.format {
                self.format.push(
                    (fetched, &shown),
                    self.printed,
                    self.showing,
                    &mut self.text,
                )?;
            } else {
                let is_pretty = self.format == Format::PrettyJson;
                Object {
                    fetched,
                    record,
                    readings: &readings,
                    is_pretty,
                }
                .push_printable(&mut self.text)?;
            }
            if self.text.len() > WRITE_BYTES {
                self.out.write(&mut self.text, reader).await?;
            }
        }
        self.out.write(&mut self.text, reader).await?;
        Ok(done)
    }

    /// With --raw, prints the end offsets that do not follow from the printed batches.
    pub async fn print_ends(&mut self, reader: &mut impl Reader) -> io::Result<()> {
        if !self.arguments.raw {
            return Ok(());
        }
        self.text.clear();
        for (at, end) in &reader.ends() {
            if *end > self.raw_ends.get(at).copied().unwrap_or(0) {
                raw::push_end(at.partition, *end, &mut self.text);
            }
        }
        self.out.write(&mut self.text, reader).await
    }
}
