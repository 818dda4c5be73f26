//! `highwater group redrive`: sends the jobs in a share group's dead letters back to their topics.
//!
//! The offsets of another group record how far the letters have been sent back. They are committed after
//! the jobs are acknowledged, so an interrupted run can repeat some jobs but loses none.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use highwater_client::calls::{DescribeGroupConfigs, FetchShareOffsets, OffsetSpec, Target};
use highwater_client::consumer::{ConsumerSettings, Fetched, Start};
use highwater_client::driver::DeliveryFuture;
use highwater_client::driver::on_tokio::{Client, ConsumerHandle, ProducerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::producer::ProducerSettings;
use highwater_client::record::FetchedRecord;
use highwater_client::{ClientError, Codec, ErrorCode, RecordToSend};
use serde_json::json;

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
    /// Where the job of a letter goes, if anywhere.
    fn sort(&mut self, at: &TopicPartition, letter: &FetchedRecord) -> Option<TopicPartition> {
        if header(letter, "group") != Some(&self.group) {
            return None;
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
            return None;
        }
        let Some(origin) = origin_of(letter).filter(|it| self.partitions.contains(it)) else {
            self.tally.without_origin.add(at, letter);
            return None;
        };

        *self.tally.sent.entry(origin.topic.clone()).or_default() += 1;
        Some(origin)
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

    /// Sends the jobs of the letters before `end`, and commits them.
    async fn send(
        &mut self,
        at: &TopicPartition,
        fetched: &Fetched,
        end: i64,
    ) -> Result<(), CommandError> {
        self.check_origins(&fetched.records).await?;

        let (mut deliveries, mut next) = (Vec::new(), None);
        for letter in fetched.records.iter().take_while(|it| it.offset < end) {
            if self.sorter.sent() == self.jobs_max {
                break;
            }
            next = Some(letter.offset + 1);
            if let Some((to, producer)) = self.sorter.sort(at, letter).zip(self.producers.first()) {
                deliveries.push((send_job(producer, letter, &to).await?, letter, to));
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
            }
        }

        if let Some(next) = next.filter(|_| !self.producers.is_empty()) {
            reset::commit(
                &self.client,
                &self.progress_group,
                &[(at.clone(), next)].into(),
            )
            .await?;
        }
        Ok(())
    }

    /// Letters from `end` on stay: they may be of jobs that this run has sent, and that have failed again.
    async fn partition(
        &mut self,
        at: &TopicPartition,
        from: Option<i64>,
        end: i64,
    ) -> Result<(), CommandError> {
        // An offset beyond the end is that of a former topic with this name.
        let start = from
            .filter(|it| *it <= end)
            .map_or(Start::At(OffsetSpec::Beginning), Start::Offset);
        let settings = ConsumerSettings {
            out_of_range: Some(OffsetSpec::Beginning),
            max_wait_ms: 0,
            ..ConsumerSettings::default()
        };
        let consumer =
            ConsumerHandle::start(&self.client, settings, &at.topic, &[at.partition], start)
                .await?;

        while self.sorter.sent() < self.jobs_max
            && let Some(fetched) = consumer.next_before_end().await?
        {
            self.send(at, &fetched, end).await?;
            if fetched
                .records
                .last()
                .is_some_and(|it| it.offset + 1 >= end)
            {
                break;
            }
        }
        Ok(())
    }
}

fn start_producer(client: &Client, codec: Codec) -> ProducerHandle {
    let settings = ProducerSettings {
        codec,
        record_bytes_max: Some(JOB_BYTES_MAX),
        ..ProducerSettings::default()
    };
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

    let progress_group = format!("{group}.redrive");
    let done = reset::committed(&client, &progress_group).await?;
    let sources = BTreeSet::from([letters_topic.clone()]);
    let ends = ends_of(&client, &sources, OffsetSpec::End).await?;
    if ends.len() < client.topic_partitions(&letters_topic).await? as usize {
        return Err(CommandError::Failed(format!(
            "some partitions of {letters_topic} have no leader; see `highwater cluster status`"
        )));
    }

    let executes = arguments.execution.is_wanted();
    if executes {
        // A missing right to record the progress must show before any job is sent.
        let first = ends_of(&client, &sources, OffsetSpec::Beginning).await?;
        let known = first
            .into_iter()
            .map(|(at, start)| (at.clone(), *done.get(&at).unwrap_or(&start)));
        reset::commit(&client, &progress_group, &known.collect()).await?;
    }
    let codecs = CODECS.into_iter().filter(|_| executes);
    let mut redrive = Redrive {
        sorter: Sorter {
            group: group.clone(),
            partitions,
            tally: Tally::default(),
        },
        jobs_max: arguments.max_records.unwrap_or(u64::MAX),
        producers: Vec::from_iter(codecs.map(|it| start_producer(&client, it))),
        progress_group,
        checked_topics: BTreeSet::new(),
        client,
    };
    for (at, end) in ends {
        redrive.partition(&at, done.get(&at).copied(), end).await?;
    }

    let tally = &redrive.sorter.tally;
    show(&arguments, &letters_topic, tally)?;
    match tally.too_large.count {
        0 => Ok(()),
        count => Err(CommandError::Failed(format!(
            "{} did not fit; raise max.message.bytes, and move the group {group}.redrive back with \
             `highwater group reset-offsets`",
            counted(count, "job")
        ))),
    }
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
