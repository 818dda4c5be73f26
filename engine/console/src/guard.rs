//! Decides who is asking and whether they may, before any route runs.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use highwater_base::mutants::mutant;
use highwater_ops::access::{self, AccessRules, Claim};
use highwater_ops::audit::Source;
use highwater_ops::origin;
use highwater_ops::view::{Restriction, View};
use highwater_ops::visit::Visit;
use highwater_security::audit::Event;
use highwater_security::authorizer::{Mode, Subject};
use highwater_security::groups::Groups;
use highwater_security::token::Holder;
use highwater_security::{ANONYMOUS, Secret};
use serde_json::json;

use crate::arguments::Arguments;
use crate::audit::{AuditEntry, source_of};
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};
use crate::sessions::{Cookie, Proof};
use crate::{Console, api, assets, sso};

/// Trusted Types make the browser reject every assignment of HTML, so names and records stay text.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// What the console offers. Each level includes those before it, and ACLs apply in addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Off,
    /// Names, settings and figures.
    Describe,
    /// Records, and the lists of users, ACLs and quotas.
    Read,
    Write,
}

/// Carries the token of a console without a login. `Authorization` may belong to a proxy.
const TOKEN_HEADER: &str = "highwater-token";

/// What the node's settings say.
#[derive(Clone, Debug)]
pub struct Policy {
    /// `None` for `auto`.
    pub level: Option<Level>,
    /// Stands in for a login where the cluster has none. Without it, nothing does.
    pub token: Option<Secret>,
}

/// What a request may do.
struct Allowance {
    level: Level,
    /// Why it may not do more.
    cause: String,
    /// The right token would raise the level.
    needs_token: bool,
}

fn needs_login(rules: &AccessRules) -> bool {
    rules.has_logins && !mutant("A24") || rules.mode != Mode::Off
}

impl Policy {
    fn allowance(&self, rules: &AccessRules, visit: &Visit) -> Allowance {
        let configured = Allowance {
            level: self.level.unwrap_or(Level::Write),
            cause: self.level.map_or_else(String::new, |level| {
                format!("this node has ops_console = \"{level:?}\"").to_lowercase()
            }),
            needs_token: false,
        };
        if needs_login(rules) || configured.level <= Level::Describe {
            return configured;
        }

        // The token is in the node's output, which is often shipped. By default it is useless elsewhere.
        let headers = &visit.head.headers;
        if self.level.is_none()
            && let Some(cause) = origin::why_remote(visit.address, headers)
        {
            return Allowance {
                level: Level::Describe,
                cause: format!(
                    "this console has no login, and {cause}. Open it at localhost through \
                     `ssh -L 9644:127.0.0.1:9644 HOST`, or set ops_console"
                ),
                needs_token: false,
            };
        }

        let cause = match headers
            .get(TOKEN_HEADER)
            .map(|it| Secret::new(it.as_bytes()))
        {
            _ if mutant("A83") => return configured,
            Some(token) if self.token.as_ref() == Some(&token) => return configured,
            Some(_) => "the token is not that of this node's latest start",
            None => "the request has no Highwater-Token",
        };
        Allowance {
            level: Level::Describe,
            cause: format!(
                "this console has no login, and {cause}. Open the URL that the node printed at startup, \
                 or use the token in the file console-token of its data directory"
            ),
            needs_token: true,
        }
    }
}

