//! The three ways to read a topic behind one interface: alone, as a member, and as a worker of a queue.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::calls::{Acknowledge, FetchShareOffsets, OffsetSpec};
use highwater_client::consumer::{FetchedBatch, Reset, Start};
use highwater_client::driver::on_monoio::{Client, ConsumerHandle, GroupConsumer, ShareConsumer};
use highwater_client::driver::{GroupConsumerSettings, GroupProtocol, Rebalance, ShareSettings};
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Config};

use crate::clock::now_ns;
use crate::workload::{Consumers, GroupKind};

/// The longest wait for records.
pub const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A record that has arrived.
pub struct Arrival<'a> {
    pub partition: i32,
    pub offset: i64,
    pub value: &'a [u8],
    /// Of its key and its value.
    pub bytes: u64,
    pub now_ns: u64,
}

/// What a consumer reads.
pub struct Subject<'a> {
    pub consumers: &'a Consumers,
    pub topic: &'a str,
    /// By partition: where the records of the run begin.
    pub starts: &'a [i64],
    /// It has its offsets already. Unused without a group.
    pub group: String,
}

enum Kind {
    Alone(ConsumerHandle),
    /// With the partitions that are paused until the start.
    Member(Box<GroupConsumer>, BTreeSet<TopicPartition>),
    Worker(ShareConsumer),
}

pub struct Source<'a> {
    client: Client,
    subject: &'a Subject<'a>,
    kind: Kind,
}

fn member_settings(config: &Config, group: &str, kind: GroupKind) -> GroupConsumerSettings {
    let mut settings = GroupConsumerSettings::new(group);
    settings.group = config.group.clone();
    settings.group.group = group.to_owned();
    // A member that pauses does not poll, and has to keep its partitions.
    settings.group.poll_interval_max_ms = i32::MAX as u64;
    settings.consumer = config.consumer.clone();
    settings.start = OffsetSpec::Beginning;
    // Without commits, every rebalance would repeat the whole run.
    settings.commit_interval_ms = config.commit_interval_ms.or(settings.commit_interval_ms);
    if kind == GroupKind::Consumer {
        let assignor = config.remote_assignor.clone();
        settings.protocol = GroupProtocol::Consumer { assignor };
    }
    settings
}

