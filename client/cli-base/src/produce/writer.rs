//! The producer of the command, with or without a transaction.

use std::ops::Range;

use highwater_client::driver::on_tokio::{Client, ProducerHandle, TransactionalProducer};
use highwater_client::producer::Delivery;
use highwater_client::{ClientError, RecordToSend};

use crate::CommandError;
use crate::output::warn;
use crate::settings::Settings;

pub(super) enum Writer {
    Plain(ProducerHandle),
    Transactional(TransactionalProducer),
}

impl Writer {
    pub async fn start(
        client: &Client,
        settings: Settings,
        on_delivery: impl FnMut(&Delivery) + 'static,
    ) -> Result<Writer, ClientError> {
        Ok(match settings.transaction.id.is_empty() {
            true => Writer::Plain(ProducerHandle::start(
                client,
                settings.producer,
                on_delivery,
            )),
            false => Writer::Transactional(
                TransactionalProducer::start(
                    client,
                    settings.transaction,
                    settings.producer,
                    on_delivery,
                )
                .await?,
            ),
        })
    }

    pub async fn send(&self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, ClientError> {
        match self {
            Writer::Plain(it) => it.send(topic, record).await,
            Writer::Transactional(it) => it.send(topic, record).await,
        }
    }

    pub async fn send_batch(
        &self,
        topic: &str,
        partition: i32,
        batch: &[u8],
    ) -> Result<Range<u64>, ClientError> {
        match self {
            Writer::Plain(it) => it.send_batch(topic, partition, batch).await,
            Writer::Transactional(it) => it.send_batch(topic, partition, batch).await,
        }
    }

    pub async fn flush(&self) {
        match self {
            Writer::Plain(it) => it.flush().await,
            Writer::Transactional(it) => it.flush().await,
        }
    }

    pub fn outstanding_records(&self) -> usize {
        match self {
            Writer::Plain(it) => it.outstanding_records(),
            Writer::Transactional(it) => it.outstanding_records(),
        }
    }

    pub fn trouble(&self) -> Option<ClientError> {
        match self {
            Writer::Plain(it) => it.trouble(),
            Writer::Transactional(it) => it.trouble(),
        }
    }

    /// Commits if the command has succeeded so far, and aborts otherwise.
    pub async fn finish(self, result: Result<(), CommandError>) -> Result<(), CommandError> {
        let Writer::Transactional(mut producer) = self else {
            return result;
        };
        let result = match result {
            Ok(()) => producer.commit().await.map_err(CommandError::from),
            failed => failed,
        };
        match (&result, producer.is_in_doubt()) {
            (Ok(()), _) => {}
            (Err(_), true) => warn(
                "the transaction may be committed; `highwater transaction describe` shows its state",
            ),
            (Err(_), false) => match producer.abort().await {
                Ok(()) => warn("the transaction was aborted"),
                Err(error) => warn(&format!("the broker will abort the transaction: {error}")),
            },
        }
        result
    }
}
