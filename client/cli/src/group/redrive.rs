//! `highwater group redrive`: sends the jobs in a share group's dead letters back to their topics.
//!
//! The offsets of another group record how far the letters have been sent back. They are committed after
//! the jobs are acknowledged, so an interrupted run can repeat some jobs but loses none. The coordinator
//! keeps these offsets for as long as the letters' topic exists.

mod progress;

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use highwater_cli_base::open_transactions::{Withheld, withheld};
use highwater_client::calls::{
    DescribeGroupConfigs, FetchShareOffsets, OffsetFetch, OffsetSpec, Target,
};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::DeliveryFuture;
use highwater_client::driver::on_tokio::{Client, ConsumerHandle, ProducerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::producer::ProducerSettings;
use highwater_client::record::FetchedRecord;
use highwater_client::{ClientError, Codec, ErrorCode, Isolation, RecordToSend};
use serde_json::json;

use self::progress::Progress;
use super::describe::{described, ends_of};
use super::{queue, reset};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Execution;
use crate::output::{Lean, Table, counted, line, print_either, warn};

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
/// The headers that the broker adds to a letter begin with this.
const PREFIX: &str = "__dlq.errors.";
/// A job may fit its topic only with the codec of its producer, or only without any.
const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Zstd,
    Codec::Gzip,
    Codec::Lz4,
    Codec::Snappy,
];
/// The broker compresses no larger job into a letter.
const JOB_BYTES_MAX: usize = 17 << 20;

#[derive(Debug, Args)]
pub struct RedriveArguments {
    #[command(flatten)]
    common: Common,
    /// Name of the share group.
    #[arg(value_name = "GROUP")]
    group: String,
    /// Send at most so many jobs.
    #[arg(short = 'n', long, value_name = "COUNT")]
    max_records: Option<u64>,
    /// Let no later run try the letters that this one skips.
    #[arg(long)]
    forget_skipped: bool,
    #[command(flatten)]
    execution: Execution,
}

/// What has become of the group's letters.
#[derive(Debug, Default)]
struct Tally {
    /// By topic.
    sent: BTreeMap<String, u64>,
    without_record: Skipped,
    /// Their origin is no partition of the group: its topic is deleted, or a producer has forged the
    /// letter.
    without_origin: Skipped,
    too_large: Skipped,
    /// The letters before which it has stopped, because it could not have recorded another skipped one.
    stopped: Skipped,
}

/// The letters that a run has skipped for one reason.
#[derive(Debug, Default)]
struct Skipped {
    count: u64,
    /// The partition and offset of the first one.
    first: Option<(i32, i64)>,
}

impl Skipped {
    fn add(&mut self, at: &TopicPartition, letter: &FetchedRecord) {
        self.count += 1;
        self.first.get_or_insert((at.partition, letter.offset));
    }
}

/// What a run does with a letter.
enum Sorting {
    Send(TopicPartition),
    /// A later run may be able to send its job.
    Skip,
    /// It is another group's, or has no job.
    Ignore,
}

/// Decides which letters have a job to send back.
struct Sorter {
    group: String,
    partitions: BTreeSet<TopicPartition>,
    tally: Tally,
}

fn header<'a>(letter: &'a FetchedRecord, name: &str) -> Option<&'a str> {
    let mut headers = letter.headers.iter();
    let (_, value) = headers.rfind(|(key, _)| key.strip_prefix(PREFIX) == Some(name))?;
    str::from_utf8(value.as_deref()?).ok()
}

fn origin_of(letter: &FetchedRecord) -> Option<TopicPartition> {
    let partition = header(letter, "partition")?.parse().ok()?;
    Some(TopicPartition::new(header(letter, "topic")?, partition))
}

async fn send_job(
    producer: &ProducerHandle,
    letter: &FetchedRecord,
    to: &TopicPartition,
) -> Result<DeliveryFuture, ClientError> {
    let own = letter
        .headers
        .iter()
        .filter(|(key, _)| !key.starts_with(PREFIX));
    let headers = Vec::from_iter(own.map(|(key, value)| (key.as_str(), value.as_deref())));
    let job = RecordToSend {
        key: letter.key.as_deref(),
        value: letter.value.as_deref(),
        headers: &headers,
        timestamp: None,
        partition: Some(to.partition),
    };
    producer.send_with_delivery(&to.topic, &job).await
}