fn visit_batch(batch: &FetchedBatch, mut visit: impl FnMut(Arrival<'_>)) {
    let now_ns = now_ns();
    for record in batch.records() {
        let value = record.value.unwrap_or_default();
        visit(Arrival {
            partition: batch.partition,
            offset: record.offset,
            value,
            bytes: (record.key.unwrap_or_default().len() + value.len()) as u64,
            now_ns,
        });
    }
}

impl<'a> Source<'a> {
    pub fn open(client: &Client, subject: &'a Subject<'a>) -> Source<'a> {
        let (config, topics) = (&subject.consumers.config, [subject.topic.to_owned()]);
        let kind = match subject.consumers.group {
            None => {
                let mut settings = config.consumer.clone();
                // It goes on after a loss, which the checks then count.
                settings.out_of_range = Some(OffsetSpec::Beginning);
                Kind::Alone(ConsumerHandle::idle(client, settings))
            }
            Some(GroupKind::Share) => {
                let mut settings = ShareSettings::new(&subject.group);
                settings.max_wait_ms = config.consumer.max_wait_ms;
                Kind::Worker(ShareConsumer::subscribe(client, settings, &topics))
            }
            Some(kind) => {
                let settings = member_settings(config, &subject.group, kind);
                let member = GroupConsumer::subscribe(client, settings, &topics);
                Kind::Member(Box::new(member), BTreeSet::new())
            }
        };

        let source = Source {
            client: client.clone(),
            subject,
            kind,
        };
        source.rewind();
        source
    }

    /// Puts a consumer without a group at its start.
    fn rewind(&self) {
        let Kind::Alone(handle) = &self.kind else {
            return;
        };
        for (partition, offset) in (0..).zip(self.subject.starts) {
            let start = if self.subject.consumers.reads_history {
                Start::BEGINNING
            } else {
                Start::Offset(*offset)
            };
            handle.assign(self.subject.topic, partition, start);
        }
    }

    /// Whether it needs nothing more from its own side. The group's coordinator knows about members.
    pub fn is_ready(&self) -> bool {
        !matches!(&self.kind, Kind::Worker(worker) if !worker.is_assigned())
    }

    /// Attends to its group for a moment before the start, and takes no record.
    pub async fn stand_by(&mut self) -> Result<(), ClientError> {
        let is_ready = self.is_ready();
        match &mut self.kind {
            Kind::Member(member, paused) => {
                let pause = async |change| {
                    if let Rebalance::Assigned(partitions) = change {
                        partitions.iter().for_each(|at| member.pause(at));
                        paused.extend(partitions);
                    }
                };
                member.poll_batch(LOOK_EVERY, pause).await?;
            }
            // A poll would lock records, so it only asks for errors.
            Kind::Worker(worker) if !is_ready => {
                worker.poll(Duration::ZERO).await?;
                monoio::time::sleep(LOOK_EVERY).await;
            }
            Kind::Alone(_) | Kind::Worker(_) => monoio::time::sleep(LOOK_EVERY).await,
        }
        Ok(())
    }

    /// Waits briefly for records, and shows them to `visit`.
    pub async fn take(&mut self, mut visit: impl FnMut(Arrival<'_>)) -> Result<(), ClientError> {
        match &mut self.kind {
            Kind::Alone(handle) => {
                // Only a wait is worth a timer.
                let batch = match handle.poll_batch()? {
                    Some(batch) => Some(batch),
                    None => {
                        let next = monoio::time::timeout(LOOK_EVERY, handle.next_batch());
                        next.await.ok().transpose()?
                    }
                };
                batch.iter().for_each(|it| visit_batch(it, &mut visit));
                if self.subject.consumers.reads_history && handle.reached_end() {
                    self.rewind();
                }
            }
            Kind::Member(member, paused) => {
                std::mem::take(paused)
                    .iter()
                    .for_each(|at| member.resume(at));
                let batch = member.poll_batch(LOOK_EVERY, async |_| ()).await?;
                batch.iter().for_each(|it| visit_batch(it, &mut visit));
            }
            Kind::Worker(worker) => {
                let jobs = worker.poll(LOOK_EVERY).await?;
                let now_ns = now_ns();
                for job in &jobs {
                    let value = job.record.value.as_deref().unwrap_or_default();
                    visit(Arrival {
                        partition: job.partition,
                        offset: job.record.offset,
                        value,
                        bytes: (job.record.key.as_ref().map_or(0, Vec::len) + value.len()) as u64,
                        now_ns,
                    });
                    worker.acknowledge(job, Acknowledge::Accept);
                }
            }
        }
        Ok(())
    }

    /// Waits until the group has what was taken.
    pub async fn commit(&self) -> Result<(), ClientError> {
        match &self.kind {
            Kind::Alone(_) => Ok(()),
            Kind::Member(member, _) => member.commit().await,
            Kind::Worker(worker) => worker.commit().await,
        }
    }

    /// A jump to another offset, once.
    pub fn take_reset(&self) -> Option<Reset> {
        match &self.kind {
            Kind::Alone(handle) => handle.take_reset(),
            Kind::Member(member, _) => member.take_reset(),
            Kind::Worker(_) => None,
        }
    }

    /// By partition: where the log ends now.
    pub async fn ends(&self) -> Option<Vec<i64>> {
        let ends = crate::topic::offsets(&self.client, self.subject.topic, OffsetSpec::End);
        ends.await.ok()
    }

    /// Whether it has nothing left to read before these ends.
    pub async fn has_reached(&self, ends: &[i64]) -> bool {
        let topic = self.subject.topic;
        let mut ends = (0..)
            .zip(ends.iter().copied())
            .take(self.subject.starts.len());
        match &self.kind {
            Kind::Alone(handle) => ends.all(|(at, end)| handle.position(topic, at) >= Some(end)),
            Kind::Member(member, _) => {
                let positions = member.positions();
                let is_behind = |(at, end)| {
                    let position = positions.get(&TopicPartition::new(topic, at));
                    position.is_some_and(|it| *it < end)
                };
                member.reached_end() && !ends.any(is_behind)
            }
            Kind::Worker(_) => {
                let group = self.subject.group.clone();
                let call = FetchShareOffsets { group };
                let standings = self.client.call_coordinator(&call.group, &call).await;
                standings.is_ok_and(|standings| {
                    ends.all(|(at, end)| {
                        let standing = standings.get(&TopicPartition::new(topic, at));
                        standing.is_some_and(|it| it.start >= end || it.backlog == Some(0))
                    })
                })
            }
        }
    }

    /// The measurement is over, so a failure changes nothing.
    pub async fn close(self) {
        let _ = match self.kind {
            Kind::Alone(_) => Ok(()),
            Kind::Member(member, _) => member.close().await,
            Kind::Worker(worker) => worker.close().await,
        };
    }
}
