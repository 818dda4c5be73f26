//! The polling producer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::executor::{Executor, Polled};
use crate::config::{Config, Role};
use crate::driver::any_runtime::{Client, ProducerHandle};
use crate::driver::{Claim, RETRY_BACKOFF, Runtime, outcome_of};
use crate::{ClientError, RecordToSend};

/// Topics that are being looked up, or whose failure the caller has not seen.
const LOOKUPS_MAX: usize = 1024;

/// Why a record was not queued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The buffer is full. Poll, and try again.
    #[error("the producer's buffer is full; poll and try again")]
    Full,
    /// The topic is being looked up. Poll, and try again.
    #[error("the topic is being looked up; poll and try again")]
    NotReady,
    /// The record or the look-up was rejected. A topic or a partition that is missing is looked up again,
    /// so a later attempt succeeds once it exists.
    #[error(transparent)]
    Failed(ClientError),
}

fn rejected(client: &Client<Polled>, executor: &Executor, error: ClientError) -> SendError {
    match &error {
        ClientError::BufferFull { .. } => return SendError::Full,
        ClientError::UnknownPartition { topic, .. } => {
            // The topic may have grown.
            let _entered = executor.enter();
            client.refresh_in_background(vec![topic.clone()]);
        }
        _ => {}
    }
    SendError::Failed(error)
}

/// The result of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// What [`Claim::commit`] or [`Producer::send`] returned for it.
    pub token: u64,
    /// The partition to which it was sent.
    pub partition: i32,
    /// `Ok(None)`: it is delivered, but the broker did not name the offset, as with `acks=0`.
    pub offset: Result<Option<i64>, ClientError>,
}

/// A producer that works only during [`Producer::poll`]. With the default `acks=all` it is idempotent.
///
/// Dropping it discards the records that are still [outstanding](Producer::outstanding).
pub struct Producer {
    handle: ProducerHandle<Polled>,
    client: Client<Polled>,
    /// By topic: `None` while the look-up runs, and then its failure.
    lookups: Rc<RefCell<BTreeMap<String, Option<ClientError>>>>,
    arriving: Rc<RefCell<Vec<Delivery>>>,
    returned: Vec<Delivery>,
    executor: Executor,
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Producer").finish_non_exhaustive()
    }
}

