//! Records whose value the caller writes in place. Until it has done so, it may use nothing else of the
//! producer.

use highwater_base::Now;
use highwater_wire::records::ClaimedRecord;

use super::batch::OpenBatch;
use super::{Key, Producer};
use crate::{ClientError, MetadataCache, RecordToSend};

/// The last record of a partition's open batch.
#[derive(Debug)]
pub(crate) struct Claimed {
    key: Key,
    record: ClaimedRecord,
    budget_bytes: usize,
}

impl Producer {
    /// [`Producer::send`] of `record` with a value of zeros.
    pub(crate) fn claim(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        (topic, record): (&str, &RecordToSend<'_>),
        value_bytes: usize,
        token: u64,
    ) -> Result<Claimed, ClientError> {
        if record.value.is_some() {
            return Err(ClientError::Usage(
                "a claimed record already has a value; leave it out, or use send".to_owned(),
            ));
        }

        let bytes = record.bytes_max().saturating_add(value_bytes);
        let key = self.place_for(now, metadata, (topic, record), bytes)?;
        let time = record.timestamp.unwrap_or(now.wall_ms);
        let (record, budget_bytes) = self.add_to_open(key, |open| {
            open.claim(now.monotonic_ns, time, record, value_bytes, token)
        });
        Ok(Claimed {
            key,
            record,
            budget_bytes,
        })
    }

    fn batch_of(&mut self, claimed: &Claimed) -> &mut OpenBatch {
        let open = self.queue(claimed.key).open.as_mut();
        open.expect("a batch with a claim stays open")
    }

    pub(crate) fn claimed_value(&mut self, claimed: &Claimed) -> &mut [u8] {
        self.batch_of(claimed).value_mut(&claimed.record)
    }

    /// Removes the record as if it had never been claimed.
    pub(crate) fn abandon(&mut self, claimed: &Claimed) {
        self.batch_of(claimed).remove(&claimed.record);
        self.queued_bytes -= claimed.budget_bytes;
        self.queued_records -= 1;
        // A broker rejects a batch without records.
        self.queue(claimed.key).open.take_if(|open| open.is_empty());
    }
}
