//! Conditional append: each batch of a partition names the offset that it must get.

use super::intake::existing;
use super::{Acks, Key, ProduceRequestPlan, Producer};
use crate::{ClientError, MetadataCache};

impl Producer {
    /// The next record for this partition is stored only at `offset`, and each later one only directly
    /// after the previous one. Otherwise it fails with `OffsetOutOfRange`. After any failure, all records
    /// for the partition fail until this is called again.
    ///
    /// # Errors The partition does not exist or has undelivered records, the offset is negative, or the
    /// producer lacks `acks=all` or is transactional.
    pub fn expect_offset(
        &mut self,
        metadata: &MetadataCache,
        (topic, partition): (&str, i32),
        offset: i64,
    ) -> Result<(), ClientError> {
        existing(topic, partition, metadata.partition_count(topic)?)?;
        let at = self.topic_at(topic);
        let key = self.key_of(at, partition);
        let need = if self.settings.acks != Acks::All || self.transaction.is_some() {
            // Without sequences, a batch could follow another writer's records of the right length.
            "acks=all, and no transaction"
        } else if offset < 0 {
            "to be 0 or more"
        } else if !self.queue(key).is_empty() {
            "a flush of the partition's earlier records"
        } else {
            self.queue(key).condition = Some(Ok(offset));
            return Ok(());
        };
        Err(ClientError::Usage(format!(
            "the expected offset {offset} needs {need}"
        )))
    }

    /// Whether a request may go only to a broker with conditional append.
    #[must_use]
    pub fn is_conditional(&self, plan: &ProduceRequestPlan) -> bool {
        self.requests
            .get(&plan.request)
            .into_iter()
            .flat_map(|request| &request.parts)
            .any(|((topic, partition), _)| {
                self.topics[*topic].queues[*partition].condition.is_some()
            })
    }

    /// Fails the records that follow a failed conditional batch. The broker decides on those with a
    /// sequence, which it may have stored.
    pub(super) fn drop_fenced(&mut self, key: Key) {
        if let Some(Err(error)) = &self.queue(key).condition {
            let error = error.clone();
            self.close(key);
            while let Some(at) = self
                .queue(key)
                .batches
                .iter()
                .position(|it| it.sequence.is_none())
            {
                self.fail(key, at, error.clone());
            }
        }
    }
}