impl Producer {
    /// A producer with the default settings, for comma-separated `HOST:PORT`. It connects when it is used.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn new(bootstrap_servers: &str) -> Result<Producer, ClientError> {
        let mut config = Config::new(Role::Producer);
        config.bootstrap_servers = bootstrap_servers.to_owned();
        Producer::with_config(&config)
    }

    /// The same with other settings, such as TLS and SASL.
    ///
    /// # Errors
    /// An address is invalid, or `config` has a transactional id or a setting that cannot be honoured.
    pub fn with_config(config: &Config) -> Result<Producer, ClientError> {
        config.check_producer()?;
        if !config.transaction.id.is_empty() {
            return Err(ClientError::Usage(
                "the polling producer has no transactions; remove transactional.id".to_owned(),
            ));
        }
        let (executor, client) = super::start(config)?;

        let arriving = Rc::new(RefCell::new(Vec::new()));
        let sink = Rc::clone(&arriving);
        let _entered = executor.enter();
        let handle = ProducerHandle::start(&client, config.producer.clone(), move |batch| {
            let records = batch.tokens.iter().enumerate();
            sink.borrow_mut()
                .extend(records.map(|(index, token)| Delivery {
                    token: *token,
                    partition: batch.partition,
                    offset: outcome_of(batch, index).map(|(_, offset)| offset),
                }));
        });
        Ok(Producer {
            handle,
            client,
            lookups: Rc::default(),
            arriving,
            returned: Vec::new(),
            executor,
        })
    }

    /// The number of a topic's partitions. Poll until it succeeds, and no record has to wait for a look-up.
    ///
    /// # Errors
    /// The topic is not known yet, or its look-up has failed.
    pub fn partitions(&mut self, topic: &str) -> Result<i32, SendError> {
        if let Ok(count) = self.client.with_metadata(|it| it.partition_count(topic)) {
            return Ok(count);
        }

        let mut lookups = self.lookups.borrow_mut();
        if let Some(failure) = lookups.get_mut(topic) {
            let error = failure.take().ok_or(SendError::NotReady)?;
            lookups.remove(topic);
            return Err(SendError::Failed(error));
        }

        if lookups.len() >= LOOKUPS_MAX {
            // Whoever asks for one of these topics again gets a new look-up.
            lookups.retain(|_, failure| failure.is_none());
        }
        if lookups.len() < LOOKUPS_MAX {
            lookups.insert(topic.to_owned(), None);
            self.look_up(topic.to_owned());
        }
        Err(SendError::NotReady)
    }

    /// A record is rejected if the look-up of its topic has failed.
    fn require_topic(&mut self, topic: &str) -> Result<i32, SendError> {
        self.partitions(topic).inspect_err(|error| {
            if let SendError::Failed(error) = error {
                self.handle.handle_rejection(error);
            }
        })
    }

    fn look_up(&self, topic: String) {
        let (client, lookups) = (self.client.clone(), Rc::clone(&self.lookups));
        let _entered = self.executor.enter();
        Polled::spawn(async move {
            let Err(error) = client.topic_partitions(&topic).await else {
                lookups.borrow_mut().remove(&topic);
                return;
            };
            // A caller that retries at once must not flood the cluster.
            Polled::sleep(RETRY_BACKOFF).await;
            lookups.borrow_mut().insert(topic, Some(error));
        });
    }

    /// Reserves a value of `value_bytes` in the next batch, for a record without a key.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn claim(&mut self, topic: &str, value_bytes: usize) -> Result<Claim<'_>, SendError> {
        self.claim_with(topic, &RecordToSend::default(), value_bytes)
    }

    /// The same with the key, headers, timestamp and partition of `record`, which must have no value.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn claim_with(
        &mut self,
        topic: &str,
        record: &RecordToSend<'_>,
        value_bytes: usize,
    ) -> Result<Claim<'_>, SendError> {
        self.require_topic(topic)?;
        let claimed = self.handle.claim(topic, record, value_bytes);
        claimed.map_err(|error| rejected(&self.client, &self.executor, error))
    }

    /// Copies a record into the next batch, and returns its token. The next poll sends it.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send(&mut self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, SendError> {
        self.require_topic(topic)?;
        let sent = self.handle.try_send(topic, record);
        sent.map_err(|error| rejected(&self.client, &self.executor, error))
    }

    /// Stores the partition's next record only at `offset`, and each later one only directly after it.
    ///
    /// If another writer gets in between, that record fails with `OffsetOutOfRange`, and so do all that
    /// follow until the next call.
    ///
    /// # Errors
    /// The topic is not known yet, the partition has outstanding records, or `acks` is not `all`.
    pub fn expect_offset(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), SendError> {
        self.partitions(topic)?;
        let expected = self.handle.try_expect_offset(topic, partition, offset);
        expected.map_err(|error| rejected(&self.client, &self.executor, error))
    }

    /// Sends what is queued, reads the responses, and returns the new results. Each is returned once.
    pub fn poll(&mut self) -> &[Delivery] {
        self.poll_waiting(Duration::ZERO)
    }

    /// [`Producer::poll`] that sleeps up to `limit` if there is nothing to do. It may return earlier
    /// without results.
    pub fn poll_waiting(&mut self, limit: Duration) -> &[Delivery] {
        self.executor.turn(limit);
        self.returned.clear();
        self.returned.append(&mut self.arriving.borrow_mut());
        &self.returned
    }

    /// The records whose result no poll has returned yet.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.handle.outstanding_records() + self.arriving.borrow().len()
    }

    /// What delays records at the moment and is being retried, such as a lost connection.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        self.handle.trouble()
    }
}
