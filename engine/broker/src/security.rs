//! Who is on a connection, what they may do, and how fast. `highwater_security` has the rules.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod changes;
pub(crate) mod freshness;
mod listeners;
pub(crate) mod login;
pub(crate) mod objects;
mod throttle;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::{CoreId, Now};
use highwater_meta::config::listeners::PLAINTEXT;
use highwater_ops::access::{AccessRules, SecurityCounts};
use highwater_port::{ConnectionId, Outbox};
use highwater_security::audit::{AuditLog, Event, Repeats};
use highwater_security::authorizer::Subject;
use highwater_security::principal_rules::PrincipalRules;
use highwater_security::sasl::Mechanism;
use highwater_security::token::TokenVerifier;
use highwater_security::users::User;
use highwater_security::{Nonces, Secret};

use crate::message::Message;
use crate::security::access::Verdicts;
use crate::security::login::Exchange;
use crate::security::throttle::{Throttle, Throttling};
use crate::shard::core::Core;

/// One listener for clients.
#[derive(Clone, Debug)]
pub struct Listener {
    pub name: String,
    /// Empty without SASL.
    pub mechanisms: Vec<Mechanism>,
    /// `None` for the first listener, whose address is the node's.
    pub advertised: Option<(String, u16)>,
}

/// What a node has loaded at its start. The default is one open listener.
#[derive(Clone, Debug)]
pub struct NodeSecurity {
    /// In the order of `ConnectionInfo::listener`.
    pub listeners: Vec<Listener>,
    /// Nonces derive from it.
    pub secret: Secret,
    pub principal_rules: PrincipalRules,
    pub tokens: Arc<TokenVerifier>,
    pub first_user: Option<User>,
    pub audit: Option<Arc<dyn AuditLog>>,
}

impl Default for NodeSecurity {
    fn default() -> NodeSecurity {
        let listener = Listener {
            name: PLAINTEXT.into(),
            mechanisms: Vec::new(),
            advertised: None,
        };
        NodeSecurity {
            listeners: vec![listener],
            secret: Secret::default(),
            principal_rules: PrincipalRules::default(),
            tokens: Arc::default(),
            first_user: None,
            audit: None,
        }
    }
}

/// The state of one connection. It moves with it between cores. The default has not logged in.
#[derive(Debug, Default)]
pub struct Caller {
    /// An index into [`NodeSecurity::listeners`].
    listener: usize,
    /// The console has opened it for one of its users.
    pub(crate) is_console: bool,
    subject: Option<Arc<Subject>>,
    /// From then on, only a login is admitted.
    pub(crate) valid_until_ns: u64,
    mechanism: Option<Mechanism>,
    exchange: Exchange,
    /// After SaslHandshake version 0, SASL messages come without Kafka's header.
    is_raw: bool,
    /// Its next request waits in the socket, for a login or a quota.
    pub(crate) is_deferred: bool,
    verdicts: RefCell<Verdicts>,
    throttle: Throttle,
    /// The generation of the ACLs at its last ConsumerGroupHeartbeat.
    heartbeat_generation: u64,
}

/// The state of one core.
#[derive(Debug)]
pub struct CoreSecurity {
    pub(crate) nonces: Nonces,
    /// When a connection gets its delayed rejection, or is read again.
    timers: BTreeSet<(u64, ConnectionId)>,
    /// Passwords and tokens that are with other threads.
    verifying: usize,
    throttling: Throttling,
    user_generation: u64,
    logged_conflict: Option<String>,
    repeats: RefCell<Repeats>,
    pub(crate) counts: RefCell<SecurityCounts>,
}

impl CoreSecurity {
    pub(crate) fn new(node: &NodeSecurity, core: CoreId) -> CoreSecurity {
        CoreSecurity {
            nonces: Nonces::new(node.secret.clone(), core.0),
            timers: BTreeSet::new(),
            verifying: 0,
            throttling: Throttling::default(),
            user_generation: 0,
            logged_conflict: None,
            repeats: RefCell::default(),
            counts: RefCell::default(),
        }
    }

    fn log_conflict(&mut self, conflict: Option<String>) {
        if let Some(detail) = conflict
            .as_deref()
            .filter(|_| conflict != self.logged_conflict)
        {
            tracing::warn!(detail, "the authorization settings conflict");
        }
        self.logged_conflict = conflict;
    }

    pub(crate) fn deadline_ns(&self) -> Option<u64> {
        match (self.timers.first(), self.throttling.buckets.report_at_ns()) {
            (Some((at_ns, _)), other) => Some(other.unwrap_or(u64::MAX).min(*at_ns)),
            (None, other) => other,
        }
    }
}

impl Core {
    pub(crate) fn caller(&mut self, id: ConnectionId) -> &mut Caller {
        &mut self
            .connections
            .get_mut(id)
            .expect("the connection is being served")
            .caller
    }

    fn audit(&self, id: ConnectionId, principal: &str, event: Event<'_>) {
        if let Some(author) = audit::Author::of(self, id, principal) {
            author.record(self, event);
        }
    }

    fn resume_deferred(&mut self, id: ConnectionId, out: &mut Outbox<Message>) {
        if self
            .connections
            .get_mut(id)
            .is_some_and(|it| std::mem::take(&mut it.caller.is_deferred))
        {
            out.resume(id);
        }
    }

    /// Whether the ACLs have changed since the last call for this connection.
    pub(crate) fn has_new_acls(&mut self, id: ConnectionId) -> bool {
        let generation = self.image.security.acl_generation;
        std::mem::replace(&mut self.caller(id).heartbeat_generation, generation) != generation
    }

    /// For a request to the operations endpoint.
    pub(crate) fn access_rules(&self, user: &str) -> AccessRules {
        let known = &self.image.security;
        AccessRules {
            freshness: freshness::freshness(self),
            mode: known.mode,
            acls: Arc::clone(&known.acls),
            credential: self.credential_or_decoy(user, None),
        }
    }

    pub(crate) fn tick_security(&mut self, now: Now, out: &mut Outbox<Message>) {
        while let Some(&(at_ns, id)) = self.security.timers.first()
            && now.reached(at_ns)
        {
            self.security.timers.pop_first();
            self.send_login_failure(id, out);
            self.resume_deferred(id, out);
        }
        self.report_charges(now, out);
    }

    /// Runs at startup and after each batch of metadata.
    pub(crate) fn follow_security(&mut self, out: &mut Outbox<Message>) {
        if self.id == CoreId(0) && !self.is_joining() {
            self.security.log_conflict(self.image.mode_conflict());
        }
        let (known, own) = (&self.image.security, &mut self.security);
        let has_new_quotas =
            std::mem::replace(&mut own.throttling.generation, known.quota_generation)
                != known.quota_generation;
        if std::mem::replace(&mut own.user_generation, known.user_generation)
            != known.user_generation
        {
            self.close_deleted_users(out);
        }
        if has_new_quotas {
            self.security
                .timers
                .clone()
                .into_iter()
                .for_each(|(_, id)| self.resume_deferred(id, out));
        }
    }
}
