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
mod paced;
mod printer;
mod tail;
mod worker;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr, stdout};

use highwater_client::calls::OffsetSpec;
use highwater_client::config::Role;
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};

pub use self::arguments::ConsumeArguments;
use self::assigned::Assigned;
use self::member::Member;
use self::printer::Printer;
use crate::CommandError;
use crate::interrupt::Interrupt;
use crate::names::Names;
use crate::output::{Waiting, counted, grouped, print, warn};
use crate::position::Position;
use crate::progress::Progress;
use crate::schemas::Schemas;
use crate::settings::Settings;
use crate::timeline::{Schedule, Selection, Timeline};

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
    fn give_back(&self, _fetched: &Fetched, _done: usize) {}

    /// After [`Polled::End`]: the offset up to which each partition was read, where that is known.
    fn ends(&self) -> BTreeMap<TopicPartition, i64> {
        BTreeMap::new()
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
    let span = arguments.range.span();
    let from = span.from.unwrap_or(match settings.start {
        OffsetSpec::Beginning => Position::AfterFirst(0),
        OffsetSpec::End | OffsetSpec::Timestamp(_) => Position::Last(0),
    });
    let consumer = &mut settings.consumer;
    consumer.rack = arguments.rack.clone().or(consumer.rack.take());
    consumer.keeps_batches = arguments.output.raw;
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
    let printer = Printer::new(&arguments.output, arguments.range.max_records, schemas)?;
    let timing = &arguments.range.timing;
    if arguments.range.pace.is_none() && (timing.time_header.is_some() || timing.max_gap.is_some())
    {
        return Err(CommandError::Usage(
            "--time-header and --max-gap need --pace".into(),
        ));
    }
    read(arguments, settings, printer, from).await
}

/// Runs the reader that the arguments choose.
async fn read(
    arguments: &ConsumeArguments,
    settings: Settings,
    printer: Printer<'_>,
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
            return print_records(&client, &mut table, printer.with_keys(), arguments).await;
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
    let left = member.leave().await;
    printed?;
    Ok(left?)
}

/// Fails unless the silence means that there is nothing to read.
fn check_timeout(reader: &impl Reader, arguments: &ConsumeArguments) -> Result<(), CommandError> {
    // With a broker that is away, nobody knows whether nothing is there.
    reader.trouble().map_or(Ok(()), Err)?;

    let is_cut_short = match arguments.range.span().to {
        // This end was in the log when the command started. Any other may never come.
        Some(Position::Last(_)) => true,
        Some(_) => reader.lag() > 0,
        None => arguments.range.exit_at_end && reader.lag() > 0,
    };
    if is_cut_short {
        return Err(CommandError::Failed(
            "--timeout has passed before the end of the range, so the output is incomplete; raise it, \
             or look for a hanging broker or an open transaction"
                .to_owned(),
        ));
    }
    Ok(())
}

async fn print_records(
    client: &Client,
    reader: &mut impl Reader,
    mut printer: Printer<'_>,
    arguments: &ConsumeArguments,
) -> Result<(), CommandError> {
    let interrupt = Interrupt::catch()?;
    let is_watched = stderr().is_terminal();
    let shows_progress = arguments.output.progress || (is_watched && printer.prints_to_file());
    let mut progress = shows_progress.then(|| Progress::start(client.now()));
    // On a terminal, no output at all would look like a program that hangs.
    let mut hints = is_watched && stdout().is_terminal() && arguments.range.span().from.is_none();
    let (mut waiting, mut read_at_ns) = (Waiting::default(), client.now().monotonic_ns);
    while !printer.is_done() && !interrupt.has_come() {
        match reader.poll().await? {
            Polled::End => {
                printer.print_ends(&reader.ends())?;
                break;
            }
            Polled::Records(fetched) => {
                let done = printer.print(&fetched);
                reader.give_back(&fetched, *done.as_ref().unwrap_or(&0));
                done?;
                (read_at_ns, hints) = (client.now().monotonic_ns, false);
                waiting.report(None);
            }
            Polled::Nothing if printer.is_reader_gone() => return Ok(()),
            Polled::Nothing => {
                let idle_ns = client.now().monotonic_ns - read_at_ns;
                let timeout = arguments.range.timeout;
                if timeout.is_some_and(|timeout| u128::from(idle_ns) >= timeout.as_nanos()) {
                    check_timeout(reader, arguments)?;
                    break;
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
