//! Estimates the memory of a request before its handler runs, and rejects one that the budget cannot hold.
//!
//! A handler holds each entry several times until the response leaves, so a frame full of small entries
//! would take gigabytes. `tests/careless/test_oversized.py` checks these estimates for every API.

use highwater_base::mutants::mutant;
use highwater_wire::entries::Entries;
use highwater_wire::{ApiKey, DecodeError};

use crate::base::apis::Api;
use crate::base::memory_budget::{REQUEST_BYTES_MIN, request_bytes_max};
use crate::base::request::Arrived;
use crate::base::request_order::State;
use crate::core::Core;

/// The entries of one request, however much memory there is. They also cost time.
pub(crate) const ENTRIES_MAX: usize = 500_000;
const ENTRY_BYTES: usize = 256;
/// An administrative entry also becomes a change, a result with its message, and a part of the audit log.
const CHANGE_BYTES: usize = 1024;
/// The texts of a request are held, handed to their owner, and repeated in a message and in the response.
const BODY_COPIES: usize = 4;

/// What the parts of one API's requests cost.
struct Costs {
    row_bytes: usize,
    body_copies: usize,
    /// The smallest size of an entry in the request.
    entry_bytes_min: usize,
}

impl Costs {
    #[inline]
    fn of(api_key: ApiKey) -> Costs {
        let is_produce = api_key == ApiKey::Produce;
        // Metadata creates missing topics, and the offsets of a queue take several steps.
        let is_change = matches!(
            Api::of(api_key).changes,
            Some(State::Topics | State::Records)
        ) || matches!(
            api_key,
            ApiKey::Metadata | ApiKey::DescribeShareGroupOffsets
        );
        let lists_partitions = is_produce || matches!(api_key, ApiKey::Fetch | ApiKey::OffsetFetch);

        Costs {
            row_bytes: if is_change && !is_produce {
                CHANGE_BYTES
            } else {
                ENTRY_BYTES
            },
            // Records stay in their receive buffer.
            body_copies: if is_produce { 0 } else { BODY_COPIES },
            entry_bytes_min: if lists_partitions { 3 } else { 1 },
        }
    }

    fn bytes(&self, entries: Entries, body_bytes: usize) -> usize {
        entries.rows * self.row_bytes
            + entries.numbers * ENTRY_BYTES
            + body_bytes * self.body_copies
    }
}

/// No smaller request exceeds a limit, even with the least memory.
const SMALL_BYTES: usize = REQUEST_BYTES_MIN / (CHANGE_BYTES + BODY_COPIES);

/// Fails if a request has too many entries, or needs more than a core has for waiting requests.
#[inline]
pub(super) fn check(core: &Core, arrived: &Arrived<'_>) -> Result<(), DecodeError> {
    if arrived.frame.bytes().len() <= SMALL_BYTES {
        return Ok(());
    }
    check_large(request_bytes_max(&core.node.config), arrived)
}

fn check_large(bytes_max: usize, arrived: &Arrived<'_>) -> Result<(), DecodeError> {
    let (request, body) = (arrived.request, arrived.body());
    let costs = Costs::of(request.api_key);

    // Most requests would fit whatever they hold, which saves them a walk.
    let rows = body.len() / costs.entry_bytes_min;
    let is_short =
        rows <= ENTRIES_MAX && costs.bytes(Entries { rows, numbers: 0 }, body.len()) <= bytes_max;
    if is_short || mutant("M20") {
        return Ok(());
    }

    let entries = Entries::of_request(request.api_key, request.version, body)?;
    let (count, bytes) = (
        entries.rows + entries.numbers,
        costs.bytes(entries, body.len()),
    );
    if count > ENTRIES_MAX {
        return Err(DecodeError::Invalid {
            field: "number of entries",
            found: count as i64,
            allowed: "at most 500000 in one request",
        });
    }
    if bytes > bytes_max {
        return Err(DecodeError::Invalid {
            field: "the request's memory in MiB",
            found: bytes.div_ceil(1 << 20) as i64,
            allowed: "half of receive_buffers_mb; send fewer entries at a time, or raise that limit",
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_port::FrameVerdict;
    use highwater_wire::Array;
    use highwater_wire::delete_groups::DeleteGroupsRequest;

    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn a_request_that_outgrows_the_memory_of_its_core_is_rejected() {
        let mut node = TestNode::new(1, &[]);
        let fitting = request_bytes_max(&node.shard(0).core.node.config) / CHANGE_BYTES;

        for (count, is_rejected) in [(fitting + 1, true), (fitting * 9 / 10, false)] {
            let (groups, mut body) = (vec!["g"; count], Vec::new());
            let groups_names = Array::from(&groups);
            let request = DeleteGroupsRequest { groups_names };
            request.encode(2, &mut body).expect("encodes");

            let id = node.connect(0);
            let verdict = node.request(0, id, ApiKey::DeleteGroups, 2, &body);
            assert_eq!(
                matches!(verdict, FrameVerdict::Close(_)),
                is_rejected,
                "{verdict:?}"
            );
        }
    }
}
