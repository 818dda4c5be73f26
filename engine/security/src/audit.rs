//! The events of the audit log. None has a secret.

use std::net::IpAddr;

use serde::Serialize;

use crate::acl::{Operation, ResourceType};

/// One line of the log.
#[derive(Debug, Serialize)]
pub struct Entry<'a> {
    #[serde(flatten)]
    pub event: Event<'a>,
    /// For a failed login, what the client claimed, if anything.
    pub principal: &'a str,
    pub address: IpAddr,
    pub listener: &'a str,
}

/// What happened.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event<'a> {
    Login {
        mechanism: &'a str,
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
    /// `result` is Kafka's name of an error code.
    Change {
        request: &'a str,
        change: &'a str,
        result: &'a str,
    },
}

/// An operation on a resource.
#[derive(Debug, Serialize)]
pub struct Action<'a> {
    pub request: &'a str,
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub resource: &'a str,
}

/// Takes entries without ever waiting.
pub trait AuditLog: std::fmt::Debug + Send + Sync {
    /// Queues the entry with the current time, or counts it as lost.
    fn record(&self, entry: &Entry<'_>);

    /// How many entries were lost.
    fn lost(&self) -> u64;
}
