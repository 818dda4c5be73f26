//! The settings of a consumer.

use std::time::Duration;

use super::feeder::Source;
use super::{Consumer, check_offset};
use crate::async_api::subscription::{Subscription, checked_topics};
use crate::async_api::{Client, millis};
use crate::config::Config;
use crate::consumer::Start;
use crate::driver::{GroupConsumerSettings, GroupProtocol, on_tokio};
use crate::{ClientError, Isolation};

/// The settings of a consumer, from [`Client::consumer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumerBuilder {
    client: Client,
    config: Config,
    start: Start,
}

impl ConsumerBuilder {
    pub(in crate::async_api) fn new(client: &Client) -> ConsumerBuilder {
        ConsumerBuilder {
            client: client.clone(),
            config: Config::clone(&client.config),
            start: Start::At(client.config.start),
        }
    }

    /// Where to start. A group starts here only if it has no committed offset: `auto.offset.reset`.
    /// The default is [`Start::END`].
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Skips aborted transactions, and waits for open ones: `isolation.level=read_committed`.
    pub fn read_committed(mut self) -> Self {
        self.config.consumer.isolation = Isolation::ReadCommitted;
        self
    }

    /// Lets the broker wait up to `wait` for `bytes`: `fetch.min.bytes` and `fetch.max.wait.ms`. The
    /// defaults are 1 byte and half a second.
    pub fn wait_for_bytes(mut self, bytes: usize, wait: Duration) -> Self {
        self.config.consumer.min_bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        self.config.consumer.max_wait_ms = millis(wait) as i32;
        self
    }

    /// The consumer's rack, so that it may read from a nearby replica: `client.rack`.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.config.consumer.rack = Some(rack.into());
        self
    }

    /// How often a member commits by itself: `auto.commit.interval.ms`. The default is one second.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.config.commit_interval_ms = Some(millis(interval));
        self
    }

    /// Leaves all commits to [`Consumer::commit`] or a transaction: `enable.auto.commit=false`.
    pub fn manual_commit(mut self) -> Self {
        self.config.commit_interval_ms = None;
        self
    }

    /// Who assigns the partitions: `group.protocol`. The default is the classic protocol.
    pub fn protocol(mut self, protocol: GroupProtocol) -> Self {
        self.config.protocol = protocol;
        self
    }

    /// Makes the member static, so that a restart causes no rebalance: `group.instance.id`.
    pub fn instance_id(mut self, id: impl Into<String>) -> Self {
        self.config.group.instance_id = Some(id.into());
        self
    }

    /// When the group removes a silent member: `session.timeout.ms`. The default is 45 seconds. Heartbeats
    /// are sent at least three times as often.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        let group = &mut self.config.group;
        group.session_timeout_ms = millis(timeout);
        group.heartbeat_interval_ms = group.heartbeat_interval_ms.min(millis(timeout).div_ceil(3));
        self
    }

    /// How long the application may take for one message before the member leaves its group:
    /// `max.poll.interval.ms`. The default is five minutes.
    pub fn processing_timeout(mut self, timeout: Duration) -> Self {
        self.config.group.poll_interval_max_ms = millis(timeout);
        self
    }

    /// Starts a member of `group`, which joins when it is first asked for a message. Safe to cancel.
    ///
    /// # Errors
    /// The group's name or the list of topics is empty, or the start is an offset.
    pub async fn subscribe(
        self,
        group: &str,
        topics: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Consumer, ClientError> {
        self.config.check_consumer(true)?;
        let (mut config, topics) = (self.config, checked_topics(group, topics)?);
        let Start::At(start) = self.start else {
            return Err(ClientError::Usage(
                "a group cannot start at an offset; seek after the assignment instead".to_owned(),
            ));
        };

        config.group.group = group.to_owned();
        let settings = GroupConsumerSettings {
            group: config.group,
            consumer: config.consumer,
            protocol: config.protocol,
            start,
            commit_interval_ms: config.commit_interval_ms,
        };
        Consumer::start(&self.client, async move |client| {
            let member = on_tokio::GroupConsumer::subscribe(&client, settings, &topics);
            Ok(Source::Group(
                Box::new(member),
                Subscription { client, topics },
            ))
        })
        .await
    }

    /// Starts a consumer of these partitions, without a group. Safe to cancel.
    ///
    /// # Errors
    /// The topic or a partition does not exist.
    pub async fn assign(
        self,
        topic: &str,
        partitions: impl IntoIterator<Item = i32>,
    ) -> Result<Consumer, ClientError> {
        self.assign_some(topic, Some(Vec::from_iter(partitions)))
            .await
    }

    /// Starts a consumer of all partitions that the topic has now, without a group. Safe to cancel.
    ///
    /// # Errors
    /// The topic does not exist.
    pub async fn assign_all(self, topic: &str) -> Result<Consumer, ClientError> {
        self.assign_some(topic, None).await
    }

    async fn assign_some(
        self,
        topic: &str,
        partitions: Option<Vec<i32>>,
    ) -> Result<Consumer, ClientError> {
        self.config.check_consumer(false)?;
        let (config, start, topic) = (self.config, self.start, topic.to_owned());
        if let Start::Offset(offset) = start {
            check_offset(offset)?;
        }
        Consumer::start(&self.client, async move |client| {
            let count = client.topic_partitions(&topic).await?;
            let partitions = partitions.unwrap_or_else(|| Vec::from_iter(0..count));
            let handle = on_tokio::ConsumerHandle::start(
                &client,
                config.consumer,
                &topic,
                &partitions,
                start,
            );
            let handle = handle.await?;

            // The caller relies on getting every record that is sent after this returns.
            let deadline_ns = client.now().plus_ms(config.call_timeout_ms);
            let is_placed = |partition: &i32| handle.position(&topic, *partition).is_some();
            while start == Start::END && !partitions.iter().all(is_placed) {
                if client.now().reached(deadline_ns) {
                    // A position that cannot be looked up may have a final error too.
                    handle.poll_batch()?;
                    let (what, timeout_ms) = ("the look-up of the end", config.call_timeout_ms);
                    return Err(handle
                        .trouble()
                        .unwrap_or(ClientError::Timeout { what, timeout_ms }));
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(Source::Assigned(handle))
        })
        .await
    }
}