/// `false` if the topic has rejected the job's batch for its size.
async fn is_stored(delivery: DeliveryFuture) -> Result<bool, ClientError> {
    match delivery.await {
        Ok(_) => Ok(true),
        Err(error) => match error.code() {
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Ok(false),
            _ => Err(error),
        },
    }
}

/// Sends a job in a batch of its own. Returns whether it has fitted with any codec.
async fn send_alone(
    producers: &[ProducerHandle],
    letter: &FetchedRecord,
    to: &TopicPartition,
) -> Result<bool, ClientError> {
    for producer in producers {
        if is_stored(send_job(producer, letter, to).await?).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Sorter {
    fn sort(&mut self, at: &TopicPartition, letter: &FetchedRecord) -> Sorting {
        if header(letter, "group") != Some(&self.group) {
            return Sorting::Ignore;
        }
        // Earlier releases add no header to a letter without its record.
        let is_bare = letter.key.is_none()
            && letter.value.is_none()
            && letter
                .headers
                .iter()
                .all(|(key, _)| key.starts_with(PREFIX));
        if is_bare || header(letter, "record.missing").is_some() {
            self.tally.without_record.add(at, letter);
            return Sorting::Ignore;
        }
        let Some(origin) = origin_of(letter).filter(|it| self.partitions.contains(it)) else {
            self.tally.without_origin.add(at, letter);
            return Sorting::Skip;
        };

        *self.tally.sent.entry(origin.topic.clone()).or_default() += 1;
        Sorting::Send(origin)
    }

    /// The job of a sorted letter could not be sent.
    fn note_too_large(&mut self, at: &TopicPartition, letter: &FetchedRecord, topic: String) {
        self.tally.too_large.add(at, letter);
        self.tally.sent.entry(topic).and_modify(|it| *it -= 1);
        self.tally.sent.retain(|_, jobs| *jobs > 0);
    }

    fn sent(&self) -> u64 {
        self.tally.sent.values().sum()
    }
}

async fn dead_letter_topic(client: &Client, group: &str) -> Result<String, CommandError> {
    if described(client, group).await?.protocol_type != queue::PROTOCOL_TYPE {
        return Err(CommandError::Failed(format!(
            "{group} is no share group, so it has no dead letters"
        )));
    }
    let call = DescribeGroupConfigs {
        group: group.to_owned(),
    };
    let settings = client.call(Target::Any, &call).await?;
    let topic = settings
        .into_iter()
        .find(|it| it.name == TOPIC_KEY)
        .and_then(|it| it.value);
    topic.filter(|it| !it.is_empty()).ok_or_else(|| {
        CommandError::Failed(format!(
            "group {group} keeps no dead letters; `highwater group config` sets {TOPIC_KEY}"
        ))
    })
}

/// One run of the command.
struct Redrive {
    client: Client,
    sorter: Sorter,
    jobs_max: u64,
    forgets_skipped: bool,
    /// One for each of [`CODECS`]; none in a dry run.
    producers: Vec<ProducerHandle>,
    progress_group: String,
    checked_topics: BTreeSet<String>,
}

impl Redrive {
    /// Fails on a letter from a topic that this user may not see. The broker leaves such a topic out of the
    /// group's partitions, so its letters would be skipped like those of a deleted one.
    async fn check_origins(&mut self, letters: &[FetchedRecord]) -> Result<(), CommandError> {
        let own = letters
            .iter()
            .filter(|it| header(it, "group") == Some(&self.sorter.group));
        for origin in own.filter_map(origin_of) {
            if !self.sorter.partitions.contains(&origin)
                && self.checked_topics.insert(origin.topic.clone())
                && let Err(error) = self.client.topic_partitions(&origin.topic).await
                && error.code() == Some(ErrorCode::TopicAuthorizationFailed)
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    async fn commit(&self, at: &TopicPartition, progress: &Progress) -> Result<(), CommandError> {
        if self.producers.is_empty() {
            return Ok(());
        }
        let offsets = vec![(at.clone(), progress.to_commit())];
        reset::commit_with_metadata(&self.client, &self.progress_group, offsets).await
    }

    fn skip(&self, progress: &mut Progress, letter: &FetchedRecord) {
        match self.forgets_skipped {
            true => progress.finish(letter.offset),
            false => progress.skip(letter.offset),
        }
    }

    /// Sends the jobs of some pending letters, and commits them.
    async fn send(
        &mut self,
        at: &TopicPartition,
        letters: &[FetchedRecord],
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        self.check_origins(letters).await?;

        let mut deliveries = Vec::new();
        for letter in letters {
            if self.sorter.sent() == self.jobs_max {
                break;
            }
            progress.finish(letter.offset);
            match (self.sorter.sort(at, letter), self.producers.first()) {
                (Sorting::Send(to), Some(producer)) => {
                    deliveries.push((send_job(producer, letter, &to).await?, letter, to));
                }
                (Sorting::Skip, _) => self.skip(progress, letter),
                (Sorting::Send(_) | Sorting::Ignore, _) => {}
            }
        }

        let mut rejected = Vec::new();
        for (delivery, letter, to) in deliveries {
            if !is_stored(delivery).await? {
                rejected.push((letter, to));
            }
        }
        for (letter, to) in rejected {
            if !send_alone(&self.producers, letter, &to).await? {
                self.sorter.note_too_large(at, letter, to.topic);
                self.skip(progress, letter);
            }
        }
        self.commit(at, progress).await
    }

    /// Letters from `end` on stay: they may be of jobs that this run has sent, and that have failed again.
    async fn partition(
        &mut self,
        at: &TopicPartition,
        mut progress: Progress,
        end: i64,
    ) -> Result<(), CommandError> {
        let mut settings = ConsumerSettings::default();
        settings.out_of_range = Some(OffsetSpec::Beginning);
        settings.max_wait_ms = 0;
        settings.isolation = Isolation::ReadCommitted;
        let start = Start::Offset(progress.first());
        let consumer =
            ConsumerHandle::start(&self.client, settings, &at.topic, &[at.partition], start)
                .await?;

        while self.sorter.sent() < self.jobs_max
            && let Some(fetched) = consumer.next_before_end().await?
        {
            let mut letters = fetched.records;
            let is_last = letters.last().is_some_and(|it| it.offset + 1 >= end);
            letters.retain(|it| it.offset < end && progress.is_pending(it.offset));

            // Any letter may have to be skipped, so a step takes no more than its commit could list.
            let mut rest = &letters[..];
            while let Some(first) = rest.first().filter(|_| self.sorter.sent() < self.jobs_max) {
                let room = progress.room_at(first.offset, self.forgets_skipped);
                if room == 0 {
                    self.sorter.tally.stopped.add(at, first);
                    return Ok(());
                }
                let step = rest.split_off(..room.min(rest.len())).unwrap_or_default();
                self.send(at, step, &mut progress).await?;
            }
            if is_last {
                return Ok(());
            }
        }

        // The next run gets the letters that wait behind an open transaction.
        let position = consumer.position(&at.topic, at.partition).unwrap_or(end);
        let found = withheld(&self.client, [(at.clone(), position..end)].into()).await?;
        found.iter().for_each(Withheld::warn);
        Ok(())
    }
}

fn start_producer(client: &Client, codec: Codec) -> ProducerHandle {
    let mut settings = ProducerSettings::default();
    settings.codec = codec;
    settings.record_bytes_max = Some(JOB_BYTES_MAX);
    ProducerHandle::start(client, settings, |_| {})
}

pub(super) async fn run(arguments: RedriveArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let group = &arguments.group;
    let letters_topic = dead_letter_topic(&client, group).await?;
    let call = FetchShareOffsets {
        group: group.clone(),
    };
    let partitions = client
        .call_coordinator(group, &call)
        .await?
        .into_keys()
        .collect();

    let progress_group = format!("{group}{}", highwater_wire::REDRIVE_SUFFIX);
    let call = OffsetFetch {
        group: progress_group.clone(),
        partitions: None,
        require_stable: false,
    };
    let done = client.call_coordinator(&progress_group, &call).await?;
    let sources = BTreeSet::from([letters_topic.clone()]);
    let ends = ends_of(&client, &sources, OffsetSpec::End).await?;
    let starts = ends_of(&client, &sources, OffsetSpec::Beginning).await?;
    if ends.len().min(starts.len()) < client.topic_partitions(&letters_topic).await? as usize {
        return Err(CommandError::Failed(format!(
            "some partitions of {letters_topic} have no leader; see `highwater cluster status`"
        )));
    }

    let executes = arguments.execution.is_wanted();
    let codecs = CODECS.into_iter().filter(|_| executes);
    let mut redrive = Redrive {
        sorter: Sorter {
            group: group.clone(),
            partitions,
            tally: Tally::default(),
        },
        jobs_max: arguments.max_records.unwrap_or(u64::MAX),
        forgets_skipped: arguments.forget_skipped,
        producers: Vec::from_iter(codecs.map(|it| start_producer(&client, it))),
        progress_group,
        checked_topics: BTreeSet::new(),
        client,
    };
    for ((at, end), start) in ends.into_iter().zip(starts.into_values()) {
        let progress = Progress::of(done.get(&at), start, end);
        // A missing right to record the progress must show before any job is sent.
        redrive.commit(&at, &progress).await?;
        redrive.partition(&at, progress, end).await?;
    }

    let tally = &redrive.sorter.tally;
    show(&arguments, &letters_topic, tally)?;
    // Letters that are given up leave nothing for another run.
    if arguments.forget_skipped && tally.stopped.first.is_none() {
        return Ok(());
    }
    result_of(tally, &letters_topic)
}

fn result_of(tally: &Tally, letters_topic: &str) -> Result<(), CommandError> {
    let problem = match (tally.stopped.first, tally.too_large.count) {
        (Some((partition, offset)), _) => format!(
            "stopped at offset {offset} of {letters_topic}-{partition}, because too many letters before it \
             are skipped; remove the cause"
        ),
        (None, 0) => return Ok(()),
        (None, count) => format!(
            "{} did not fit; raise max.message.bytes",
            counted(count, "job")
        ),
    };
    Err(CommandError::Failed(format!(
        "{problem} and run this again, or give the skipped letters up with --forget-skipped"
    )))
}

fn show(
    arguments: &RedriveArguments,
    letters_topic: &str,
    tally: &Tally,
) -> Result<(), CommandError> {
    for (skipped, why) in [
        (&tally.without_record, "without the job's record"),
        (
            &tally.without_origin,
            "whose origin is no partition of the group",
        ),
        (&tally.too_large, "whose job is too large for its topic"),
    ] {
        if let Some((partition, offset)) = skipped.first {
            warn(&format!(
                "skipped {} {why}; the first is at offset {offset} of {letters_topic}-{partition}",
                counted(skipped.count, "letter")
            ));
        }
    }

    let executes = arguments.execution.is_wanted();
    let mut table = Table::new(&[("TOPIC", Lean::Left), ("JOBS", Lean::Right)]);
    let mut rows = Vec::new();
    for (topic, jobs) in &tally.sent {
        table.row(vec![topic.clone(), jobs.to_string()]);
        rows.push(json!({"topic": topic, "jobs": jobs}));
    }
    let text = match (rows.is_empty(), executes) {
        (true, _) => line(&format!(
            "{letters_topic} has no further job of group {} to send back",
            arguments.group
        )),
        (false, true) => {
            table.render() + "\nSent these jobs back. Other groups of these topics see them too.\n"
        }
        (false, false) => {
            table.render()
                + "\nNothing was sent; --execute sends these jobs back. Other groups of these topics \
                   will see them too.\n"
        }
    };

    let document = json!({
        "group": arguments.group, "dead_letter_topic": letters_topic, "topics": rows, "executed": executes,
        "without_record": tally.without_record.count, "without_origin": tally.without_origin.count,
        "too_large": tally.too_large.count,
    });
    Ok(print_either(arguments.common.json, &document, &text)?)
}
