//! How a connection gets its principal: anonymously, from its certificate, or by SASL.
//!
//! ```text
//! Idle ──SaslHandshake──> Chosen ──SaslAuthenticate──> Scram or Verifying ──> Idle, with a principal
//!                                                                        └──> Failed ──delay──> closed
//! ```
//!
//! GSSAPI alternates between Verifying and Kerberos. A token stays in Verifying while it waits for its
//! issuer's keys.

mod verification;

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now};
use highwater_port::{
    CloseKind, CloseReason, ConnectionClass, ConnectionId, ConnectionInfo, Outbox, Principal,
};
use highwater_security::audit::{Entry, Event};
use highwater_security::authorizer::{NODE_PRINCIPAL, Subject};
use highwater_security::groups::Groups;
use highwater_security::sasl::{Failure, LoginError, Mechanism, decode_plain};
use highwater_security::scram::{Server, WRONG_PASSWORD};
use highwater_security::token::INVALID_TOKEN;
use highwater_security::{ANONYMOUS, Nonces, Secret};
use highwater_wire::sasl_authenticate::SaslAuthenticateResponse;
use highwater_wire::sasl_handshake::SaslHandshakeResponse;
use highwater_wire::{ApiKey, Array};

use self::verification::ParkedToken;
use crate::base::caller::{Exchange, Verified};
use crate::base::identity::NodeSecurity;
use crate::base::message::Message;
use crate::base::request::{Admission, Request};
use crate::core::Core;

/// Slows the guessing of passwords down.
const FAILURE_DELAY_MS: u64 = 100;
/// Passwords and tokens of one core that wait for verification.
const VERIFYING_MAX: usize = 1024;
/// The reader limits only the first login of a connection.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The logins in progress on one core.
#[derive(Debug)]
pub struct Logins {
    pub nonces: Nonces,
    /// When a connection gets its delayed rejection.
    timers: BTreeSet<(u64, ConnectionId)>,
    /// Passwords and tokens that are with other threads.
    verifying: usize,
    parked: Vec<ParkedToken>,
    /// When to look at `parked` next. `None` while it is empty.
    poll_at_ns: Option<u64>,
    user_generation: u64,
    logged_conflict: Option<String>,
}

impl Logins {
    pub fn new(node: &NodeSecurity, core: CoreId) -> Logins {
        Logins {
            nonces: Nonces::new(node.secret.clone(), core.0),
            timers: BTreeSet::new(),
            verifying: 0,
            parked: Vec::new(),
            poll_at_ns: None,
            user_generation: 0,
            logged_conflict: None,
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        let Some(&(rejection_ns, _)) = self.timers.first() else {
            return self.poll_at_ns;
        };
        Some(rejection_ns.min(self.poll_at_ns.unwrap_or(u64::MAX)))
    }

    pub fn with<'a>(&'a mut self, core: &'a mut Core, out: &'a mut Outbox<Message>) -> Login<'a> {
        let state = self;
        Login { state, core, out }
    }
}

/// [`Logins`], with what it borrows for one call.
pub struct Login<'a> {
    state: &'a mut Logins,
    core: &'a mut Core,
    out: &'a mut Outbox<Message>,
}

