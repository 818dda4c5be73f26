//! Who may use the endpoint. It has the users and ACLs of the Kafka protocol, which it gets from core 0.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use highwater_base::mutants::mutant;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::audit::{Action, AuditLog, Event, Repeats};
use highwater_security::authorizer::{Acls, Mode, Subject};
use highwater_security::groups::Groups;
use highwater_security::sasl::{LoginError, decode_basic};
use highwater_security::scram::{Credential, WRONG_PASSWORD};
use highwater_security::token::{Holder, Issuers, KEY_POLL_MS, TokenError};
use highwater_security::{ANONYMOUS, Secret};
use highwater_tls::keys::Keys;
use serde::Serialize;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::audit::Source;
use crate::collect::query;
use crate::login_health::LoginHealth;
use crate::origin;
use crate::view::{Restriction, View};
use crate::{Answer, Node, Question};

/// Without the right, these routes give only their status.
const PROBES: [&str; 3] = ["/health", "/ready", "/in-sync"];
/// Every permitted read of these is in the audit log.
const AUDITED: [&str; 2] = ["/v1/config", "/v1/connections"];
/// Why a node rejects a request in the state [`Freshness::CutOff`].
pub const CUT_OFF: &str = "this node is cut off from its cluster, so its users and ACLs may be outdated; \
     use another node, or start the nodes that are down";
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// Passwords that need no second PBKDF2.
const REMEMBERED_MAX: usize = 256;
/// Requests that wait for the keys of an issuer. Strangers must not occupy all connections.
static KEY_WAITS: Semaphore = Semaphore::const_new(8);

/// What a core has counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct SecurityCounts {
    pub logins: u64,
    pub failed_logins: u64,
    /// Includes those that the mode `audit` has let through.
    pub denials: u64,
    pub throttled_ns: u64,
}

/// The authorization mode in force.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ModeFigures {
    pub mode: &'static str,
    /// How the nodes' files contradict it.
    pub conflict: Option<String>,
}

/// Whether a node can rely on its users and ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Current,
    /// It admits only super users.
    CutOff,
    /// It admits nobody.
    Joining,
}

/// The rules in force.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessRules {
    /// Some node authenticates its clients, or the mode is not `off`.
    pub has_logins: bool,
    pub mode: Mode,
    pub acls: Arc<Acls>,
    /// Of the user in the question, or a decoy.
    pub credential: Credential,
    pub freshness: Freshness,
}

impl AccessRules {
    fn check_freshness(&self, is_super: bool) -> Result<(), Rejection> {
        match self.freshness == Freshness::Current || is_super {
            true => Ok(()),
            false => Err((StatusCode::SERVICE_UNAVAILABLE, CUT_OFF.into())),
        }
    }
}

/// The node's security, as far as the endpoint applies or reports it.
#[derive(Clone, Debug, Default)]
pub struct OpsSecurity {
    pub tls: Option<Arc<Keys>>,
    /// `ops_login` is false, which opens all routes but those of the console.
    pub waives_login: bool,
    /// The names that `Host` may have.
    pub hosts: Vec<String>,
    pub super_users: Vec<String>,
    pub tokens: Arc<Issuers>,
    pub login_health: Arc<LoginHealth>,
    pub audit: Option<Arc<dyn AuditLog>>,
    pub repeats: Arc<Mutex<Repeats>>,
    /// Requests that lacked their right on the cluster.
    pub denials: Arc<AtomicU64>,
    /// Whether a request may need rights, which decides while no core responds.
    pub is_restricted: Arc<AtomicBool>,
    /// By listener.
    pub certificates: Vec<(String, Arc<Keys>)>,
    pub open_listeners: usize,
    pub failing_reloads: Arc<AtomicU64>,
}

/// The time that the files of a listener have left.
#[derive(Clone, Copy, Debug)]
pub struct Expiry<'a> {
    pub listener: &'a str,
    pub chain_s: i64,
    /// What its own certificate had left when it was issued.
    pub lifetime_s: i64,
    pub authorities_s: Option<i64>,
    pub revocations_s: Option<i64>,
}

impl OpsSecurity {
    fn needs_login(&self, rules: &AccessRules) -> bool {
        rules.has_logins && !self.waives_login && !mutant("A80")
    }

    /// Checks that credentials can have come with a request without being exposed.
    ///
    /// # Errors
    /// They cannot. The status is not 401, which would make a browser ask for a password.
    pub fn check_confidential(
        &self,
        address: IpAddr,
        headers: &HeaderMap,
    ) -> Result<(), Rejection> {
        if self.tls.is_some() {
            return Ok(());
        }
        origin::check_unencrypted_login(address, headers)
            .map_err(|why| (StatusCode::FORBIDDEN, why.into()))
    }

