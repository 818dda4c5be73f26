//! `enable.gapless.guarantee`: the first record that fails stops the producer.
//!
//! The producer then accepts no record, and never sends a batch that follows the failed one in its
//! partition. The broker rejects those that are in flight, for the gap in their sequences.

use highwater_base::mutants::mutant;

use super::{Acks, Key, Producer, ProducerSettings};
use crate::error::ClientError;

/// Why a producer accepts no more records.
#[derive(Debug)]
pub(super) struct Stop {
    /// The error for later records.
    error: ClientError,
    /// The failure of a batch. `None` after a record that was never queued: all queued ones precede it.
    failure: Option<ClientError>,
}

impl Stop {
    /// Without sequences, the broker would store a batch that follows a failed one.
    pub fn at_start(settings: &ProducerSettings) -> Option<Stop> {
        (settings.is_gapless && settings.acks != Acks::All).then(|| Stop {
            error: ClientError::Usage("enable.gapless.guarantee needs acks=all".to_owned()),
            failure: None,
        })
    }
}

impl Producer {
    /// Tells the producer that its caller was given an error for a record that is not queued. With
    /// [`ProducerSettings::is_gapless`] it then accepts no more; those that it has are still delivered.
    #[cold]
    pub fn handle_rejection(&mut self, cause: &ClientError) {
        if self.settings.is_gapless && !mutant("U46") {
            self.stop.get_or_insert_with(|| Stop {
                error: ClientError::Usage(format!(
                    "enable.gapless.guarantee has stopped the producer, so start a new one; an earlier \
                     record failed: {cause}"
                )),
                failure: None,
            });
        }
    }

    /// A batch has failed. A transaction is aborted whole instead, which leaves no gap.
    pub(super) fn stop_after(&mut self, failure: &ClientError) {
        if self.transaction.is_none() {
            self.handle_rejection(failure);
            if let Some(stop) = &mut self.stop {
                stop.failure.get_or_insert_with(|| failure.clone());
            }
        }
    }

    pub(super) fn require_running(&self) -> Result<(), ClientError> {
        self.stop
            .as_ref()
            .map_or(Ok(()), |it| Err(it.error.clone()))
    }

    /// Fails what a stopped producer must not send. Batches that were sent before the failed one go on.
    pub(super) fn drop_stopped(&mut self, key: Key) {
        let Some(Stop {
            error,
            failure: Some(failure),
        }) = &self.stop
        else {
            return;
        };
        let (error, failure) = (error.clone(), failure.clone());

        self.close(key);
        while let Some(at) = self.queue(key).batches.iter().position(|batch| {
            !batch.in_flight && (batch.sequence.is_none() || batch.follows_failure)
        }) {
            // A batch that may be stored shares the fate of the failed one, such as a timeout.
            let may_be_stored = self.queue(key).batches[at].may_be_stored;
            let error = if may_be_stored { &failure } else { &error };
            self.fail(key, at, error.clone());
        }
    }
}
