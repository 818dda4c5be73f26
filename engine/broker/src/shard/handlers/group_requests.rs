//! What the handlers of group requests share: their bounds, and the way from a request to the answers of
//! coordinators and back.

use highwater_wire::DecodeError;

use crate::core::gather::Replies;

/// Groups, or partitions, in one request. No client comes near it.
const GROUP_ENTRIES_MAX: usize = 500_000;

/// Limits the entries of a request, each of which is held several times over until it is answered.
pub(super) fn check_group_entries(entries: impl Iterator<Item = usize>) -> Result<(), DecodeError> {
    let found = entries.fold(0usize, usize::saturating_add);
    if found <= GROUP_ENTRIES_MAX {
        return Ok(());
    }
    Err(DecodeError::Invalid {
        field: "number of entries",
        found: found as i64,
        allowed: "at most 500000 in one request about groups or transactions",
    })
}

/// The answer of the only coordinator that had a request.
pub(super) fn answer_of<R>(replies: &Replies<R>) -> &R {
    replies.single().expect("there was one request")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_full_of_groups_is_refused() {
        assert!(check_group_entries([GROUP_ENTRIES_MAX].into_iter()).is_ok());
        assert!(check_group_entries([GROUP_ENTRIES_MAX, 1].into_iter()).is_err());
    }
}
