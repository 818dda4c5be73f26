//! The arguments of `highwater consume`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::Isolation;
use highwater_client::driver::GroupProtocol;
use regex::bytes::Regex;

use super::format::Format;
use crate::arguments::duration;
use crate::escapes::{Delimiter, key_separator};
use crate::moment::Moment;
use crate::names::Syntax;
use crate::position::{Position, Span};
use crate::schemas::SchemaArguments;
use crate::settings::{SettingArguments, isolation_named, protocol_named};
use crate::timeline::{Timing, speed};

#[derive(Debug, Args)]
#[command(after_help = r"Examples:
  highwater consume orders                                 new records only
  highwater consume orders --from-beginning --exit-at-end  all existing records
  highwater consume orders --tail 5 --follow               the last five per partition, then new ones
  highwater consume orders -o @15m:@5m                     ten minutes that ended five minutes ago
  highwater consume 'orders.*' -f '%t %p %o %k: %s\n'      several topics, in a format
  highwater consume orders --partition 0 --offset 42 --max-records 1 --pretty
  highwater consume orders -o :end --raw | highwater produce copy --raw
  highwater consume orders -o @1h --pace=10                the last hour in six minutes
  highwater consume orders --schema-registry http://r:8081  Avro or Protobuf as JSON
  highwater consume users --latest-per-key                 the current value of each key
  highwater consume orders --group billing                 shares the topic with other members
  highwater consume jobs --share-group workers             a queue for any number of workers

With --group every member gets some of the partitions. Printed records are committed, and the next
run resumes after them; --from-beginning applies to partitions without a committed offset.

Only committed records are printed. A range that an open transaction holds up ends after 2s, or
after --timeout, and names the offsets that it leaves out.

Exit code 1: outside a group, committed records of the range are behind an open transaction; or
another failure.
Exit code 3: the end or the timeout was reached without a record to print.")]
pub struct ConsumeArguments {
    /// Names or patterns of topics. Outside a group, topics and partitions created later are read too,
    /// unless the end is an offset or lies in the past.
    #[arg(required_unless_present = "properties", value_name = "TOPIC")]
    pub(super) topics: Vec<String>,
    #[command(flatten)]
    pub(super) syntax: Syntax,
    /// Read these partitions only, like 0,2.
    #[arg(short, long = "partition", alias = "partitions", value_name = "P", value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) partitions: Vec<i32>,
    /// The consumer's rack (client.rack). If the cluster allows follower fetching, it reads from a
    /// replica in that rack instead of the leader.
    #[arg(long, value_name = "RACK")]
    pub(super) rack: Option<String>,
    #[command(flatten)]
    pub(super) settings: SettingArguments,
    #[command(flatten)]
    pub(super) range: RangeArguments,
    #[command(flatten)]
    pub(super) output: OutputArguments,
    #[command(flatten)]
    pub(super) membership: MembershipArguments,
    #[command(flatten)]
    pub(super) schemas: SchemaArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Start and end")]
pub(super) struct RangeArguments {
    /// Where to start in each partition: beginning, end, an offset, -N (N offsets before the end), +N (N
    /// after the beginning), or @WHEN. FROM:TO also stops before TO; either may be omitted. kcat's s@MS and
    /// e@MS are accepted too.
    #[arg(
        short,
        long,
        group = "start",
        value_name = "POSITION",
        allow_hyphen_values = true
    )]
    pub offset: Vec<Span>,
    /// Start at the oldest record instead of the end.
    #[arg(long, group = "start")]
    pub from_beginning: bool,
    /// Start at the first record of this time or later: a Unix time in seconds or milliseconds, a date and
    /// time like 2026-01-01T12:30:00Z, or how long ago like 15m (s, m, h, d).
    #[arg(
        long,
        visible_alias = "timestamp",
        group = "start",
        value_name = "WHEN"
    )]
    pub from_timestamp: Option<Moment>,
    /// The last N records of each partition; then it ends, unless --follow is given. Transaction markers
    /// and aborted or compacted records do not count.
    #[arg(long, group = "start", value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub tail: Option<i64>,
    /// Stop before this position. Without a start it reads from the beginning.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub until: Option<Position>,
    /// Wait for new records at the end: the default, except with --tail.
    #[arg(long, conflicts_with_all = ["exit_at_end", "until"])]
    pub follow: bool,
    /// End when every partition was read up to its high-water mark.
    #[arg(short, long)]
    pub exit_at_end: bool,
    /// read_committed, the default, leaves out aborted transactions and stops before open ones.
    /// read_uncommitted prints their records too, except with --raw.
    #[arg(long, value_name = "LEVEL", value_parser = isolation_named)]
    pub isolation_level: Option<Isolation>,
    /// Read the topic as a table: from the beginning to the end, then print the last record of each key,
    /// ordered by key. Deleted keys and records without a key are left out. The table is kept in memory.
    #[arg(long, conflicts_with_all = ["follow", "group", "raw", "tail"])]
    pub latest_per_key: bool,
    /// End after this many records are printed.
    #[arg(short = 'n', short_alias = 'c', long, aliases = ["max-messages", "num", "count"],
        value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub max_records: Option<u64>,
    /// End when no record has come for this long, like 5s. It is also the wait for an open transaction.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Print the existing records with their original gaps, and the partitions merged by time. --pace=10 is
    /// ten times as fast; allowed is 0.1 to 100.
    #[arg(long, value_name = "SPEED", value_parser = speed, num_args = 0..=1, require_equals = true,
        default_missing_value = "1", conflicts_with_all = [
            "follow", "tail", "timeout", "latest_per_key", "raw", "group", "share_group", "rack",
    ])]
    pub pace: Option<f64>,
    #[command(flatten)]
    pub timing: Timing,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Output")]
