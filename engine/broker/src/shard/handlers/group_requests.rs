//! What the handlers of group requests share: their bounds, and the way from a request to the answers of
//! coordinators and back.

use highwater_base::Now;
use highwater_port::Outbox;
use highwater_wire::DecodeError;

use crate::base::message::Message;
use crate::core::gather::Replies;
use crate::parts::coordinators::Listed;
use crate::parts::host::requests::{Ask, ClientRequest, Route};
use crate::shard::Shard;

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

impl Shard {
    /// Sends each part of a request to the coordinator of its key.
    pub(crate) fn ask<A: Ask<Coordinator: Listed>>(
        &mut self,
        now: Now,
        request: ClientRequest<A::Response>,
        parts: impl IntoIterator<Item = A>,
        out: &mut Outbox<Message>,
    ) {
        self.ask_cores(now, request, parts.into_iter().map(|it| (None, it)), out);
    }

    /// The same where the caller knows the core of a part, or why there is none.
    pub(super) fn ask_cores<A: Ask<Coordinator: Listed>>(
        &mut self,
        now: Now,
        request: ClientRequest<A::Response>,
        parts: impl IntoIterator<Item = (impl Into<Option<Route>>, A)>,
        out: &mut Outbox<Message>,
    ) {
        let mut cx = self.split(now, out).1;
        let (all, mut cx) = cx.hosts();
        let parts = parts.into_iter().map(|(route, it)| (route.into(), it));
        A::Coordinator::host(all).query(&mut cx, request, parts);
    }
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
