//! `highwater consume`: records to standard output.
//!
//! One loop takes records from a [`Reader`], which is `assigned`, a `member` or a `worker`, and hands them
//! to the `printer`, until either has had enough, the reader of the output is gone, or Ctrl-C comes.

mod arguments;
mod assigned;
mod format;
pub(crate) mod json;
mod latest;
mod member;
mod output;
mod paced;
mod pipe;
mod printer;
mod silence;
mod tail;
mod unread;
mod worker;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr, stdout};

use highwater_base::mutants::mutant;
use highwater_client::calls::OffsetSpec;
use highwater_client::config::Role;
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};

pub use self::arguments::ConsumeArguments;
use self::assigned::Assigned;
use self::member::Member;
use self::pipe::is_reader_gone;
use self::printer::Printer;
use self::silence::{check_topics, ends_after_wait};
use crate::interrupt::Interrupt;
use crate::names::Names;
use crate::output::{Waiting, counted, grouped, print, warn};
use crate::position::Position;
use crate::progress::Progress;
use crate::schemas::Schemas;
use crate::settings::Settings;
use crate::timeline::{Schedule, Selection, Timeline};
use crate::{CommandError, open_transactions};

/// How long a broker may wait for records when we only want what is there.
const WAIT_AT_END_MS: i32 = 20;
/// After so long without a record, people are told why.
const EXPLAIN_AFTER_NS: u64 = 1_000_000_000;
const HINT: &str = "Waiting for new records; --from-beginning shows existing ones. Ctrl-C exits.\n";

/// What a reader has after a short wait.
enum Polled {
    Records(Fetched),
    Nothing,
    End,
}

/// Where records come from.
trait Reader {
    async fn poll(&mut self) -> Result<Polled, CommandError>;

    /// Only so many of these records are done with.
    fn give_back(&mut self, _fetched: &Fetched, _done: usize) {}

    /// Keeps what it has from its group while a write waits. `has_moved` if the output has taken bytes.
    async fn attend(&mut self, _has_moved: bool) {}

    /// Waits a short time for the output to take the printed records. Returns whether to wait again.
    async fn awaits_output(&mut self) -> Result<bool, CommandError> {
        Ok(false)
    }

    /// Gives up the offsets of a range that open transactions withhold. Returns whether no others are left.
    async fn pass_open_transactions(&mut self) -> Result<bool, ClientError> {
        Ok(false)
    }

    /// At the end: names the offsets that open transactions have withheld, and fails if they were needed.
    async fn report_left_out(&self) -> Result<(), CommandError> {
        Ok(())
    }

    /// After [`Polled::End`]: the offset up to which each partition was read, where that is known.
    fn ends(&self) -> BTreeMap<TopicPartition, i64> {
        BTreeMap::new()
    }

    /// The topics that it has not finished.
    fn topics(&self) -> Vec<String> {
        Vec::new()
    }

    /// Why no records come, while that lasts.
    fn trouble(&self) -> Option<ClientError>;

    /// Records that are known to be left.
    fn lag(&self) -> u64;
}

pub async fn run(arguments: &ConsumeArguments) -> Result<(), CommandError> {
    if let Some(listing) = arguments.settings.listing() {
        return Ok(print(&listing)?);
    }
    if arguments.topics.is_empty() {
        return Err(CommandError::Usage("name a topic to read".to_string()));
    }
    let flags = [
        ("group.id", &arguments.membership.group),
        ("group.instance.id", &arguments.membership.instance_id),
    ];
    let (mut settings, sources) = arguments.settings.read(Role::Consumer, &flags)?;
    check_filters(arguments, &settings)?;
    if arguments.membership.share_group.is_some() {
        worker::check_settings(&settings, &sources)?;
    }
    let span = arguments.range.span();
    let from = span.from.unwrap_or(match settings.start {
        OffsetSpec::Beginning => Position::AfterFirst(0),
        OffsetSpec::End | OffsetSpec::Timestamp(_) => Position::Last(0),
    });
    let consumer = &mut settings.consumer;
    consumer.rack = arguments.rack.clone().or(consumer.rack.take());
    consumer.keeps_batches = arguments.output.raw;
    // The library has Kafka's default, which returns records that were never committed.
    if sources.iter().all(|it| it.get("isolation.level").is_none()) && !mutant("U63") {
        consumer.isolation = Isolation::ReadCommitted;
    }
    consumer.isolation = arguments
        .range
        .isolation_level
        .unwrap_or(consumer.isolation);
    if arguments.output.raw {
        if arguments.range.isolation_level == Some(Isolation::ReadUncommitted) {
            warn("--raw ignores read_uncommitted, because a copy would commit aborted records");
        }
        consumer.isolation = Isolation::ReadCommitted;
        // An offset reset would leave records out of the copy without an error.
        consumer.out_of_range = None;
    }
    if arguments.range.exit_at_end {
        consumer.max_wait_ms = WAIT_AT_END_MS;
    }
    let decodes = arguments.output.decode || arguments.output.hex || arguments.schemas.are_given();
    let schemas = decodes
        .then(|| Schemas::open(&arguments.schemas, &sources))
        .transpose()?;
    let mut printer = Printer::new(&arguments.output, arguments.range.max_records, schemas)?;
    let timing = &arguments.range.timing;
    if arguments.range.pace.is_none() && (timing.time_header.is_some() || timing.max_gap.is_some())
    {
        return Err(CommandError::Usage(
            "--time-header and --max-gap need --pace".into(),
        ));
    }
    read(arguments, settings, &mut printer, from).await
}

