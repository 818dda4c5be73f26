//! Reading as a worker of a share group.
//!
//! A job is accepted when it is printed, or left out with `--discard-filtered`. A pipe gets one job at a
//! time, which counts as printed once the reader has taken it.
//!
//! The protocol cannot return a job without using up one of its attempts. So the worker locks one job at
//! first, and more only while its output keeps up.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{
    Acknowledge, DescribeGroupConfigs, FetchShareOffsets, OffsetSpec, QueueStanding, Target,
};
use highwater_client::config::Source;
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::{Client, ShareConsumer};
use highwater_client::driver::{ShareSettings, SharedRecord};
use highwater_client::group::TopicPartition;

use super::pipe::{Pipe, is_reader_gone};
use super::{ConsumeArguments, Polled, Reader};
use crate::CommandError;
use crate::interrupt::LOOK_EVERY;
use crate::names::Names;
use crate::open_transactions::{Withheld, withheld};
use crate::output::{counted, warn};
use crate::settings::Settings;

/// The most jobs that one fetch locks.
const ROUND_JOBS_MAX: u64 = 500;
/// A round that takes longer makes the next one smaller, and its locks are renewed at this interval.
const ROUND_MS: u64 = 500;
/// A longer question about the backlog would hold up the timeout and Ctrl-C.
const MEASURE_WITHIN: Duration = Duration::from_secs(3);
/// After so many waits for a backlog that brings no job, the user is told why.
const EXPLAIN_AFTER_WAITS: u32 = 3;

pub(super) struct Worker {
    pub consumer: ShareConsumer,
    client: Client,
    standing: FetchShareOffsets,
    topics: Vec<String>,
    /// The records that were polled, and those of one partition that are being printed.
    polled: VecDeque<SharedRecord>,
    printing: Vec<SharedRecord>,
    /// How many more records to lock. Each that is locked in vain loses an attempt.
    wanted: u64,
    /// How many records the next fetch locks at most.
    round_jobs: u64,
    /// When the locks of the current round are renewed next.
    renews_at_ns: u64,
    pipe: Option<Pipe>,
    /// Set once open transactions withhold the whole backlog.
    withheld: Vec<Withheld>,
    exit_at_end: bool,
    watches_backlog: bool,
    backlog: Option<u64>,
    measures_at_ns: u64,
    /// How often `--exit-at-end` has waited in vain for the backlog.
    waits: u32,
}

/// Rejects or names the settings of consumers that a worker cannot follow.
pub(super) fn check_settings(settings: &Settings, sources: &[Source]) -> Result<(), CommandError> {
    if settings.commit_interval_ms.is_none() {
        return Err(CommandError::Usage(
            "enable.auto.commit is false, but a worker accepts each job that it prints; read without \
             --share-group, or pass -X enable.auto.commit=true"
                .to_owned(),
        ));
    }
    if sources
        .iter()
        .any(|it| it.get("auto.offset.reset").is_some())
    {
        warn(
            "a worker skips auto.offset.reset; pass --from-beginning, or set the group's \
             share.auto.offset.reset",
        );
    }
    Ok(())
}

/// A new group starts in a partition at its first fetch there, and a short run may not fetch from all. So
/// this fixes the start of a group that begins at the end. Without the rights for that, the fetches do.
async fn start_new_group(client: &Client, group: &str, topics: &[String]) {
    let call = DescribeGroupConfigs {
        group: group.to_owned(),
    };
    let configs = client.call(Target::Any, &call).await.unwrap_or_default();
    let reset = configs
        .iter()
        .find(|it| it.name == "share.auto.offset.reset");
    if reset.is_some_and(|it| it.value.as_deref() == Some("latest")) && !mutant("U71") {
        let _ = client
            .create_share_group(group, topics, OffsetSpec::End)
            .await;
    }
}

impl Worker {
    pub async fn join(
        client: &Client,
        arguments: &ConsumeArguments,
        group: &str,
    ) -> Result<Worker, CommandError> {
        let topics = Names::parse(&arguments.topics, arguments.syntax)?
            .topics(client)
            .await?;
        if arguments.range.from_beginning {
            client
                .create_share_group(group, &topics, OffsetSpec::Beginning)
                .await?;
        } else {
            start_new_group(client, group, &topics).await;
        }
        let mut settings = ShareSettings::new(group);
        settings.is_exact = true;
        // Such a worker may end at any job, and would then release those of the other leaders.
        let pipe = Pipe::of_output()?.filter(|_| !mutant("U65"));
        settings.fetches_in_turn = pipe.is_some() || arguments.range.max_records.is_some();
        Ok(Worker {
            consumer: ShareConsumer::subscribe(client, settings, &topics),
            client: client.clone(),
            standing: FetchShareOffsets {
                group: group.to_owned(),
            },
            topics,
            polled: VecDeque::new(),
            printing: Vec::new(),
            wanted: arguments.range.max_records.unwrap_or(u64::MAX),
            round_jobs: 1,
            renews_at_ns: 0,
            pipe,
            withheld: Vec::new(),
            exit_at_end: arguments.range.exit_at_end,
            watches_backlog: arguments.range.exit_at_end
                || std::io::IsTerminal::is_terminal(&std::io::stderr()),
            backlog: None,
            measures_at_ns: 0,
            waits: 0,
        })
    }

