//! The events of the audit log. None has a secret.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;

use crate::acl::{Operation, ResourceType};
use crate::groups::Groups;

/// A denial that recurs is logged again after this time.
pub const REPEAT_NS: u64 = 20_000_000_000;
/// [`Repeats`] forgets its entries when it has this many.
const REMEMBERED_MAX: usize = 4096;
/// Names that one principal's listings of one kind log in an interval.
const FILTERED_NAMES_MAX: u64 = 100;

/// One line of the log.
#[derive(Debug, Serialize)]
pub struct Entry<'a> {
    #[serde(flatten)]
    pub event: Event<'a>,
    /// For a failed login, what the client claimed, if anything.
    pub principal: &'a str,
    pub address: IpAddr,
    pub listener: &'a str,
    /// The client id, or HTTP's `User-Agent`.
    pub client: &'a str,
}

/// What happened.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event<'a> {
    Login {
        mechanism: &'a str,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<&'a str>,
        /// The token does not list its groups, so the denials of groups apply to the login.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        groups_unknown: bool,
    },
    LoginFailed {
        mechanism: &'a str,
        reason: &'a str,
    },
    /// A connection's first permitted use of a resource.
    Access(Action<'a>),
    Denied(Action<'a>),
    /// It was permitted only because the mode is `audit`.
    WouldDeny(Action<'a>),
    /// `change` is `object` as one text. `result` is Kafka's name of an error code, or `REQUESTED`.
    Change {
        request: &'a str,
        change: &'a str,
        object: &'a Value,
        result: &'a str,
    },
    /// A request to the endpoint that changes something, or reads more than figures.
    Http {
        method: &'a str,
        request: &'a str,
        object: &'a Value,
        status: u16,
    },
}

impl<'a> Event<'a> {
    /// A successful login that brings these groups.
    #[must_use]
    pub fn login(mechanism: &'a str, groups: &'a Groups) -> Event<'a> {
        Event::Login {
            mechanism,
            groups: groups.principals().collect(),
            groups_unknown: groups.unknown_prefix().is_some(),
        }
    }
}

/// An operation on a resource.
#[derive(Debug, Serialize)]
pub struct Action<'a> {
    pub request: &'a str,
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub resource: &'a str,
    /// Enforced ACLs would leave the resource out of a listing, and the request would succeed.
    pub filtered: bool,
    /// The group whose ACL, or whose place among the super users, has decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<&'a str>,
}

/// A hash that is the same in every run.
pub fn hash_of(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// What was logged in the current interval of [`REPEAT_NS`].
#[derive(Debug, Default)]
pub struct Repeats {
    interval: u64,
    /// How often each event was logged, by its hash.
    logged: BTreeMap<u64, u64>,
}

impl Repeats {
    fn count(&mut self, now_ns: u64, key: impl Hash) -> &mut u64 {
        if self.interval != now_ns / REPEAT_NS || self.logged.len() >= REMEMBERED_MAX {
            self.interval = now_ns / REPEAT_NS;
            self.logged.clear();
        }
        self.logged.entry(hash_of(key)).or_default()
    }

    /// Whether the event with this key is to be logged now.
    pub fn is_due(&mut self, now_ns: u64, key: impl Hash) -> bool {
        std::mem::replace(self.count(now_ns, key), 1) == 0
    }

    /// The same for one of the names that a listing would omit.
    pub fn is_name_due(&mut self, now_ns: u64, listing: impl Hash, name: &str) -> bool {
        let is_due = *self.count(now_ns, &listing) < FILTERED_NAMES_MAX
            && self.is_due(now_ns, (&listing, name));
        *self.count(now_ns, &listing) += u64::from(is_due);
        is_due
    }
}

/// Takes entries without ever waiting.
pub trait AuditLog: std::fmt::Debug + Send + Sync {
    /// Queues the entry with the current time, or counts it as lost.
    fn record(&self, entry: &Entry<'_>);

    /// How many entries were lost.
    fn lost(&self) -> u64;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_repeats_in_every_interval_and_the_table_is_bounded() {
        let mut repeats = Repeats::default();
        let due =
            [(0, "a"), (1, "a"), (1, "b"), (REPEAT_NS, "a")].map(|it| repeats.is_due(it.0, it.1));
        assert_eq!(due, [true, false, true, true]);
        let names = (0..9999).filter(|it| repeats.is_name_due(0, "a", &it.to_string()));
        assert_eq!(names.count() as u64, FILTERED_NAMES_MAX);
        assert!(
            (0..9999).all(|it| repeats.is_due(0, it)) && repeats.logged.len() <= REMEMBERED_MAX
        );
    }
}