pub(crate) async fn respond(console: &Rc<Console>, visit: &Visit) -> Response {
    let mut response = route(console, visit)
        .await
        .unwrap_or_else(|Failure(status, why)| {
            (status, Json(json!({"error": why}))).into_response()
        });
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn route(console: &Rc<Console>, visit: &Visit) -> Outcome<Response> {
    let (head, path) = (&visit.head, visit.head.uri.path());
    if console.policy.level == Some(Level::Off) {
        return Err(Failure::missing("the console is off; see ops_console"));
    }
    origin::check_host(&console.node.facts.security.hosts, &head.headers)
        .map_err(Failure::forbidden)?;
    // Nothing is served before the node has current rules.
    rules_for(console, "").await?;
    if let (&Method::GET | &Method::HEAD, Some(asset)) = (&head.method, assets::find(path)) {
        return Ok(asset);
    }
    check_origin(&head.method, &head.headers)?;
    let (needed, fields) = api::find(head.method.as_str(), path)?;
    let arguments = Arguments::of(head, &visit.body, fields)?;
    match (&head.method, path) {
        (&Method::POST, "/v1/session") => return log_in(console, visit, &arguments).await,
        (&Method::DELETE, "/v1/session") => return Ok(log_out(console, visit).await),
        (_, "/v1/session") => return session(console, visit).await,
        (_, "/v1/sso") => {
            check_confidential(console, visit)?;
            return sso::begin(console, visit).await;
        }
        _ => {}
    }
    let (subject, rules) = identify(console, visit).await?;
    let outcome = async {
        check_level(console.policy.allowance(&rules, visit), needed)?;
        let caller = admit(console, subject.clone(), &rules, &source_of(visit))?;
        api::respond(&caller, head.method.as_str(), path, &arguments).await
    };
    if needed == Level::Describe && !path.ends_with("settings") {
        return outcome.await;
    }
    let entry = AuditEntry::new(console, visit, &subject.principal, &arguments);
    let outcome = outcome.await;
    entry.finish(outcome.as_ref().map_or_else(|it| it.0, Response::status));
    outcome
}

fn check_level(Allowance { level, cause, .. }: Allowance, needed: Level) -> Outcome<()> {
    if level < needed && !mutant("A22") {
        let effect = if needed == Level::Write {
            "nothing can be changed"
        } else {
            "this is not shown"
        };
        return Err(Failure::forbidden(format!("{effect}, because {cause}")));
    }
    Ok(())
}

/// Programs send neither header. No form can send JSON, and no response permits another origin's script to.
fn check_origin(method: &Method, headers: &HeaderMap) -> Outcome<()> {
    let text = |name: &str| headers.get(name).map(|it| it.to_str().unwrap_or_default());
    let is_own = mutant("A21")
        || text("origin").is_none_or(|it| {
            it.split_once("://")
                .is_some_and(|it| Some(it.1) == text("host"))
        });
    if !is_own || !matches!(text("sec-fetch-site"), None | Some("same-origin" | "none")) {
        return Err(Failure::forbidden(
            "cross-site requests are rejected; a proxy has to pass the Host header on",
        ));
    }
    match method == Method::GET
        || text("content-type").and_then(|it| it.split(';').next()) == Some("application/json")
    {
        true => Ok(()),
        false => Err(Failure(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "send Content-Type: application/json".into(),
        )),
    }
}

async fn rules_for(console: &Console, user: &str) -> Outcome<Box<AccessRules>> {
    access::rules_for(&console.node, user)
        .await
        .map_err(Failure::unavailable)
}

fn check_confidential(console: &Console, visit: &Visit) -> Outcome<()> {
    let security = &console.node.facts.security;
    Ok(security.check_confidential(visit.address, &visit.head.headers)?)
}

fn subject_of(console: &Console, visit: &Visit, holder: Holder) -> Subject {
    Subject::new(
        format!("User:{}", holder.user),
        holder.groups,
        visit.address,
        &console.node.facts.security.super_users,
    )
}

async fn verify(
    console: &Console,
    visit: &Visit,
    claim: &Claim,
) -> Outcome<(Subject, Box<AccessRules>)> {
    let rules = rules_for(console, claim.user()).await?;
    // A proxy may send credentials of its own.
    let claim = if needs_login(&rules) {
        check_confidential(console, visit)?;
        claim
    } else {
        &Claim::Nothing
    };

    Ok((
        access::verify(&console.node, &source_of(visit), claim, &rules).await?,
        rules,
    ))
}

/// Without valid credentials the subject is anonymous.
async fn identify(console: &Console, visit: &Visit) -> Outcome<(Subject, Box<AccessRules>)> {
    let facts = &console.node.facts;
    let session = console
        .sessions
        .borrow_mut()
        .find(facts, &visit.head.headers);
    match session.map(|it| (it.user, it.proof)) {
        Some((_, Proof::Grant { grant, .. })) => {
            if let Some(holder) = sso::current(console, visit, &grant).await? {
                return Ok((
                    subject_of(console, visit, holder),
                    rules_for(console, "").await?,
                ));
            }
        }
        Some((_, Proof::Token(token))) => {
            return verify(console, visit, &Claim::Token(token)).await;
        }
        Some((user, Proof::Credential(credential))) => {
            let rules = rules_for(console, &user).await?;
            if rules.credential == credential || mutant("A23") {
                return Ok((
                    Subject::new(
                        format!("User:{user}"),
                        Groups::default(),
                        visit.address,
                        &facts.security.super_users,
                    ),
                    rules,
                ));
            }
        }
        None => {}
    }
    verify(console, visit, &access::claim_of(&visit.head.headers)).await
}

fn require_login(subject: &Subject, rules: &AccessRules) -> Outcome<()> {
    match needs_login(rules) && subject.principal == ANONYMOUS {
        true => Err(Failure(
            StatusCode::UNAUTHORIZED,
            "log in with a password or a token".into(),
        )),
        false => Ok(()),
    }
}

fn admit(
    console: &Rc<Console>,
    subject: Subject,
    rules: &AccessRules,
    source: &Source,
) -> Outcome<Caller> {
    require_login(&subject, rules)?;
    access::check_right(&console.node.facts.security, rules, &subject, source)?;
    console.last_used.set(Instant::now());
    let view = View {
        node: Arc::clone(&console.node),
        restriction: Some(Restriction::new(rules, subject.clone(), source)),
    };
    Ok(Caller {
        console: Rc::clone(console),
        subject,
        view,
    })
}

/// This node applies its own rules, which may be stricter than those of the node that asks.
pub(crate) async fn admit_relayed(
    console: &Rc<Console>,
    principal: String,
    groups: Groups,
    address: IpAddr,
) -> Outcome<Caller> {
    let facts = &console.node.facts;
    let subject = Subject::new(principal, groups, address, &facts.security.super_users);
    admit(
        console,
        subject,
        &*rules_for(console, "").await?,
        &Source::new(address, "/v1/cluster", &HeaderMap::new()),
    )
    .map_err(|it| Failure::forbidden(format!("node {}: {}", facts.node_id, it.1)))
}

async fn log_in(console: &Console, visit: &Visit, arguments: &Arguments) -> Outcome<Response> {
    let (subject, proof, mechanism) = if arguments.0.get("state").is_some() {
        check_confidential(console, visit)?;
        let (holder, proof) = sso::finish(console, visit, arguments).await?;
        (subject_of(console, visit, holder), proof, sso::MECHANISM)
    } else {
        let claim = match arguments.get::<Option<String>>("token")? {
            Some(token) => Claim::Token(Secret::new(token)),
            None => Claim::Password(
                arguments.text("user")?,
                Secret::new(arguments.text("password")?),
            ),
        };
        let (subject, rules) = verify(console, visit, &claim).await?;
        let proof = if let Claim::Token(token) = claim {
            Proof::Token(token)
        } else {
            Proof::Credential(rules.credential)
        };
        (subject, proof, "HTTP")
    };
    if subject.principal == ANONYMOUS {
        return Err(Failure::invalid("this console needs no login"));
    }
    let facts = &console.node.facts;
    facts.security.record(
        &subject.principal,
        &source_of(visit),
        Event::login(mechanism, &subject.groups),
    );
    let cookie = console
        .sessions
        .borrow_mut()
        .begin(facts, subject.user(), proof);
    Ok(([(header::SET_COOKIE, cookie)], Json(json!({}))).into_response())
}

async fn log_out(console: &Console, visit: &Visit) -> Response {
    let facts = &console.node.facts;
    let ended = console
        .sessions
        .borrow_mut()
        .end(facts, &visit.head.headers);
    let mut body = json!({});
    if let Some(Proof::Grant { grant, .. }) = ended.map(|it| it.proof) {
        body["url"] = grant
            .lock()
            .await
            .take()
            .and_then(|it| it.logout_url)
            .into();
    }
    (
        [(
            header::SET_COOKIE,
            Cookie::Session.set(facts, "", Duration::ZERO),
        )],
        Json(body),
    )
        .into_response()
}

async fn session(console: &Console, visit: &Visit) -> Outcome<Response> {
    let facts = &console.node.facts;
    let cluster = facts.config["cluster_name"]
        .as_str()
        .filter(|it| !it.is_empty())
        .unwrap_or(&facts.cluster_id);
    let known = identify(console, visit)
        .await
        .and_then(|(subject, rules)| require_login(&subject, &rules).map(|()| (subject, rules)));
    let (subject, rules) = match known {
        Err(Failure(status @ StatusCode::UNAUTHORIZED, why)) => {
            let body = json!({"error": why, "cluster": cluster, "sso": console.sso.is_some()});
            return Ok((status, Json(body)).into_response());
        }
        other => other?,
    };
    let allowance = console.policy.allowance(&rules, visit);
    let body = json!({
        "user": (subject.principal != ANONYMOUS).then(|| subject.user()), "node": facts.node_id,
        "may_change": allowance.level == Level::Write, "restriction": allowance.cause,
        "needs_token": allowance.needs_token, "cluster": cluster,
    });
    Ok(Json(body).into_response())
}
