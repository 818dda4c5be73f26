//! Single sign-on. The provider redirects to the console's page, whose script posts the code. So every
//! request here is same-origin, and all cookies stay `SameSite=Strict`.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use highwater_ops::visit::Visit;
use highwater_security::Secret;
use highwater_security::audit::Event;
use highwater_security::sasl::LoginError;
use highwater_security::token::Holder;
use highwater_security::token::openid::{ATTEMPT_MS, Attempt};
use serde_json::json;
use tokio::sync::{Mutex, Semaphore};

use crate::arguments::Arguments;
use crate::audit::source_of;
use crate::failure::{Failure, Outcome};
use crate::provider::{Grant, Provider};
use crate::sessions::{Cookie, Proof};
use crate::{Console, wall_ms};

pub(crate) const MECHANISM: &str = "OIDC";
/// Logins that wait for the provider. Strangers must not occupy all places of the console.
const WAITING_MAX: usize = 8;
/// After an unavailable provider, so that the requests of a page do not each wait for its timeout.
const RENEWAL_BACK_OFF: Duration = Duration::from_secs(5);
const UNAVAILABLE: &str =
    "single sign-on is unavailable; try again, or find the cause in the node's log";

/// The lock lets only one request use a refresh token. `None` after a rejected renewal.
pub(crate) type SharedGrant = Rc<Mutex<Option<Grant>>>;

pub(crate) struct Sso {
    provider: Arc<Provider>,
    key: Secret,
    places: Semaphore,
}

impl Sso {
    pub fn new(provider: Provider) -> Sso {
        Sso {
            provider: provider.into(),
            key: Secret::random(),
            places: Semaphore::new(WAITING_MAX),
        }
    }

    async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Provider) -> Result<T, LoginError> + Send + 'static,
    ) -> Result<T, LoginError> {
        let provider = Arc::clone(&self.provider);
        tokio::task::spawn_blocking(move || work(&provider))
            .await
            .map_err(|error| LoginError::Unchecked(error.to_string()))?
    }
}

/// The browser does not learn the cause.
fn reject(console: &Console, visit: &Visit, principal: &str, reason: &str) -> Failure {
    console.node.facts.security.record(
        principal,
        &source_of(visit),
        Event::LoginFailed {
            mechanism: MECHANISM,
            reason,
        },
    );
    Failure(
        StatusCode::UNAUTHORIZED,
        "single sign-on has failed; try again, or find the cause in the node's log".into(),
    )
}

fn failure_of(console: &Console, visit: &Visit, error: LoginError) -> Failure {
    match error {
        LoginError::Rejected(why) => reject(console, visit, "", &why),
        LoginError::Unchecked(why) => {
            let health = &console.node.facts.security.login_health;
            health.note_unchecked(wall_ms(), MECHANISM, &why);
            Failure::unavailable(UNAVAILABLE)
        }
    }
}

/// A cookie of another host would not come back with the redirect.
fn admit<'a>(
    console: &'a Console,
    visit: &Visit,
) -> Outcome<(&'a Sso, tokio::sync::SemaphorePermit<'a>)> {
    let sso = console.sso.as_ref().ok_or(Failure::forbidden(
        "single sign-on is off; see ops_sso_client_id",
    ))?;
    let url = &sso.provider.settings.url;
    let host = visit
        .head
        .headers
        .get(header::HOST)
        .and_then(|it| Uri::try_from(it.as_bytes()).ok());
    let name = |uri: Option<Uri>| Some(uri?.host()?.to_lowercase());
    if name(host) != name(url.parse().ok()) {
        return Err(Failure::forbidden(format!(
            "single sign-on works only at {url}"
        )));
    }
    let place = sso
        .places
        .try_acquire()
        .map_err(|_| Failure::unavailable("too many logins wait for the provider; try again"))?;
    Ok((sso, place))
}

/// Returns the URL to which the browser has to go.
pub(crate) async fn begin(console: &Console, visit: &Visit) -> Outcome<Response> {
    let (sso, _place) = admit(console, visit)?;
    let attempt = Attempt::begin(&sso.key, &Secret::random(), wall_ms());
    let cookie = Cookie::Attempt.set(
        &console.node.facts,
        &attempt.cookie,
        Duration::from_millis(ATTEMPT_MS.into()),
    );
    let url = sso
        .ask(move |it| it.login_url(&attempt))
        .await
        .map_err(|error| failure_of(console, visit, error))?;
    Ok(([(header::SET_COOKIE, cookie)], Json(json!({"url": url}))).into_response())
}

/// Takes the fields of the provider's redirect.
pub(crate) async fn finish(
    console: &Console,
    visit: &Visit,
    fields: &Arguments,
) -> Outcome<(Holder, Proof)> {
    let (sso, _place) = admit(console, visit)?;
    let failed = |why: &str| reject(console, visit, "", why);
    let cookie = Cookie::Attempt
        .get(&console.node.facts, &visit.head.headers)
        .unwrap_or_default();
    let attempt = Attempt::resume(
        &sso.key,
        &String::from_utf8_lossy(cookie),
        &fields.text("state")?,
        wall_ms(),
    )
    .map_err(failed)?;
    if let Some(error) = fields.get::<Option<String>>("error")? {
        return Err(failed(&format!(
            "the provider has rejected the login: {error:.300}"
        )));
    }
    let code = fields.text("code")?;
    let issuer: Option<String> = fields.get("iss")?;
    let grant = sso
        .ask(move |it| it.redeem(&attempt, &code, issuer.as_deref()))
        .await
        .map_err(|error| failure_of(console, visit, error))?;
    Ok((
        grant.holder.clone(),
        Proof::Grant {
            grant: Rc::new(Some(grant).into()),
            idle: sso.provider.settings.idle,
        },
    ))
}

/// Renews a grant whose ID token has expired. `None` ends the session. While the provider is unavailable,
/// the session stays but gives no access.
pub(crate) async fn current(
    console: &Console,
    visit: &Visit,
    shared: &SharedGrant,
) -> Outcome<Option<Holder>> {
    let mut slot = shared.lock().await;
    let (Some(grant), Some(sso)) = (slot.as_mut(), &console.sso) else {
        return Ok(None);
    };
    if !grant.has_expired() {
        return Ok(Some(grant.holder.clone()));
    }
    if grant
        .postponed
        .is_some_and(|at| at.elapsed() < RENEWAL_BACK_OFF)
    {
        return Err(Failure::unavailable(UNAVAILABLE));
    }

    let old = grant.clone();
    match sso.ask(move |provider| provider.renew(old)).await {
        Ok(new) => *grant = new,
        Err(LoginError::Rejected(why)) => {
            reject(console, visit, &format!("User:{}", grant.holder.user), &why);
            *slot = None;
        }
        Err(error @ LoginError::Unchecked(_)) => {
            grant.postponed = Some(Instant::now());
            return Err(failure_of(console, visit, error));
        }
    }
    Ok(slot.as_ref().map(|grant| grant.holder.clone()))
}