/// A group cannot leave single records to other members: an offset commits all before it, and a job that is
/// returned loses an attempt. So a filter would take the records that it hides from the application.
fn check_filters(arguments: &ConsumeArguments, settings: &Settings) -> Result<(), CommandError> {
    let (output, membership) = (&arguments.output, &arguments.membership);
    let commits = !settings.group.group.is_empty() && settings.commit_interval_ms.is_some();
    let group = membership
        .share_group
        .as_ref()
        .or(commits.then_some(&settings.group.group));
    let has_filter = output.key_filter.is_some() || output.value_filter.is_some();

    match group {
        Some(group) if has_filter && !membership.discard_filtered && !mutant("U66") => {
            Err(CommandError::Usage(format!(
                "no member of group {group} would get the records that the filter leaves out; search \
                 without the group, or pass --discard-filtered"
            )))
        }
        _ => Ok(()),
    }
}

/// Runs the reader that the arguments choose.
async fn read(
    arguments: &ConsumeArguments,
    settings: Settings,
    printer: &mut Printer<'_>,
    from: Position,
) -> Result<(), CommandError> {
    let span = arguments.range.span();
    let client = crate::arguments::connect(&settings).await?;
    if let Some(speed) = arguments.range.pace {
        if !settings.group.group.is_empty() {
            return Err(CommandError::Usage(
                "--pace reads all partitions, so it takes no group.id".into(),
            ));
        }
        let topics = &Names::parse(&arguments.topics, arguments.syntax)?
            .topics(&client)
            .await?;
        let selection = Selection {
            topics,
            partitions: &arguments.partitions,
            span,
            isolation: settings.consumer.isolation,
        };
        let timeline = Timeline::of_cluster(
            &client,
            selection,
            Schedule::new(arguments.range.timing.clone(), speed),
        )
        .await?;
        return print_records(
            &client,
            &mut paced::Paced::start(&client, timeline),
            printer,
            arguments,
        )
        .await;
    }
    if let Some(group) = &arguments.membership.share_group {
        let mut worker = worker::Worker::join(&client, arguments, group).await?;
        let printed = print_records(&client, &mut worker, printer, arguments).await;
        let left = worker.consumer.close().await;
        printed?;
        return Ok(left?);
    }
    if settings.group.group.is_empty() {
        let mut assigned = Assigned::start(&client, arguments, settings, (from, span.to)).await?;
        if arguments.range.latest_per_key {
            let mut table = latest::Latest::of(assigned);
            printer.show_keys();
            return print_records(&client, &mut table, printer, arguments).await;
        }
        return print_records(&client, &mut assigned, printer, arguments).await;
    }
    if arguments.range.latest_per_key {
        return Err(CommandError::Usage(
            "--latest-per-key reads all partitions, so it takes no group.id".to_owned(),
        ));
    }
    let mut member = Member::join(&client, arguments, settings, (from, span.to)).await?;
    let printed = print_records(&client, &mut member, printer, arguments).await;
    let left = member.leave(is_reader_gone() && !printer.is_done()).await;
    printed?;
    Ok(left?)
}

async fn print_records(
    client: &Client,
    reader: &mut impl Reader,
    printer: &mut Printer<'_>,
    arguments: &ConsumeArguments,
) -> Result<(), CommandError> {
    let interrupt = Interrupt::catch()?;
    let is_watched = stderr().is_terminal();
    let shows_progress = arguments.output.progress || (is_watched && printer.prints_to_file());
    let mut progress = shows_progress.then(|| Progress::start(client.now()));
    // On a terminal, no output at all would look like a program that hangs.
    let mut hints = is_watched && stdout().is_terminal() && arguments.range.span().from.is_none();
    let (mut waiting, mut read_at_ns) = (Waiting::default(), client.now().monotonic_ns);
    let mut checked_at_ns = 0;
    while !printer.is_done() && !interrupt.has_come() {
        match reader.poll().await? {
            Polled::End => {
                // A member loses the partitions of a deleted topic, and then seems to be at the end.
                check_topics(client, reader, arguments).await?;
                printer.print_ends(reader).await?;
                reader.report_left_out().await?;
                break;
            }
            Polled::Records(fetched) => {
                let done = printer.print(&fetched, reader).await;
                reader.give_back(&fetched, *done.as_ref().unwrap_or(&0));
                done?;
                while reader.awaits_output().await? && !interrupt.has_come() {}
                (read_at_ns, hints) = (client.now().monotonic_ns, false);
                waiting.report(None);
            }
            Polled::Nothing if is_reader_gone() => return Ok(()),
            Polled::Nothing => {
                let idle_ns = client.now().monotonic_ns - read_at_ns;
                let waited_ns = client.now().monotonic_ns - read_at_ns.max(checked_at_ns);
                let wait = arguments.range.timeout.unwrap_or(open_transactions::WAIT);
                if u128::from(waited_ns) >= wait.as_nanos() {
                    if ends_after_wait(client, reader, arguments).await? {
                        break;
                    }
                    checked_at_ns = client.now().monotonic_ns;
                }
                if idle_ns >= EXPLAIN_AFTER_NS {
                    if std::mem::take(&mut hints) && reader.trouble().is_none() {
                        let _ = stderr().write_all(HINT.as_bytes());
                    }
                    waiting.report(reader.trouble());
                }
            }
        }
        if let Some(progress) = &mut progress {
            let lag = || format!("lag {}", grouped(reader.lag()));
            progress.show(client.now(), printer.printed, lag);
        }
    }
    if printer.printed == 0 && !interrupt.has_come() {
        return Err(CommandError::Nothing(
            "there was no record to print".to_string(),
        ));
    }
    if progress.take().is_some() {
        let _ = writeln!(stderr(), "{}", counted(printer.printed, "record"));
    }
    Ok(())
}
