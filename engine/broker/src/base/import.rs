//! A topic that is being restored or mirrored accepts only batches that bring their offsets, which may have
//! gaps.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTE_CONTROL, ATTRIBUTE_LOG_APPEND_TIME, ATTRIBUTE_TRANSACTIONAL,
    BatchHeader,
};
use highwater_meta::config::topic::TopicConfig;
use highwater_wire::compression::Codec;

use super::batch_check::Refusal;

/// The error for an ordinary producer. Clients retry it only during a restore.
pub fn read_only(config: &TopicConfig) -> Refusal {
    if config.is_attached {
        return Refusal::new(
            ErrorCode::PolicyViolation,
            "the topic is attached to a bucket, and so read-only; write to the bucket's owner",
        );
    }
    if let Some(mirror) = &config.mirror {
        return Refusal::new(
            ErrorCode::PolicyViolation,
            format!(
                "the topic is a read-only copy in the mirror {mirror}; write to the source, \
                     or run `highwater mirror promote {mirror}`"
            ),
        );
    }
    Refusal::new(
        ErrorCode::NotEnoughReplicas,
        "the topic is being restored; it accepts records when `highwater cluster restore` has finished",
    )
}

/// A topic accepts either imported batches or those of producers.
pub fn check_writer(header: &BatchHeader, config: &TopicConfig) -> Result<(), Refusal> {
    match (config.imports, header.is_imported()) {
        (true, is_imported) if !is_imported || config.is_attached => Err(read_only(config)),
        (false, true) if !mutant("X06") => Err(Refusal::new(
            ErrorCode::InvalidRecord,
            "the topic is no longer being restored or mirrored",
        )),
        _ => Ok(()),
    }
}

/// Checks the header of a batch for such a topic.
pub fn check_fields(header: &BatchHeader, config: &TopicConfig) -> Result<Codec, Refusal> {
    check_writer(header, config)?;
    let is_valid = if header.is_idempotent() {
        header.attributes == ATTRIBUTE_CONTROL | ATTRIBUTE_TRANSACTIONAL
            && header.producer_epoch == 0
    } else {
        header.attributes & !(ATTRIBUTE_CODEC_MASK | ATTRIBUTE_LOG_APPEND_TIME) == 0
    };
    Codec::from_attributes(header.attributes)
        .filter(|_| is_valid)
        .ok_or_else(|| {
            Refusal::new(
                ErrorCode::InvalidRecord,
                "an imported batch has no producer, and no attribute but its codec and its timestamp type",
            )
        })
}
