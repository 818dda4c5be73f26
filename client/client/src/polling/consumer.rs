//! The polling consumer.

use std::time::Duration;

use super::executor::{Executor, Polled};
use crate::ClientError;
use crate::config::{Config, Role};
use crate::consumer::{FetchedBatch, Reset, Start};
use crate::driver::any_runtime::ConsumerHandle;

/// A consumer of assigned partitions that works only during [`Consumer::poll`]. It joins no group, and
/// commits nothing.
pub struct Consumer {
    handle: ConsumerHandle<Polled>,
    executor: Executor,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Consumer {
    /// A consumer with the default settings, for comma-separated `HOST:PORT`. It connects when it is used.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn new(bootstrap_servers: &str) -> Result<Consumer, ClientError> {
        let mut config = Config::new(Role::Consumer);
        config.bootstrap_servers = bootstrap_servers.to_owned();
        Consumer::with_config(&config)
    }

    /// The same with other settings, such as TLS and SASL. Those of groups have no effect.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn with_config(config: &Config) -> Result<Consumer, ClientError> {
        config.check_consumer(false)?;
        let (executor, client) = super::start(config)?;
        let _entered = executor.enter();
        let handle = ConsumerHandle::idle(&client, config.consumer.clone());
        Ok(Consumer { handle, executor })
    }

    /// Adds a partition, or moves to another position in one. A topic that does not exist is awaited, and
    /// named by [`Consumer::trouble`].
    pub fn assign(&mut self, topic: &str, partition: i32, start: Start) {
        self.handle.assign(topic, partition, start);
    }

    /// Removes a partition, and drops what was fetched of it.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        self.handle.unassign(topic, partition);
    }

    /// Sends fetches, reads the responses, and returns the next batch. Its records are not copied.
    ///
    /// # Errors
    /// A partition cannot go on, for example because its offset is out of range. That is returned once,
    /// and the other partitions go on. A denial is returned every ten seconds while it lasts.
    pub fn poll(&mut self) -> Result<Option<FetchedBatch>, ClientError> {
        self.executor.turn(Duration::ZERO);
        self.handle.poll_batch()
    }

    /// [`Consumer::poll`] that sleeps up to `limit` if there is nothing to do. It may return earlier
    /// without records.
    ///
    /// # Errors
    /// As [`Consumer::poll`].
    pub fn poll_waiting(&mut self, limit: Duration) -> Result<Option<FetchedBatch>, ClientError> {
        let polled = self.poll()?;
        if polled.is_some() || limit.is_zero() {
            return Ok(polled);
        }
        self.executor.turn(limit);
        self.handle.poll_batch()
    }

    /// The offset after the records that were returned, once the start is known.
    #[must_use]
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.handle.position(topic, partition)
    }

    /// Whether every partition was read up to the end that its last response named. A failed one was not.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.handle.reached_end()
    }

    /// With `auto.offset.reset`: a partition that has gone on at another offset, once.
    pub fn take_reset(&mut self) -> Option<Reset> {
        self.handle.take_reset()
    }

    /// What delays records at the moment and is being retried, such as a lost connection.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        self.handle.trouble()
    }
}
