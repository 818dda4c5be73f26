//! A leader lets the preferred replica lead: it takes no more records, waits until that one has all of
//! them, and resigns. Of equal logs the preferred one wins the election.
//!
//! When it does not come to that within a moment, the leader goes on in the same epoch.

use highwater_base::Epoch;

use crate::partition::epochs::Log;
use crate::partition::replica::{Notice, Output, Replica, Role};

/// The preferred replica has everything within this time, or does not lead.
const TIMEOUT_NS: u64 = 500_000_000;
/// It is looked at this often whether it has.
const LOOK_NS: u64 = 1_000_000;

/// What a leader that is about to resign waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    pub look_at_ns: u64,
    until_ns: u64,
}

impl Replica {
    /// The metadata want the preferred replica to lead after `epoch`.
    pub fn transfer_leadership(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        epoch: Epoch,
        out: &mut Vec<Output>,
    ) {
        let (me, is_suspended) = (self.me.node, self.is_suspended());
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let preferred = leader.quorum.voters().first().copied();
        let progress = preferred.and_then(|it| leader.progress(it));
        // It has all that is committed, or it is on its way.
        let is_near = progress.is_some_and(|it| it.next() >= Some(log.committed));
        if leader.epoch == epoch && preferred != Some(me) && is_near && !is_suspended {
            leader.leaving = Some(Leaving {
                look_at_ns: now_ns,
                until_ns: now_ns + TIMEOUT_NS,
            });
            out.push(Output::Notice(Notice::Pauses(epoch)));
        }
    }

    /// Resigns when the preferred replica has everything, or goes on when it takes too long.
    pub(crate) fn end_transfer(&mut self, now_ns: u64, log: &Log<'_>, out: &mut Vec<Output>) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let Some(leaving) = leader.leaving.filter(|it| now_ns >= it.look_at_ns) else {
            return;
        };
        let preferred = leader.quorum.voters().first();
        let progress = preferred.and_then(|node| leader.progress(*node));
        if log.committed == log.end && progress.is_some_and(|it| it.matched >= Some(log.end)) {
            self.resign(out);
        } else if now_ns >= leaving.until_ns {
            leader.leaving = None;
            out.push(Output::Notice(Notice::Leads(leader.epoch)));
        } else {
            leader.leaving = Some(Leaving {
                look_at_ns: now_ns + LOOK_NS,
                ..leaving
            });
        }
    }
}
