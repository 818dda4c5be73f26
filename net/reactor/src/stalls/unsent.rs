//! Takes memory back from connections whose responses do not leave, the largest party first.
//!
//! | memory | a party yields while |
//! |---|---|
//! | responses and waiting requests | it is over its share of the `send_budget` |
//! | records outside the tail cache | it holds more than half of what is free |
//! | records in the tail cache | a cache is short, and it is a large holder with stalled connections |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::account::Resource;
use highwater_port::{
    CHARGED_BYTES_MIN, CloseKind, CloseReason, ConnectionClass, Footprint, Service,
};

use super::{CLOSED_PER_ROUND_MAX, close};
use crate::clock::now;
use crate::connection::Connection;
use crate::core_state::Core;

/// A connection that has made too little progress, and what closing it would free.
struct Stalled<M> {
    connection: Rc<Connection<M>>,
    held: Footprint,
}

pub(super) fn free_memory<S: Service>(core: &Core<S>, timeout: Duration) {
    let accounts = &core.accounts.shared;
    let (records, records_max) = (
        accounts.used(Resource::RecordBytes),
        accounts.record_bytes_max,
    );
    let is_cache_short = accounts.is_cache_short(now());
    if !core.send_budget.is_tight() && records <= records_max / 3 && !is_cache_short {
        return;
    }
    let stalled = find_stalled(core, timeout);

    let share = |freed| core.send_budget.share(freed);
    close_excess(&stalled, Resource::ResponseBytes, |held| held.own, share);

    let share = |freed| records_max.saturating_sub(records.saturating_sub(freed)) / 2;
    close_excess(&stalled, Resource::RecordBytes, |held| held.records, share);

    if is_cache_short {
        let resource = Resource::CachedRecordBytes;
        let holders = stalled.iter().filter(|it| it.held.cached > 0);
        let largest = holders
            .map(|it| it.connection.account().shared.held(resource))
            .max();
        let share = core.config.spared_cache_bytes.max(largest.unwrap_or(0) / 2);
        close_excess(&stalled, resource, |held| held.cached, |_| share);
    }
}

/// Ends connections that were reset while a parked request, or their party's share, keeps them unread.
pub(super) fn close_broken<S: Service>(core: &Core<S>) {
    let is_tight = core.send_budget.is_tight();
    for connection in core
        .connections
        .borrow()
        .values()
        .filter(|it| is_tight || it.paused.get())
    {
        let held = core.service(|service| service.footprint(connection.id));
        let waits =
            held.total() >= CHARGED_BYTES_MIN || !connection.account().send_queue.is_empty();
        let mut polled = libc::pollfd {
            fd: connection.fd,
            events: 0,
            revents: 0,
        };
        // SAFETY: the entry lives for the call, and a listed connection's descriptor is open.
        if waits && unsafe { libc::poll(&mut polled, 1, 0) } > 0 {
            connection.abort(CloseReason::of(CloseKind::Network, "reset by the client"));
        }
    }
}

/// Counts a round for each connection that holds memory.
fn find_stalled<S: Service>(core: &Core<S>, timeout: Duration) -> Vec<Stalled<S::Message>> {
    let mut stalled = Vec::new();
    for connection in core.connections.borrow().values() {
        let queued = connection.backlog.held();
        let held = queued.plus(core.service(|service| service.footprint(connection.id)));

        if connection.info.class == ConnectionClass::Peer || held.total() < CHARGED_BYTES_MIN {
            connection.send_pace.reset();
        } else if connection.send_pace.observe(queued.total(), timeout) {
            let connection = Rc::clone(connection);
            stalled.push(Stalled { connection, held });
        }
    }
    stalled
}

/// Closes connections until each party is within `share`, which gets the bytes that were freed so far.
fn close_excess<M>(
    stalled: &[Stalled<M>],
    resource: Resource,
    bytes_of: fn(Footprint) -> usize,
    share: impl Fn(usize) -> usize,
) {
    // Other cores change the accounts meanwhile, so each one is read only once.
    let mut left_by_party = BTreeMap::new();
    let mut holders = Vec::new();
    for Stalled { connection, held } in stalled.iter().filter(|it| bytes_of(it.held) > 0) {
        let account = connection.account();
        let left = left_by_party
            .entry(Rc::as_ptr(&account))
            .or_insert(account.shared.held(resource));
        holders.push((*left, bytes_of(*held), connection));
    }
    // The largest party goes first, which may bring the others back within their shares.
    holders.sort_by_key(|(of_party, bytes, _)| Reverse((*of_party, *bytes)));

    let (mut freed, mut closed) = (0, 0);
    for (_, bytes, connection) in holders {
        let left = left_by_party
            .entry(Rc::as_ptr(&connection.account()))
            .or_default();
        if *left > share(freed) && closed < CLOSED_PER_ROUND_MAX {
            let why = format!(
                "does not read its responses or keeps requests waiting, and holds more than its share \
                 of memory ({} = {left})",
                resource.name()
            );
            close(connection, CloseKind::Stalled, &why);

            *left = left.saturating_sub(bytes);
            freed += bytes;
            closed += 1;
        }
    }
}
