//! A record whose value the caller writes in place.

use std::cell::{Cell, RefMut};

use super::{ProducerHandle, is_rejection};
use crate::driver::Runtime;
use crate::driver::signal::Signal;
use crate::producer::{Claimed, Producer};
use crate::{ClientError, RecordToSend};

/// A record in its batch, whose value is not final yet. Dropping it removes the record.
#[must_use = "the record is sent only after `commit`"]
#[derive(Debug)]
pub struct Claim<'a> {
    /// This borrow keeps the batch from being sent.
    core: RefMut<'a, Producer>,
    claimed: Claimed,
    is_committed: bool,
    token_next: &'a Cell<u64>,
    work: &'a Signal,
}

impl Claim<'_> {
    /// The value, which begins as zeros.
    pub fn value(&mut self) -> &mut [u8] {
        self.core.claimed_value(&self.claimed)
    }

    /// Queues the record for the next poll. Returns its token, which counts the producer's records from 0.
    pub fn commit(mut self) -> u64 {
        self.is_committed = true;
        self.work.notify();
        self.token_next.replace(self.token_next.get() + 1)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.is_committed {
            self.core.abandon(&self.claimed);
        }
    }
}

impl<R: Runtime> ProducerHandle<R> {
    /// No task of the producer may run while the claim exists.
    pub(crate) fn claim(
        &mut self,
        topic: &str,
        record: &RecordToSend<'_>,
        value_bytes: usize,
    ) -> Result<Claim<'_>, ClientError> {
        let shared = &*self.shared;
        let (now, token) = (shared.client.now(), shared.token_next.get());
        let mut core = shared.core.borrow_mut();
        let claimed = shared.client.with_metadata(|metadata| {
            core.claim(now, metadata, (topic, record), value_bytes, token)
        });
        let claimed = claimed.inspect_err(|error| {
            if is_rejection(error) {
                core.handle_rejection(error);
            }
        })?;
        Ok(Claim {
            core,
            claimed,
            is_committed: false,
            token_next: &shared.token_next,
            work: &shared.work,
        })
    }
}
