//! Which connections the process keeps when there are too many.
//!
//! While there is room, one party may take every place. In a full table a newcomer displaces the newest
//! connection of the party with the most, unless that would only reverse the two. Connections that have not
//! logged in are counted apart, so they never displace one that has, and a full node still admits logins.
//!
//! The table is locked only when a connection begins, logs in, moves or ends.

mod holders;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use highwater_base::CoreId;
use highwater_base::mutants::mutant;
use highwater_port::{ConnectionId, Principal};

use self::holders::{Holders, Ticket};
use crate::class::Full;

/// Connections of a super user that do not count towards its share.
const SUPER_USER_PLACES: usize = 16;
/// A login may take this long before it has to make room for an equal.
const LOGIN_GRACE_NS: u64 = 1_000_000_000;

/// Logins that a full node admits. As many displaced connections may wait for their cores to close them.
pub(crate) fn spare_places(connections_max: usize) -> usize {
    (connections_max / 32).clamp(4, 512)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlaceLimits {
    pub connections_max: usize,
    pub per_principal_max: usize,
    pub pending_max: usize,
    pub pending_per_address_max: usize,
}

/// What a place counts as.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Its handshake or login began at this time.
    Pending {
        since_ns: u64,
    },
    Anonymous,
    Named(Principal),
}

/// Where a connection or its handshake is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub core: CoreId,
    pub connection: ConnectionId,
}

/// A connection that has lost its place. The caller has its core close it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Displaced {
    /// If it is absent or out of date, the connection finds out in [`Place::move_to`].
    pub location: Option<Location>,
    pub limit: Full,
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    role: Option<Role>,
    location: Option<Location>,
    /// The limit at which it lost its place.
    lost_at: Option<Full>,
}

#[derive(Debug, Default)]
struct Table {
    last_ticket: Ticket,
    entries: BTreeMap<Ticket, Entry>,
    pending: Holders<IpAddr>,
    all_pending: BTreeSet<Ticket>,
    anonymous: Holders<IpAddr>,
    named: Holders<Principal>,
}

/// The places of one class of connections. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Places(Arc<Mutex<Table>>);

/// The place of one connection, until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    all: Places,
    ticket: Ticket,
}

impl Places {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A place that counts for nothing before [`Place::claim`].
    pub fn register(&self, address: IpAddr) -> Place {
        let mut table = self.lock();
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        let entry = Entry {
            address: address.to_canonical(),
            role: None,
            location: None,
            lost_at: None,
        };
        table.entries.insert(ticket, entry);
        Place {
            all: self.clone(),
            ticket,
        }
    }
}

impl Place {
    /// Takes a role in place of the former one. A connection that has logged in keeps its role.
    pub fn claim(&self, role: Role, limits: &PlaceLimits) -> Result<Option<Displaced>, Full> {
        let mut table = self.all.lock();
        let entry = table.entry(self.ticket);
        let address = entry.address;
        if let Some(limit) = entry.lost_at {
            return Err(limit);
        }
        if let Some(Role::Anonymous | Role::Named(_)) = entry.role {
            return Ok(None);
        }
        let victim = match &role {
            Role::Pending { since_ns } => table.room_for_login(address, *since_ns, limits)?,
            Role::Anonymous => table.room_for(address, None, limits)?,
            Role::Named(principal) => table.room_for(address, Some(principal), limits)?,
        };
        table.set_role(self.ticket, Some(role));
        Ok(victim.map(|(ticket, limit)| {
            table.set_role(ticket, None);
            let entry = table.entry(ticket);
            entry.lost_at = Some(limit);
            Displaced {
                location: entry.location,
                limit,
            }
        }))
    }

    /// Notes where the connection is served. Fails if it was displaced on its way there.
    pub fn move_to(&self, location: Location) -> Result<(), Full> {
        let mut table = self.all.lock();
        let entry = table.entry(self.ticket);
        entry.location = Some(location);
        entry.lost_at.map_or(Ok(()), Err)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut table = self.all.lock();
        table.set_role(self.ticket, None);
        table.entries.remove(&self.ticket);
    }
}

