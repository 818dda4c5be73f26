//! A core's entries in the audit log.

use std::cell::RefCell;
use std::net::IpAddr;

use highwater_base::ErrorCode;
use highwater_ops::access::SecurityCounts;
use highwater_port::ConnectionId;
use highwater_security::audit::{Entry, Event, Repeats};
use highwater_wire::ApiKey;
use serde_json::{Value, json};

use crate::core::Core;
use crate::core::access::Access;
use crate::core::access::delegation::MirrorWork;

/// Denied entries of one request that are logged singly, so that a user without rights cannot displace
/// the log with one frame.
const DENIED_LOGGED_MAX: usize = 100;

/// What a core has logged and counted. Encoders update it, and they only have a shared `Core`.
#[derive(Debug, Default)]
pub struct AuditState {
    pub repeats: RefCell<Repeats>,
    pub counts: RefCell<SecurityCounts>,
}

/// The sender of a request. It outlives the connection, so that closing that hides no change.
#[derive(Debug)]
pub(crate) struct Author {
    principal: String,
    address: IpAddr,
    listener: String,
    client: String,
}

impl Author {
    pub fn of(core: &Core, id: ConnectionId, principal: &str) -> Option<Author> {
        let connection = core.connections.get(id)?;
        let client = connection.client.id.as_deref().unwrap_or_default();
        let owner = MirrorWork::of(core, id)
            .filter(|work| work.is_node)
            .and_then(|work| work.owner);
        Some(Author {
            principal: owner.map_or(principal, |it| &it.principal).to_owned(),
            address: connection.peer,
            listener: match connection.caller.is_console {
                true if principal == highwater_security::authorizer::NODE_PRINCIPAL => {
                    "internal".to_owned()
                }
                true => highwater_ops::audit::LISTENER.to_owned(),
                false => core.listener_of(id).name.clone(),
            },
            client: String::from_utf8_lossy(client).into_owned(),
        })
    }

    /// `None` if changes are not logged.
    pub fn of_change(access: Access<'_>) -> Option<Author> {
        let (_, subject) = access
            .caller()
            .filter(|_| !access.core.node.config.audit_log_file.is_empty())?;
        Author::of(access.core, access.connection, &subject.principal)
    }

    pub fn record(&self, core: &Core, event: Event<'_>) {
        if let Some(log) = &core.node.security.audit {
            log.record(&Entry {
                event,
                principal: &self.principal,
                address: self.address,
                listener: &self.listener,
                client: &self.client,
            });
        }
    }

    pub fn record_change(&self, core: &Core, api: ApiKey, object: &Value, result: &str) {
        let fields = object.as_object().into_iter().flatten();
        let change =
            &Vec::from_iter(fields.map(|(name, value)| format!("{name}={value}"))).join(" ");
        self.record(
            core,
            Event::Change {
                request: &format!("{api:?}"),
                change,
                object,
                result,
            },
        );
    }
}

/// Logs the entries of one request whose outcome is known at once, or is not waited for.
pub(crate) struct ChangeLog<'a> {
    access: Access<'a>,
    author: Option<Author>,
    /// How many entries were rejected, and the last code.
    rejected: (usize, ErrorCode),
}

impl<'a> ChangeLog<'a> {
    pub fn of(access: Access<'a>) -> ChangeLog<'a> {
        ChangeLog {
            access,
            author: Author::of_change(access),
            rejected: (0, ErrorCode::None),
        }
    }

    /// For commits without membership: an operator's reset, but also every commit of a consumer that
    /// assigns its own partitions. Those are logged once in an interval.
    pub fn of_commit(access: Access<'a>, group: &str) -> Option<ChangeLog<'a>> {
        let (core, key) = (access.core, (access.connection, group));
        let is_logged = !core.node.config.audit_log_file.is_empty();
        (is_logged
            && core
                .audit
                .repeats
                .borrow_mut()
                .is_due(core.meters.now_ns, key))
        .then(|| ChangeLog::of(access))
    }

    /// Without an error, the entry goes on to its partition or coordinator.
    pub fn add(&mut self, error: Option<ErrorCode>, object: impl FnOnce() -> Value) {
        if let Some(code) = error {
            self.rejected = (self.rejected.0 + 1, code);
        }
        if error.is_none() || self.rejected.0 <= DENIED_LOGGED_MAX {
            self.write(error, object);
        }
    }

    fn write(&self, error: Option<ErrorCode>, object: impl FnOnce() -> Value) {
        if let Some(author) = &self.author {
            let result = error.map_or("REQUESTED", ErrorCode::kafka_name);
            author.record_change(self.access.core, self.access.api, &object(), result);
        }
    }

    /// Logs the number of rejected entries that were left out.
    pub fn finish(self) {
        if let more @ 1.. = self.rejected.0.saturating_sub(DENIED_LOGGED_MAX) {
            self.write(Some(self.rejected.1), || json!({"further_entries": more}));
        }
    }
}