    pub(crate) fn tokens_with_unknown_groups(&self) -> u64 {
        let issuers = self.tokens.0.iter();
        issuers
            .map(|issuer| issuer.with_unknown_groups.load(Ordering::Relaxed))
            .sum()
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry<'_>> {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
        self.certificates
            .iter()
            .map(|(name, keys)| {
                let keys = keys.current();
                Expiry {
                    listener: name,
                    chain_s: keys.expires_s - now_s,
                    lifetime_s: keys.lifetime_s,
                    authorities_s: keys.authorities_expire_s.map(|it| it - now_s),
                    revocations_s: keys
                        .revocations()
                        .and_then(|it| Some(it.next_update_s? - now_s)),
                }
            })
            .collect()
    }
}

/// By user: a credential, and a hash of the password that matched it.
pub(crate) type Remembered = Mutex<BTreeMap<String, (Credential, Secret)>>;

/// What a request presents.
pub enum Claim {
    Nothing,
    Password(String, Secret),
    Token(Secret),
}

impl Claim {
    /// Empty unless it has a password.
    #[must_use]
    pub fn user(&self) -> &str {
        match self {
            Claim::Password(user, _) => user,
            Claim::Nothing | Claim::Token(_) => "",
        }
    }
}

/// Reads `Authorization`.
#[must_use]
pub fn claim_of(headers: &HeaderMap) -> Claim {
    match headers
        .get(header::AUTHORIZATION)
        .and_then(|it| it.to_str().ok()?.split_once(' '))
    {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            Claim::Token(Secret::new(token.trim()))
        }
        Some((scheme, pair)) if scheme.eq_ignore_ascii_case("basic") => {
            decode_basic(pair.as_bytes()).map_or(Claim::Nothing, |it| Claim::Password(it.0, it.1))
        }
        Some(_) | None => Claim::Nothing,
    }
}

fn accepts(node: &Node, user: &str, password: &Secret, credential: &Credential) -> bool {
    let mut known = node
        .remembered
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let pair = (
        credential.clone(),
        credential.server_key.derive(password.expose()),
    );
    let is_right = known.get(user) == Some(&pair) || credential.accepts(password);
    if is_right && known.insert(user.to_owned(), pair).is_none() && known.len() > REMEMBERED_MAX {
        known.pop_first();
    }
    is_right
}

/// A status and a reason.
pub type Rejection = (StatusCode, String);

/// # Errors
/// Core 0 does not answer, or has not caught up with its cluster.
pub async fn rules_for(node: &Node, user: &str) -> Result<Box<AccessRules>, String> {
    match query(
        node.cores().map_err(|it| it.reason)?,
        0,
        Question::Access {
            user: user.to_owned(),
        },
    )
    .await
    {
        Ok(Answer::Access(rules)) if rules.freshness == Freshness::Joining => {
            node.facts
                .security
                .is_restricted
                .store(true, Ordering::Relaxed);
            Err(crate::cluster::NOT_JOINED.into())
        }
        Ok(Answer::Access(rules)) => {
            let security = &node.facts.security;
            let is_restricted = security.needs_login(&rules) || rules.mode == Mode::Enforce;
            security
                .is_restricted
                .store(is_restricted, Ordering::Relaxed);
            Ok(rules)
        }
        Ok(_) => Err("core 0 answered another question".into()),
        Err(silent) => Err(silent.to_string()),
    }
}

/// Whether a request may be served although no core tells the rules.
fn is_open_without_rules(node: &Node, path: &str) -> bool {
    // A starting node has yet to read its cluster's rules. Only the settings could be served before that.
    let security = &node.facts.security;
    let is_unknown = node.cores().is_err() && path == "/v1/config" && !security.waives_login;
    !is_unknown && !security.is_restricted.load(Ordering::Relaxed)
}

async fn authorize(
    node: &Node,
    source: &Source,
    headers: &HeaderMap,
) -> Result<Option<Restriction>, Rejection> {
    let security = &node.facts.security;
    origin::check_host(&security.hosts, headers).map_err(|why| (StatusCode::FORBIDDEN, why))?;

    let claim = claim_of(headers);
    let rules = match rules_for(node, claim.user()).await {
        Ok(rules) => rules,
        Err(_) if is_open_without_rules(node, &source.path) => return Ok(None),
        Err(why) => return Err((StatusCode::SERVICE_UNAVAILABLE, why)),
    };

    if security.needs_login(&rules) {
        security.check_confidential(source.address, headers)?;
        if let Claim::Nothing = claim {
            return Err((
                StatusCode::UNAUTHORIZED,
                "log in with a password or a token; see ops_login".into(),
            ));
        }
    } else if rules.mode == Mode::Off {
        return Ok(None);
    }

    let subject = verify(node, source, &claim, &rules).await?;
    check_right(security, &rules, &subject, source)?;
    Ok(Some(Restriction::new(&rules, subject, source)))
}