pub(super) struct OutputArguments {
    /// value, key-value, json, pretty, or a text with escapes like \n and \x00 and these fields: %t
    /// topic, %p partition, %o offset, %k key, %s or %v value, %K %S %V their lengths, %R that of the
    /// value in four bytes, %h headers, %H their number, %T or %d timestamp, %i count, %% itself.
    /// %k{hex}, %v{base64} and %T{iso} change how. On a terminal, unprintable bytes are shown as \xNN.
    #[arg(short, long, group = "shape", value_name = "FORMAT")]
    pub format: Option<Format>,
    /// A JSON object in each line; binary data is in base64.
    #[arg(short = 'J', long, group = "shape")]
    pub json: bool,
    /// The same, indented.
    #[arg(long, group = "shape")]
    pub pretty: bool,
    /// The batches as they are stored, for `highwater produce --raw`. Aborted records are left out.
    #[arg(long, group = "shape")]
    pub raw: bool,
    /// Print keys and values in Confluent's framing as JSON, and filter that. The flags for schemas imply
    /// it.
    #[arg(long, conflicts_with = "raw")]
    pub decode: bool,
    /// Show and filter the bytes in decoded records as "hex:00ff" instead of base64. `produce` takes both.
    #[arg(long, conflicts_with = "raw")]
    pub hex: bool,
    /// Print the key and this before the value.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = key_separator, conflicts_with = "shape")]
    pub key_separator: Option<Delimiter>,
    /// Print this after each record instead of a newline.
    #[arg(short = 'D', long, value_name = "TEXT", conflicts_with = "shape")]
    pub delimiter: Option<Delimiter>,
    /// Print a NUL after each record, as for `xargs -0`.
    #[arg(short = '0', long, conflicts_with_all = ["shape", "delimiter"])]
    pub null: bool,
    /// Print NULL for a key or value that is null, instead of nothing.
    #[arg(short = 'Z', long)]
    pub show_null: bool,
    /// Print only records whose key has a match of this regular expression. The filter runs in the
    /// client, so the broker sends all records. In a group it needs --discard-filtered.
    #[arg(long, value_name = "REGEX")]
    pub key_filter: Option<Regex>,
    /// The same for the value.
    #[arg(long, value_name = "REGEX")]
    pub value_filter: Option<Regex>,
    /// Show count, rate and lag on the terminal also when records go into a pipe, and not only into a file.
    #[arg(long)]
    pub progress: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Group")]
pub(super) struct MembershipArguments {
    /// Read as a member of this group: its members share the partitions and commit what they read.
    #[arg(short, short_alias = 'G', long, value_name = "GROUP")]
    pub group: Option<String>,
    /// Read as a worker of this share group: each record goes to one worker, and is accepted once it is
    /// printed, and read from a pipe. --from-beginning applies if the group is new. The group's
    /// share.isolation.level decides whether it delivers aborted records.
    #[arg(long, value_name = "GROUP", conflicts_with_all = [
        "group", "group_protocol", "partitions", "offset", "from_timestamp", "tail", "until", "raw",
        "latest_per_key", "isolation_level", "rack",
    ])]
    pub share_group: Option<String>,
    /// Commit or accept the records that a filter leaves out too, so that no member of the group gets them.
    #[arg(long)]
    pub discard_filtered: bool,
    /// classic, the default, or consumer: the broker assigns the partitions (KIP-848).
    #[arg(long, value_name = "PROTOCOL", value_parser = protocol_named)]
    pub group_protocol: Option<GroupProtocol>,
    /// Static membership (group.instance.id): the member gets its partitions back without a rebalance if
    /// it returns within its session timeout. In the consumer protocol, the id of a killed member is free
    /// only after that timeout.
    #[arg(long, value_name = "ID", requires = "group")]
    pub instance_id: Option<String>,
    /// Partition assignment strategy; all members need one in common. Repeat it for several, in order of
    /// preference. Default: range and cooperative-sticky, as in the Java client.
    #[arg(long, value_enum, requires = "group", value_name = "NAME")]
    pub assignor: Vec<AssignorName>,
}

/// The assignors by the names they have in every Kafka client.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum AssignorName {
    Range,
    #[value(name = "roundrobin")]
    RoundRobin,
    CooperativeSticky,
}

impl RangeArguments {
    /// What all of them say together.
    pub fn span(&self) -> Span {
        let from = self.offset.iter().rev().find_map(|span| span.from);
        let from = from
            .or(self.from_beginning.then_some(Position::AfterFirst(0)))
            .or(self.from_timestamp.map(Position::Time))
            .or(self.tail.map(|count| match count {
                0 => Position::Last(0),
                _ => Position::Tail(count),
            }));
        let to = self.offset.iter().rev().find_map(|span| span.to);
        let tail_ends =
            self.tail.is_some() && !self.follow || self.latest_per_key || self.pace.is_some();
        let to = self.until.or(to).or(tail_ends.then_some(Position::Last(0)));
        Span {
            from: from.or(to.map(|_| Position::AfterFirst(0))),
            to,
        }
    }
}
