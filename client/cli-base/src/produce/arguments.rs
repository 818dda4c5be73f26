//! The arguments of `highwater produce`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use highwater_client::producer::ProducerSettings;

use crate::arguments::{AcksArgument, Compression, duration, key_value};
use crate::escapes::{Delimiter, key_separator};
use crate::moment::Moment;
use crate::schemas::SchemaArguments;
use crate::settings::SettingArguments;

#[derive(Debug, Args)]
#[command(after_help = r#"Examples:
  echo hello | highwater produce greetings
  highwater produce greetings -m hello --report               prints topic, partition and offset
  highwater produce orders --key-separator : < orders.txt     lines like customer7:{...}
  highwater produce pictures a.png b.png --header kind=png    each file is one record
  highwater produce orders --value-schema order.avsc@7        lines of JSON become Avro
  zcat big.gz | highwater produce archive --compression zstd

With --json each record is an object, as `highwater consume --json` or --pretty prints it:
  {"key": "customer7", "value": {"paid": true}, "headers": [{"name": "source", "value": "shop"}]}
Only value is required; null is a tombstone. key_base64 and value_base64 hold binary data;
timestamp and partition are honored. If the topic lacks that partition, the key selects one.
The output of `kcat -J` and of `rpk topic consume` is read too.

The command exits when every record is acknowledged. Without a terminal it prints only warnings and
errors. After Ctrl-C it delivers what it has read and exits with 130."#)]
pub struct ProduceArguments {
    /// Name of the topic; it has to exist.
    #[arg(required_unless_present = "properties", value_name = "TOPIC")]
    pub(super) topic: Option<String>,
    /// Files to read instead of standard input. Each is one record, unless a delimiter, --lines, --json
    /// or --value-schema is given.
    #[arg(value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) settings: SettingArguments,
    #[command(flatten)]
    pub(super) input: InputArguments,
    #[command(flatten)]
    pub(super) record: RecordArguments,
    #[command(flatten)]
    pub(super) delivery: DeliveryArguments,
    #[command(flatten)]
    pub(super) schemas: SchemaArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Input")]
pub(super) struct InputArguments {
    /// A record to send instead of reading any; may be repeated.
    #[arg(short, long = "message", value_name = "TEXT", conflicts_with_all = ["files", "division"])]
    pub messages: Vec<String>,
    /// Each line is a record (the default for standard input).
    #[arg(short, long, group = "division")]
    pub lines: bool,
    /// Records end with this instead, which may have escapes like \t, \n\n or \x1e.
    #[arg(short = 'D', long, group = "division", value_name = "TEXT")]
    pub delimiter: Option<Delimiter>,
    /// Records end with NUL, as from `find -print0`.
    #[arg(short = '0', long, group = "division")]
    pub null: bool,
    /// The whole input is one record (the default for files).
    #[arg(long, group = "division")]
    pub whole: bool,
    /// The input is what `highwater consume --raw` prints: batches go to their partitions as they are.
    #[arg(long, group = "division", conflicts_with_all = ["json", "key_separator", "key", "headers",
        "timestamp", "tombstones", "max_records", "ignore_partition"])]
    pub raw: bool,
    /// With --raw: preserve the original offsets, or fail. An empty partition is advanced to the first
    /// offset, or to the end of an emptied original, by writing and deleting filler records; no other
    /// client may use it meanwhile.
    #[arg(long, requires = "raw")]
    pub keep_offsets: bool,
    /// Each record is a JSON object with key, value, headers, timestamp and partition; reports are JSON
    /// too.
    #[arg(short = 'J', long, conflicts_with = "key_separator")]
    pub json: bool,
    /// With --json: ignore each object's partition and partition by key.
    #[arg(long, requires = "json")]
    pub ignore_partition: bool,
    /// End after this many records.
    #[arg(short = 'n', short_alias = 'c', long, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..))]
    pub max_records: Option<u64>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Records")]
pub(super) struct RecordArguments {
    /// Split each record at the first occurrence into key and value; it may have escapes like \t.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = key_separator)]
    pub key_separator: Option<Delimiter>,
    /// Key of every record that has none of its own.
    #[arg(short, long, value_name = "TEXT")]
    pub key: Option<String>,
    /// A header of every record; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = key_value)]
    pub headers: Vec<(String, String)>,
    /// Send everything to this partition instead of choosing by key.
    #[arg(short, long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    pub partition: Option<i32>,
    /// Time of every record that has none of its own: a Unix time in seconds or milliseconds,
    /// 2026-01-01T12:30:00Z, or how long ago like 15m.
    #[arg(long, value_name = "WHEN")]
    pub timestamp: Option<Moment>,
    /// An empty value is sent as null, a tombstone.
    #[arg(short = 'Z', long, alias = "tombstone")]
    pub tombstones: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Delivery")]
pub(super) struct DeliveryArguments {
    /// How to compress batches [default: none]
    #[arg(short = 'z', long, value_enum)]
    compression: Option<Compression>,
    /// Required acknowledgements: `all` when it is committed (each exactly once), 1 when the leader has
    /// it (a cluster can still lose it), 0 when it was sent [default: all]
    #[arg(short, long, value_enum, allow_hyphen_values = true)]
    acks: Option<AcksArgument>,
    /// Largest record before compression; the topic's max.message.bytes has to allow it [default: 1000000]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i32).range(1..))]
    max_message_bytes: Option<i32>,
    /// Delivery timeout: fail a record that is not acknowledged within this time [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
    /// Let a batch wait this long for more records [default: 0ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    linger: Option<Duration>,
    /// Print a line for each record that is delivered: topic, partition, offset, and its number in the
    /// input.
    #[arg(long)]
    pub report: bool,
    /// Store the records only at this offset of --partition and directly after it; fail if another writer
    /// gets in between.
    #[arg(long, value_name = "OFFSET", requires = "partition", conflicts_with = "keep_offsets",
        value_parser = clap::value_parser!(i64).range(0..))]
    pub expect_offset: Option<i64>,
    /// Write all records in one transaction with this id. It is aborted if one fails, or on Ctrl-C.
    /// The broker aborts it after `-X transaction.timeout.ms`, a minute by default.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub transactional_id: Option<String>,
}

impl DeliveryArguments {
    /// Changes what is given.
    pub fn apply(&self, settings: &mut ProducerSettings) {
        let ms = |length: Duration| length.as_millis() as u64;
        settings.codec = self.compression.map_or(settings.codec, Compression::codec);
        settings.acks = self.acks.map_or(settings.acks, AcksArgument::acks);
        let bytes_max = self.max_message_bytes.map(|bytes| bytes as usize);
        settings.record_bytes_max = bytes_max.or(settings.record_bytes_max);
        settings.delivery_timeout_ms = self.timeout.map_or(settings.delivery_timeout_ms, ms);
        settings.linger = self.linger.unwrap_or(settings.linger);
    }
}