/// Runs before every route, and gives it the caller's [`View`].
pub(crate) async fn guard(
    State(node): State<Arc<Node>>,
    Extension(address): Extension<IpAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let source = Source::new(address, request.uri().path(), request.headers());
    let (method, path) = (request.method().clone(), &source.path[..]);
    let verdict = authorize(&node, &source, request.headers()).await;
    let restriction = verdict.as_ref().ok().cloned().flatten();
    request.extensions_mut().insert(View {
        node: Arc::clone(&node),
        restriction,
    });
    match verdict {
        Ok(restriction) => {
            let response = next.run(request).await;
            if AUDITED.contains(&path) {
                let principal = restriction
                    .as_ref()
                    .map_or(ANONYMOUS, |it| &it.subject.principal);
                let event = Event::Http {
                    method: method.as_str(),
                    request: path,
                    object: &json!({}),
                    status: response.status().as_u16(),
                };
                node.facts.security.record(principal, &source, event);
            }
            response
        }
        Err(_) if PROBES.contains(&path) => {
            (next.run(request).await.status(), Json(json!({}))).into_response()
        }
        Err((status, why)) => {
            let challenge = (status == StatusCode::UNAUTHORIZED)
                .then_some([(header::WWW_AUTHENTICATE, "Basic realm=\"highwater\"")]);
            (status, challenge, Json(json!({"error": why}))).into_response()
        }
    }
}

/// # Errors
/// The subject lacks the right on the cluster that the path needs.
pub fn check_right(
    security: &OpsSecurity,
    rules: &AccessRules,
    subject: &Subject,
    source: &Source,
) -> Result<(), Rejection> {
    let path = &source.path[..];
    rules.check_freshness(subject.is_super)?;
    let operation = if path == "/v1/config" {
        Operation::DescribeConfigs
    } else {
        Operation::Describe
    };
    let verdict = rules
        .acls
        .decide(subject, operation, (ResourceType::Cluster, CLUSTER));
    if rules.mode != Mode::Off && !verdict.allows() {
        let event = if rules.mode == Mode::Enforce {
            Event::Denied
        } else {
            Event::WouldDeny
        };
        if !PROBES.contains(&path) {
            security.denials.fetch_add(1, Ordering::Relaxed);
            security.record(
                &subject.principal,
                source,
                event(Action {
                    request: path,
                    operation,
                    resource_type: ResourceType::Cluster,
                    resource: CLUSTER,
                    filtered: false,
                    group: verdict.group(),
                }),
            );
        }
        if rules.mode == Mode::Enforce {
            let status = if subject.principal == ANONYMOUS {
                StatusCode::UNAUTHORIZED
            } else {
                StatusCode::FORBIDDEN
            };
            return Err((
                status,
                format!("{} lacks {operation:?} on the cluster", subject.principal),
            ));
        }
    }
    Ok(())
}

fn wall_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

async fn verify_token(issuers: &Issuers, token: &Secret) -> Result<Holder, LoginError> {
    let mut waited = None;
    loop {
        let wait = match issuers.verify(token, None, wall_ms(), waited) {
            Ok(holder) => return Ok(holder),
            Err(TokenError::Failed(error)) => return Err(error),
            Err(TokenError::AwaitsKeys(wait)) => wait,
        };

        let _place = KEY_WAITS
            .try_acquire()
            .map_err(|_| LoginError::Unchecked("too many requests wait for oauth_keys".into()))?;
        while !wait.is_due(wall_ms()) {
            tokio::time::sleep(Duration::from_millis(KEY_POLL_MS)).await;
        }
        waited = Some(wait);
    }
}

/// Finds out who has made a claim. `rules` are those for its user.
///
/// # Errors
/// The password or token is wrong, or the node cannot check it.
pub async fn verify(
    node: &Node,
    source: &Source,
    claim: &Claim,
    rules: &AccessRules,
) -> Result<Subject, Rejection> {
    let (security, user) = (&node.facts.security, claim.user());
    if let Claim::Password(..) = claim {
        rules.check_freshness(security.super_users.contains(&format!("User:{user}")))?;
    }
    let login = match claim {
        Claim::Nothing => Ok((ANONYMOUS.to_owned(), Groups::default())),
        Claim::Password(user, password) if !accepts(node, user, password, &rules.credential) => {
            Err(WRONG_PASSWORD.into())
        }
        Claim::Password(user, _) => security
            .tokens
            .check_user(user, "")
            .map(|()| (format!("User:{user}"), Groups::default()))
            .map_err(LoginError::from),
        Claim::Token(token) => verify_token(&security.tokens, token)
            .await
            .map(|holder| (format!("User:{}", holder.user), holder.groups)),
    };

    let subject = match login {
        Ok((principal, groups)) => {
            Subject::new(principal, groups, source.address, &security.super_users)
        }
        Err(LoginError::Unchecked(why)) => {
            security
                .login_health
                .note_unchecked(wall_ms(), "HTTP", &why);
            return Err((StatusCode::SERVICE_UNAVAILABLE, why));
        }
        Err(LoginError::Rejected(reason)) => {
            security.record(
                &format!("User:{user}"),
                source,
                Event::LoginFailed {
                    mechanism: "HTTP",
                    reason: &reason,
                },
            );
            tokio::time::sleep(FAILURE_DELAY).await;
            let told = if let Claim::Token(_) = claim {
                "the token is rejected; the node's log says why"
            } else {
                WRONG_PASSWORD
            };
            return Err((StatusCode::UNAUTHORIZED, told.into()));
        }
    };
    Ok(subject)
}