    async fn standings(&self) -> Result<BTreeMap<TopicPartition, QueueStanding>, ClientError> {
        self.client
            .call_coordinator(&self.standing.group, &self.standing)
            .await
    }

    /// `None` until the group has started in every partition.
    async fn measure(&self) -> Result<Option<u64>, ClientError> {
        let all = self.standings().await?;
        let mut backlogs = Vec::new();
        for topic in &self.topics {
            for number in 0..self.client.topic_partitions(topic).await? {
                backlogs.push(
                    all.get(&TopicPartition::new(topic, number))
                        .and_then(|it| it.backlog)
                        .map(i64::unsigned_abs),
                );
            }
        }
        Ok(backlogs.into_iter().sum())
    }

    async fn commit(&self) -> bool {
        let committed = self.consumer.commit().await;
        if let Err(error) = &committed {
            warn(&format!("printed records may be delivered again: {error}"));
        }
        committed.is_ok()
    }

    async fn lock_round(&mut self) -> Result<(), ClientError> {
        let jobs = self.wanted.min(self.round_jobs);
        self.consumer.set_max_records(jobs as i32);
        self.polled = self.consumer.poll(LOOK_EVERY).await?.into();
        self.wanted = self.wanted.saturating_sub(self.polled.len() as u64);

        self.renews_at_ns = self.client.now().plus_ms(ROUND_MS);
        if self.polled.len() as u64 >= self.round_jobs {
            self.round_jobs = (2 * self.round_jobs).min(ROUND_JOBS_MAX);
        }
        Ok(())
    }

    /// Keeps the jobs that wait for a slow reader from being delivered again, and then archived.
    async fn renew_when_due(&mut self) {
        if !self.client.now().reached(self.renews_at_ns) {
            return;
        }
        self.round_jobs = (self.round_jobs / 2).max(1);
        for record in self.printing.iter().chain(&self.polled) {
            self.consumer.acknowledge(record, Acknowledge::Renew);
        }

        // The group may forbid renewals, which is worth one warning for the round.
        self.renews_at_ns = if self.commit().await {
            self.client.now().plus_ms(ROUND_MS)
        } else {
            u64::MAX
        };
    }
}

impl Reader for Worker {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        if self.polled.is_empty() {
            self.commit().await;
            if self.watches_backlog && self.client.now().reached(self.measures_at_ns) {
                let measured = tokio::time::timeout(MEASURE_WITHIN, self.measure()).await;
                self.backlog = measured.ok().and_then(Result::ok).flatten();
                self.measures_at_ns = self.client.now().plus_ms(250);
            }
            if self.exit_at_end && (self.backlog == Some(0) || !self.withheld.is_empty()) {
                return Ok(Polled::End);
            }
            if !is_reader_gone() {
                self.lock_round().await?;
            }
        }
        let Some((topic, partition)) = self
            .polled
            .front()
            .map(|it| (it.topic.clone(), it.partition))
        else {
            return Ok(Polled::Nothing);
        };
        self.printing = std::iter::from_fn(|| {
            self.polled
                .pop_front_if(|it| it.topic == topic && it.partition == partition)
        })
        .take(self.pipe.as_ref().map_or(usize::MAX, |_| 1))
        .collect();
        Ok(Polled::Records(Fetched {
            topic,
            partition,
            records: self.printing.iter().map(|it| it.record.clone()).collect(),
            batch: Vec::new(),
        }))
    }

    fn give_back(&mut self, _: &Fetched, done: usize) {
        self.printing.truncate(done);
    }

    async fn attend(&mut self, _: bool) {
        self.renew_when_due().await;
    }

    async fn awaits_output(&mut self) -> Result<bool, CommandError> {
        let is_taken = match &self.pipe {
            Some(pipe) => pipe.await_empty().await?,
            None => true,
        };
        if is_taken {
            for record in self.printing.drain(..) {
                self.consumer.acknowledge(&record, Acknowledge::Accept);
            }
        }
        self.renew_when_due().await;
        Ok(!is_taken && !is_reader_gone())
    }

    async fn pass_open_transactions(&mut self) -> Result<bool, ClientError> {
        if !self.exit_at_end {
            return Ok(false);
        }
        let mut unread = BTreeMap::new();
        for (at, standing) in self.standings().await? {
            if self.topics.contains(&at.topic) && standing.backlog != Some(0) {
                unread.insert(at, standing.start..i64::MAX);
            }
        }

        let unfinished = unread.len();
        let found = withheld(&self.client, unread).await?;
        if found.len() == unfinished {
            self.withheld = found;
        } else if let Some(backlog @ 1..) = self.backlog {
            self.waits += 1;
            if self.waits == EXPLAIN_AFTER_WAITS {
                warn(&format!(
                    "waiting for {} that other workers have, or that wait for a retry or for the \
                     dead-letter topic; `highwater group describe` shows more",
                    counted(backlog, "job")
                ));
            }
        }
        Ok(!self.withheld.is_empty())
    }

    /// The jobs stay in the queue, so the command does not fail.
    async fn report_left_out(&self) -> Result<(), CommandError> {
        self.withheld.iter().for_each(Withheld::warn);
        Ok(())
    }

    fn topics(&self) -> Vec<String> {
        self.topics.clone()
    }

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.backlog.unwrap_or(0)
    }
}
