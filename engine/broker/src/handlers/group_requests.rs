//! What the handlers of group requests share: their bounds, and the way from a request to the answers of
//! coordinators and back.

use highwater_base::Now;
use highwater_groups::{GroupAnswer, GroupRequest};
use highwater_port::Outbox;
use highwater_wire::DecodeError;

use crate::coordinator::requests::ClientRequest;
use crate::gather::Replies;
use crate::message::Message;
use crate::shard::Shard;

/// Groups, or partitions, in one request. No client comes near it.
const GROUP_ENTRIES_MAX: usize = 500_000;

/// ThrottledBy the entries of a request, each of which is held several times over until it is answered.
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

/// Sends a request to the coordinator of a single group.
pub(super) fn query_coordinator(
    shard: &mut Shard,
    now: Now,
    request: ClientRequest<GroupAnswer>,
    group: &str,
    group_request: GroupRequest,
    out: &mut Outbox<Message>,
) {
    let group_request = vec![(group.to_string(), group_request)];
    shard
        .groups
        .query(&mut shard.core, now, request, group_request, out);
}

/// The answer of the only coordinator that had a request.
pub(super) fn answer_of(replies: &Replies<GroupAnswer>) -> &GroupAnswer {
    replies.single().expect("there was one request")
}

/// A coordinator answers each request in its own kind, whatever comes of it.
pub(super) fn mismatched(replies: &Replies<GroupAnswer>) -> ! {
    panic!("a coordinator gave the answer to another kind of request: {replies:?}")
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
