//! Reading as a worker of a share group. A record is accepted when it is printed or left out by a filter.

use std::collections::VecDeque;

use highwater_client::ClientError;
use highwater_client::calls::{Acknowledge, FetchShareOffsets, OffsetSpec};
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::{Client, ShareConsumer};
use highwater_client::driver::{ShareSettings, SharedRecord};
use highwater_client::group::TopicPartition;

use super::{ConsumeArguments, Polled, Reader};
use crate::CommandError;
use crate::interrupt::LOOK_EVERY;
use crate::names::Names;
use crate::output::warn;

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
    exit_at_end: bool,
    watches_backlog: bool,
    backlog: Option<u64>,
    measures_at_ns: u64,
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
        }
        let mut settings = ShareSettings::new(group);
        settings.is_exact = true;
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
            exit_at_end: arguments.range.exit_at_end,
            watches_backlog: arguments.range.exit_at_end
                || std::io::IsTerminal::is_terminal(&std::io::stderr()),
            backlog: None,
            measures_at_ns: 0,
        })
    }

    /// `None` until the group has started in every partition.
    async fn measure(&self) -> Result<Option<u64>, ClientError> {
        let all = self
            .client
            .call_coordinator(&self.standing.group, &self.standing)
            .await?;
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
}

impl Reader for Worker {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        if self.polled.is_empty() {
            if let Err(error) = self.consumer.commit().await {
                warn(&format!("printed records may be delivered again: {error}"));
            }
            if self.watches_backlog && self.client.now().reached(self.measures_at_ns) {
                self.backlog = self.measure().await.ok().flatten();
                self.measures_at_ns = self.client.now().plus_ms(250);
            }
            if self.exit_at_end && self.backlog == Some(0) {
                return Ok(Polled::End);
            }
            self.consumer.set_max_records(self.wanted.min(500) as i32);
            self.polled = self.consumer.poll(LOOK_EVERY).await?.into();
            self.wanted = self.wanted.saturating_sub(self.polled.len() as u64);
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
        .collect();
        Ok(Polled::Records(Fetched {
            topic,
            partition,
            records: self.printing.iter().map(|it| it.record.clone()).collect(),
            batch: Vec::new(),
        }))
    }

    fn give_back(&self, _: &Fetched, done: usize) {
        for record in &self.printing[..done] {
            self.consumer.acknowledge(record, Acknowledge::Accept);
        }
    }

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.backlog.unwrap_or(0)
    }
}
