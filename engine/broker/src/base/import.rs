//! A topic that is being restored accepts only batches that bring their offsets, which may have gaps.

use highwater_base::record_batch::{ATTRIBUTE_CODEC_MASK, IMPORTED_EPOCH};
use highwater_base::{BatchHeader, ErrorCode, Offset};
use highwater_store::Appended;
use highwater_wire::compression::Codec;

use crate::base::batch_check::Refusal;

/// Checks the header of a batch for such a topic.
#[cold]
pub fn check_fields(header: &BatchHeader) -> Result<Codec, Refusal> {
    if header.producer_epoch != IMPORTED_EPOCH {
        return Err(Refusal::new(
            ErrorCode::NotEnoughReplicas,
            "the topic is being restored; it accepts records when `highwater cluster restore` has finished",
        ));
    }
    let is_plain = header.attributes & !ATTRIBUTE_CODEC_MASK == 0 && !header.is_idempotent();
    Codec::from_attributes(header.attributes)
        .filter(|_| is_plain)
        .ok_or_else(|| {
            Refusal::new(
                ErrorCode::InvalidRecord,
                "a restored batch has no producer, and no attribute but its codec",
            )
        })
}

/// The result of a batch that does not continue the log. One that the log has already is a duplicate.
#[cold]
pub fn misplaced(header: &BatchHeader, log_end: Offset) -> Option<Result<Appended, Refusal>> {
    let (base_offset, next_offset) = (Offset(header.base_offset), header.next_offset());
    if next_offset <= log_end {
        return Some(Ok(Appended {
            base_offset,
            next_offset,
            log_append_time: -1,
            duplicate: true,
        }));
    }
    (base_offset != log_end).then(|| {
        let why = format!(
            "the batch begins at {base_offset}, but the log ends at {log_end}; repeat the restore"
        );
        Err(Refusal::new(ErrorCode::OffsetOutOfRange, why))
    })
}