fn uncounted(principal: &Principal) -> usize {
    if principal.is_super && !mutant("A71") {
        SUPER_USER_PLACES
    } else {
        0
    }
}

/// The place that has to be vacated, if any, and the limit that requires it.
type Room = Result<Option<(Ticket, Full)>, Full>;

impl Table {
    fn entry(&mut self, ticket: Ticket) -> &mut Entry {
        self.entries
            .get_mut(&ticket)
            .expect("a place has an entry until it is dropped")
    }

    fn set_role(&mut self, ticket: Ticket, role: Option<Role>) {
        let entry = self.entry(ticket);
        let address = entry.address;
        match std::mem::replace(&mut entry.role, role.clone()) {
            None => {}
            Some(Role::Pending { .. }) => {
                self.all_pending.remove(&ticket);
                self.pending.remove(&address, ticket);
            }
            Some(Role::Anonymous) => self.anonymous.remove(&address, ticket),
            Some(Role::Named(principal)) => self.named.remove(&principal, ticket),
        }
        match role {
            None => {}
            Some(Role::Pending { .. }) => {
                self.all_pending.insert(ticket);
                self.pending.insert(&address, ticket, 0);
            }
            Some(Role::Anonymous) => self.anonymous.insert(&address, ticket, 0),
            Some(Role::Named(principal)) => {
                self.named.insert(&principal, ticket, uncounted(&principal))
            }
        }
    }

    fn free(&self, limits: &PlaceLimits) -> usize {
        limits
            .connections_max
            .saturating_sub(self.anonymous.total() + self.named.total())
    }

    /// Against principals, all anonymous connections count as one party: addresses are easy to get.
    fn room_for(
        &self,
        address: IpAddr,
        principal: Option<&Principal>,
        limits: &PlaceLimits,
    ) -> Room {
        if principal
            .is_some_and(|it| !it.is_super && self.named.count(it) >= limits.per_principal_max)
        {
            return Err(Full(
                "connections_per_principal_max",
                limits.per_principal_max,
            ));
        }
        if self.free(limits) > 0 {
            return Ok(None);
        }
        let anonymous = self.anonymous.total();
        let victim = match principal {
            Some(principal) => {
                let share = (self.named.count(principal) + 1).saturating_sub(uncounted(principal));
                self.named
                    .newest_above(share.max(anonymous))
                    .or_else(|| self.anonymous.newest_above(0).filter(|_| anonymous > share))
            }
            None => self.named.newest_above(anonymous + 1).or_else(|| {
                self.anonymous
                    .newest_above(self.anonymous.count(&address) + 1)
            }),
        };
        let limit = Full("connections_max", limits.connections_max);
        victim.map(|ticket| Some((ticket, limit))).ok_or(limit)
    }

    fn room_for_login(&self, address: IpAddr, now_ns: u64, limits: &PlaceLimits) -> Room {
        let own = self.pending.count(&address);
        let room = self
            .free(limits)
            .saturating_add(spare_places(limits.connections_max));
        let is_address_full = own >= limits.pending_per_address_max;
        let limit = if is_address_full {
            Full(
                "logins_pending_per_address_max",
                limits.pending_per_address_max,
            )
        } else if self.pending.total() >= limits.pending_max {
            Full("logins_pending_max", limits.pending_max)
        } else if self.pending.total() >= room {
            Full("connections_max", limits.connections_max)
        } else {
            return Ok(None);
        };
        let equals = self
            .pending
            .of(&address)
            .filter(|_| is_address_full || own > 1);
        let victim = self
            .pending
            .newest_above(own + 1)
            .or_else(|| self.overdue(equals.unwrap_or(&self.all_pending), now_ns));
        victim.map(|ticket| Some((ticket, limit))).ok_or(limit)
    }

    /// The older half is left alone, so that a storm of slow logins still completes some.
    fn overdue(&self, logins: &BTreeSet<Ticket>, now_ns: u64) -> Option<Ticket> {
        let median = *logins.iter().nth(logins.len() / 2)?;
        let Some(Role::Pending { since_ns }) = self.entries[&median].role else {
            unreachable!("only pending logins are listed");
        };
        (now_ns >= since_ns + LOGIN_GRACE_NS).then_some(median)
    }
}
