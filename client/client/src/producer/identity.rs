//! The producer ids under which partitions count their batches.
//!
//! A batch that fails for good leaves a gap in its partition's sequences, so that partition needs another
//! id. The other partitions keep theirs: one that is offline or deleted delays no other.

use highwater_base::Now;

use super::{Key, Producer};
use crate::calls::ProducerIdentity;
use crate::error::{ClientError, ErrorKind};

/// The identity for the next partition that needs one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    /// Not idempotent.
    Off,
    /// To be requested, once a partition needs it.
    Wanted,
    Requested,
    Ready(ProducerIdentity),
}

impl Producer {
    /// Whether a partition may give a batch a new sequence. It takes the current identity if it needs one.
    pub(super) fn may_assign(&mut self, key: Key) -> bool {
        let queue = &mut self.topics[key.0].queues[key.1];
        match self.identity {
            Identity::Off => return true,
            Identity::Ready(identity) if queue.needs_identity() => {
                queue.renew(identity, self.identity_generation);
            }
            Identity::Ready(_) | Identity::Wanted | Identity::Requested => {}
        }
        queue.identity.is_some() && !queue.gap
    }

    /// A batch with a sequence has failed, so its partition cannot go on under the same identity.
    pub(super) fn leave_gap(&mut self, key: Key) {
        let queue = &mut self.topics[key.0].queues[key.1];
        queue.gap = true;
        if queue.identity_generation == self.identity_generation
            && matches!(self.identity, Identity::Ready(_))
        {
            self.identity = Identity::Wanted;
        }
    }

    fn waits_for_identity(&self, key: Key) -> bool {
        let queue = &self.topics[key.0].queues[key.1];
        !queue.is_empty() && queue.needs_identity()
    }

    /// Whether a producer id has to be requested now. Once this was true, the driver owes an answer
    /// through [`Producer::handle_identity`].
    pub fn poll_identity(&mut self, now: Now) -> bool {
        let is_due = self.identity == Identity::Wanted
            && self.transaction.is_none()
            && now.reached(self.identity_retry_at_ns)
            && self.ready.iter().any(|key| self.waits_for_identity(*key));
        if is_due {
            self.identity = Identity::Requested;
        }
        is_due
    }

    /// Takes the answer to a request for a producer id.
    pub fn handle_identity(&mut self, now: Now, answer: Result<ProducerIdentity, ClientError>) {
        assert!(
            self.identity == Identity::Requested,
            "an identity that was not requested"
        );
        match answer {
            Ok(identity) => {
                self.identity = Identity::Ready(identity);
                self.identity_generation += 1;
            }
            Err(error) => {
                self.identity = Identity::Wanted;
                self.identity_retry_at_ns = now.plus_ms(self.settings.identity_backoff_ms);
                if error.kind() == ErrorKind::Fatal {
                    self.fail_without_identity(&error);
                }
            }
        }
    }

    /// Fails the records that wait for an identity. Later ones request it again.
    fn fail_without_identity(&mut self, error: &ClientError) {
        for key in self.ready_keys() {
            if !self.waits_for_identity(key) {
                continue;
            }
            self.close(key);
            while !self.queue(key).batches.is_empty() {
                self.fail(key, 0, error.clone());
            }
        }
    }
}