impl Login<'_> {
    /// Gives a connection its principal, and has the host count it for that principal's share of the node.
    pub fn log_in(&mut self, id: ConnectionId, subject: Subject, valid_until_ns: u64) {
        let named = (subject.principal != ANONYMOUS).then(|| Principal {
            name: subject.principal.as_str().into(),
            is_super: subject.is_super && subject.principal != NODE_PRINCIPAL,
        });
        if let Some(principal) = &named {
            self.core.connections.set_principal(id, &principal.name);
        }
        self.out.logged_in(id, named);
        self.set_subject(id, subject, valid_until_ns);
    }

    fn subject(&self, id: ConnectionId, principal: String, groups: Groups) -> Subject {
        let connection = self
            .core
            .connections
            .get(id)
            .expect("the connection is being served");
        Subject::new(
            principal,
            groups,
            connection.peer,
            &self.core.node.config.super_users,
        )
    }

    fn set_subject(&mut self, id: ConnectionId, subject: Subject, valid_until_ns: u64) {
        let caller = self.core.caller(id);
        caller.subject = Some(Arc::new(subject));
        caller.valid_until_ns = valid_until_ns;
    }

    fn note_login(&self, id: ConnectionId, subject: &Subject, mechanism: &str) {
        self.core.audit.counts.borrow_mut().logins += 1;
        self.core.audit(
            id,
            &subject.principal,
            Event::login(mechanism, &subject.groups),
        );
    }

    fn note_failure(&self, id: ConnectionId, claimed: &str, mechanism: &str, reason: &str) {
        self.core.audit.counts.borrow_mut().failed_logins += 1;
        self.core
            .audit(id, claimed, Event::LoginFailed { mechanism, reason });
    }

    /// Nothing more is admitted, though frames may arrive until the socket is closed.
    fn end_login(&mut self, id: ConnectionId, why: &str) {
        let caller = self.core.caller(id);
        (caller.exchange, caller.valid_until_ns, caller.subject) = (Exchange::Closed, 0, None);
        caller.verdicts.take();
        self.out.close(id, CloseReason::of(CloseKind::Login, why));
    }

    /// Ends a login that the node cannot check. Clients treat every error code of a login as final, but
    /// retry after a lost connection.
    fn end_unchecked(&mut self, now: Now, id: ConnectionId, why: &str) {
        let mechanism = self.core.caller(id).mechanism.map_or("", Mechanism::name);
        self.core
            .node
            .security
            .login_health
            .note_unchecked(now.wall_ms, mechanism, why);
        self.end_login(id, "the node cannot check the login at present");
    }

    /// A client has connected.
    pub fn greet(&mut self, id: ConnectionId, info: &ConnectionInfo) {
        self.core.caller(id).listener = self.core.listener_index(info);
        if self.core.listener_of(id).mechanisms.is_empty() {
            self.set_subject(
                id,
                self.subject(id, ANONYMOUS.into(), Groups::default()),
                u64::MAX,
            );
        }
    }

    /// On a SASL listener a certificate only admits the connection, as in Kafka.
    pub fn certify(&mut self, id: ConnectionId, name: &str, names: &[String]) {
        if !self.core.listener_of(id).mechanisms.is_empty() {
            return;
        }
        let security = &self.core.node.security;
        let identity = security
            .certificate_rules
            .apply(name, names)
            .and_then(|(user, groups)| {
                security.tokens.check_user(&user, "")?;
                Ok((user, groups))
            });
        match identity {
            Ok((user, groups)) => {
                let subject = self.subject(id, format!("User:{user}"), groups);
                self.note_login(id, &subject, "TLS");
                self.log_in(id, subject, u64::MAX);
            }
            Err(why) => {
                self.note_failure(id, name, "TLS", why);
                self.end_login(id, why);
            }
        }
    }

    /// Decides about a frame of a connection without a valid login. `None` admits it as a request.
    #[cold]
    pub fn admit_stranger(
        &mut self,
        now: Now,
        id: ConnectionId,
        frame: &[u8],
    ) -> Result<Option<Admission>, CloseReason> {
        let connection = self
            .core
            .connections
            .get_mut(id)
            .expect("the connection is being served");
        if let Exchange::Verifying | Exchange::Failed(..) | Exchange::Closed =
            connection.caller.exchange
        {
            connection.caller.is_deferred = true;
            return Ok(Some(Admission::NotYet));
        }
        if connection.caller.is_raw {
            let request = Request {
                connection: id,
                sequence: connection.open_slot(None, 0),
                api_key: ApiKey::SaslAuthenticate,
                version: 0,
                correlation_id: 0,
            };
            self.authenticate(now, request, frame);
            return Ok(Some(Admission::Begun));
        }
        let admitted = [
            ApiKey::ApiVersions,
            ApiKey::SaslHandshake,
            ApiKey::SaslAuthenticate,
        ];
        let why = match connection.caller.subject {
            _ if admitted
                .iter()
                .any(|api| frame.starts_with(&(*api as i16).to_be_bytes()))
                || mutant("A15") =>
            {
                return Ok(None);
            }
            None => {
                "a request came before the login; this listener needs SASL in security.protocol"
            }
            Some(_) => "the session has expired, and the client has not authenticated again",
        };
        Err(CloseReason::of(CloseKind::Login, why))
    }

    /// Serves SaslHandshake.
    pub fn choose_mechanism(&mut self, request: &Request, name: &str) {
        let id = request.connection;
        let offered = self.core.listener_of(id).mechanisms.clone();
        let caller = self.core.caller(id);
        let is_in_order = matches!(caller.exchange, Exchange::Idle)
            && (caller.subject.is_none() || request.version > 0);
        let code = match offered
            .iter()
            .find(|it| it.name() == name && caller.mechanism.is_none_or(|first| first == **it))
        {
            _ if offered.is_empty() || !is_in_order => ErrorCode::IllegalSaslState,
            None => ErrorCode::UnsupportedSaslMechanism,
            Some(&it) => {
                (caller.exchange, caller.mechanism, caller.is_raw) =
                    (Exchange::Chosen(it), Some(it), request.version == 0);
                ErrorCode::None
            }
        };
        let names = Vec::from_iter(offered.iter().map(|it| it.name()));
        let response = SaslHandshakeResponse {
            error_code: code.code(),
            mechanisms: Array::from(&names),
        };
        self.core.respond(request, self.out, |_, bytes| {
            response.encode(request.version, bytes)
        });
        if code != ErrorCode::None && !offered.is_empty() {
            self.note_failure(
                id,
                "",
                Mechanism::named(name).map_or("", Mechanism::name),
                code.message(),
            );
            self.end_login(id, code.message());
        }
    }

    fn reply(&mut self, request: &Request, result: Result<(&[u8], u64), (ErrorCode, &str)>) {
        let ((message, lifetime_ms), error) = (result.unwrap_or_default(), result.err());
        if !self.core.caller(request.connection).is_raw {
            let response = SaslAuthenticateResponse {
                error_code: error.map_or(0, |it| it.0.code()),
                error_message: error.map(|it| it.1),
                auth_bytes: message,
                session_lifetime_ms: lifetime_ms as i64,
            };
            self.core.respond(request, self.out, |_, bytes| {
                response.encode(request.version, bytes)
            });
        } else if error.is_none() {
            self.core.complete_bytes(
                request,
                [&(message.len() as u32).to_be_bytes(), message].concat(),
                self.out,
            );
        }
    }

    /// Serves SaslAuthenticate.
    pub fn authenticate(&mut self, now: Now, request: Request, message: &[u8]) {
        let id = request.connection;
        if self.core.listener_of(id).mechanisms.is_empty() {
            return self.reply(
                &request,
                Err((ErrorCode::IllegalSaslState, "this listener has no SASL")),
            );
        }
        let mut verified = Verified::of(request);
        match std::mem::replace(&mut self.core.caller(id).exchange, Exchange::Verifying) {
            Exchange::Idle | Exchange::Verifying | Exchange::Failed(..) | Exchange::Closed => {
                let why = "SaslAuthenticate must follow SaslHandshake or a challenge";
                self.reply(&request, Err((ErrorCode::IllegalSaslState, why)));
                return self.end_login(id, why);
            }
            _ if message.len() > MESSAGE_BYTES_MAX => {
                verified.result = Err("the SASL message exceeds 64 KiB".into())
            }
            Exchange::Chosen(Mechanism::Scram(hash)) => {
                let random = self.state.nonces.generate();
                match Server::begin(message, &random, |user| {
                    self.core.credential_or_decoy(user, Some(hash))
                }) {
                    Ok((server, challenge)) => {
                        self.core.caller(id).exchange = Exchange::Scram(Box::new(server));
                        return self.reply(&request, Ok((challenge.as_bytes(), 0)));
                    }
                    Err(why) => verified.result = Err(why.into()),
                }
            }
            Exchange::Scram(server) => {
                verified.result = server.finish(message).map(Vec::from).map_err(Into::into);
                (verified.user, verified.credential) = (server.user, Some(server.credential));
            }
            Exchange::Chosen(_) | Exchange::Kerberos(_)
                if self.state.verifying >= VERIFYING_MAX =>
            {
                return self.end_unchecked(now, id, "too many logins wait for verification");
            }
            Exchange::Chosen(Mechanism::Plain) => match decode_plain(message) {
                Ok((user, password)) => {
                    return self.verify_password(Verified { user, ..verified }, password);
                }
                Err(why) => verified.result = Err(why.into()),
            },
            Exchange::Chosen(Mechanism::Gssapi) => {
                return self.verify_ticket(verified, None, message);
            }
            Exchange::Kerberos(server) => {
                return self.verify_ticket(verified, Some(server), message);
            }
            Exchange::Chosen(Mechanism::OauthBearer) => {
                return self.verify_token(now, verified, Secret::new(message), None);
            }
        }
        self.conclude(now, verified);
    }

    /// Rejects a name that belongs to another way of logging in.
    fn check_user(&self, user: &str, mechanism: Mechanism) -> Result<(), Failure> {
        let security = &self.core.node.security;
        let users = &self.core.image.security.users;
        match (mechanism, &security.kerberos) {
            // Its verifier has checked the name against the prefix of its own issuer.
            (Mechanism::OauthBearer, _) => Ok(()),
            (Mechanism::Gssapi, Some(service))
                if !service.shares_names
                    && users
                        .find(user, None, security.first_user.as_ref())
                        .is_some()
                    && !mutant("I45") =>
            {
                Err(
                    "the ticket names a user who has a password; if they are the same, set \
                     kerberos_principal_rules = \"DEFAULT\", and otherwise a rule that adds a prefix",
                )
            }
            _ => security.tokens.check_user(user, ""),
        }
    }

    fn conclude(&mut self, now: Now, verified: Verified) {
        let Verified {
            request,
            user,
            groups,
            result,
            credential,
            lifetime_ms,
            ..
        } = verified;
        let id = request.connection;
        let subject = self.subject(id, format!("User:{user}"), groups);
        let mechanism = self
            .core
            .caller(id)
            .mechanism
            .expect("a handshake has chosen it");
        let result = match result {
            Ok(message) => self
                .check_user(&user, mechanism)
                .map(|()| message)
                .map_err(String::from),
            Err(LoginError::Rejected(why)) => Err(why),
            Err(LoginError::Unchecked(why)) => return self.end_unchecked(now, id, &why),
        };
        if crate::core::freshness::excludes(self.core, &subject) {
            return self.end_login(id, highwater_ops::access::CUT_OFF);
        }

        let is_stale =
            credential.is_some_and(|it| it != self.core.credential_or_decoy(&user, Some(it.hash)));
        let caller = self.core.caller(id);
        let why = match (&result, &caller.subject) {
            (Err(why), _) => why,
            _ if is_stale && !mutant("A16") => "the password changed during the login",
            (_, Some(first)) if first.principal != subject.principal && !mutant("A17") => {
                "a connection cannot change its principal"
            }
            // Cached verdicts and fetch sessions end with the connection.
            (_, Some(first)) if first.groups != subject.groups && !mutant("I03") => {
                return self.end_login(id, "its groups have changed, so it has to reconnect");
            }
            (Ok(message), _) => {
                let configured = Some(self.core.node.config.connections_max_reauth_ms.into())
                    .filter(|ms| *ms > 0);
                let lifetime_ms = lifetime_ms.into_iter().chain(configured).min();
                self.note_login(id, &subject, mechanism.name());
                self.log_in(
                    id,
                    subject,
                    lifetime_ms.map_or(u64::MAX, |ms| now.plus_ms(ms)),
                );
                self.reply(&request, Ok((message, lifetime_ms.unwrap_or(0))));
                let caller = self.core.caller(id);
                (caller.exchange, caller.is_raw) = (Exchange::Idle, false);
                return self.core.resume_deferred(id, self.out);
            }
        };
        let claimed = if user.is_empty() {
            ""
        } else {
            &subject.principal
        };
        self.note_failure(id, claimed, mechanism.name(), why);
        self.reject_later(now, request, mechanism);
    }

    fn reject_later(&mut self, now: Now, request: Request, mechanism: Mechanism) {
        // As in Kafka, only the log has the cause.
        let told = match mechanism {
            Mechanism::Scram(_) | Mechanism::Plain => WRONG_PASSWORD,
            Mechanism::OauthBearer => INVALID_TOKEN,
            Mechanism::Gssapi => "the Kerberos credentials are invalid",
        };
        let id = request.connection;
        let caller = self.core.caller(id);
        caller.exchange = Exchange::Failed(request, told);
        caller.valid_until_ns = 0;
        self.state
            .timers
            .insert((now.plus_ms(FAILURE_DELAY_MS), id));
    }

    fn send_login_failure(&mut self, id: ConnectionId) {
        if let Some(&Exchange::Failed(request, why)) =
            self.core.connections.get(id).map(|it| &it.caller.exchange)
        {
            self.reply(&request, Err((ErrorCode::SaslAuthenticationFailed, why)));
            self.end_login(id, why);
        }
    }

    /// Closes a connection if the credential of its login is gone.
    pub fn close_if_deleted(&mut self, id: ConnectionId) {
        let caller = self.core.caller(id);
        let (subject, hash) = match (caller.subject.clone(), caller.mechanism) {
            (Some(subject), Some(Mechanism::Scram(hash))) => (subject, Some(hash)),
            (Some(subject), Some(Mechanism::Plain)) => (subject, None),
            _ => return,
        };
        if self
            .core
            .image
            .security
            .users
            .find(
                subject.user(),
                hash,
                self.core.node.security.first_user.as_ref(),
            )
            .is_none()
            && !mutant("A18")
        {
            self.end_login(id, "its user was deleted");
        }
    }

    pub fn tick(&mut self, now: Now) {
        if self
            .state
            .poll_at_ns
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            self.poll_parked(now);
        }
        while let Some(&(at_ns, id)) = self.state.timers.first()
            && now.reached(at_ns)
        {
            self.state.timers.pop_first();
            self.send_login_failure(id);
            self.core.resume_deferred(id, self.out);
        }
    }

    /// Runs at startup and after each batch of metadata.
    pub fn follow_metadata(&mut self) {
        if self.core.id == CoreId(0) && !self.core.is_joining() {
            let conflict = self.core.image.mode_conflict();
            if conflict != self.state.logged_conflict
                && let Some(detail) = conflict.as_deref()
            {
                tracing::warn!(detail, "the authorization settings conflict");
            }
            self.state.logged_conflict = conflict;
        }
        let generation = self.core.image.security.user_generation;
        if std::mem::replace(&mut self.state.user_generation, generation) != generation {
            for id in Vec::from_iter(self.core.connections.iter().map(|it| it.0)) {
                self.close_if_deleted(id);
            }
        }
    }
}

pub(crate) fn note_failed_handshake(core: &Core, info: &ConnectionInfo, reason: &str) {
    core.audit.counts.borrow_mut().failed_logins += 1;
    let listener = match info.class {
        ConnectionClass::Client => &core.node.security.listeners[core.listener_index(info)].name,
        ConnectionClass::Peer => "peers",
    };
    if let Some(log) = &core.node.security.audit {
        log.record(&Entry {
            event: Event::LoginFailed {
                mechanism: "TLS",
                reason,
            },
            principal: "",
            address: info.peer.ip(),
            listener,
            client: "",
        });
    }
}
