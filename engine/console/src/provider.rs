//! The console's requests to its OpenID provider. They block, so `sso` runs them on other threads.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use highwater_http::oauth::{OauthClient, check_url, with_query};
use highwater_security::Secret;
use highwater_security::sasl::LoginError;
use highwater_security::token::openid::{Attempt, Binding, IdToken};
use highwater_security::token::{CLOCK_SKEW_MS, Holder, Issuers, KEY_POLL_MS, TokenError};
use serde::Deserialize;

const DISCOVERY_LIFETIME: Duration = Duration::from_secs(300);

/// The node's keys `ops_sso_*`.
#[derive(Debug)]
pub struct SsoSettings {
    pub client: OauthClient,
    /// An index into the node's issuers.
    pub issuer: usize,
    /// Of the console. It is the only redirect URI, and no request can change it.
    pub url: String,
    pub scopes: String,
    pub idle: Duration,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: bool,
}

/// The provider's word on a person.
#[derive(Clone)]
pub(crate) struct Grant {
    pub holder: Holder,
    received: Instant,
    subject: String,
    refresh_token: Option<Secret>,
    /// Where the browser ends its session at the provider.
    pub logout_url: Option<String>,
    /// When a renewal last found the provider unavailable.
    pub postponed: Option<Instant>,
}

impl Grant {
    pub fn has_expired(&self) -> bool {
        self.received.elapsed()
            >= Duration::from_millis(
                self.holder
                    .left_ms
                    .saturating_sub(CLOCK_SKEW_MS.unsigned_abs()),
            )
    }
}

pub(crate) struct Provider {
    pub settings: Arc<SsoSettings>,
    issuers: Arc<Issuers>,
    discovery: Mutex<Option<(Instant, Arc<Discovery>)>>,
}

impl Provider {
    pub fn new(settings: Arc<SsoSettings>, issuers: Arc<Issuers>) -> Provider {
        Provider {
            settings,
            issuers,
            discovery: Mutex::default(),
        }
    }

    fn discover(&self) -> Result<Arc<Discovery>, String> {
        let cached = || {
            self.discovery
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if let Some((at, known)) = &*cached()
            && at.elapsed() < DISCOVERY_LIFETIME
        {
            return Ok(Arc::clone(known));
        }
        let issuer = &self.issuers.0[self.settings.issuer].rules.issuer;
        let url = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let found = Discovery::deserialize(self.settings.client.get(&url, None)?)
            .map_err(|why| format!("{url}: {why}"))?;
        if found.issuer != *issuer {
            return Err(format!(
                "{url} is of the issuer {:?}; correct oauth_issuer",
                found.issuer
            ));
        }
        [&found.authorization_endpoint, &found.token_endpoint]
            .into_iter()
            .chain(&found.userinfo_endpoint)
            .chain(&found.end_session_endpoint)
            .try_for_each(|it| check_url("each endpoint of the provider", it))?;
        Ok(Arc::clone(
            &cached().insert((Instant::now(), found.into())).1,
        ))
    }

    pub fn login_url(&self, attempt: &Attempt) -> Result<String, LoginError> {
        let fields = [
            ("response_type", "code"),
            ("client_id", &self.settings.client.id),
            ("redirect_uri", &self.settings.url),
            ("scope", &self.settings.scopes),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ];
        Ok(with_query(
            &self
                .discover()
                .map_err(LoginError::Unchecked)?
                .authorization_endpoint,
            &fields,
        ))
    }

    /// `issuer` came with the code (RFC 9207).
    pub fn redeem(
        &self,
        attempt: &Attempt,
        code: &str,
        issuer: Option<&str>,
    ) -> Result<Grant, LoginError> {
        let known = self.discover().map_err(LoginError::Unchecked)?;
        if issuer.map_or(known.authorization_response_iss_parameter_supported, |it| {
            it != known.issuer
        }) {
            return Err("the redirect does not name oauth_issuer as its issuer".into());
        }
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.settings.url),
            ("code_verifier", &attempt.verifier),
        ];
        self.request(&fields, Binding::Nonce(&attempt.nonce))
    }

    /// The new grant has the person's present groups.
    pub fn renew(&self, old: Grant) -> Result<Grant, LoginError> {
        let token = old
            .refresh_token
            .ok_or("the ID token has expired, and there is no refresh token")?;
        let fields = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &String::from_utf8_lossy(token.expose())),
        ];
        let mut new = self.request(&fields, Binding::Subject(&old.subject))?;
        new.refresh_token.get_or_insert(token.clone());
        Ok(new)
    }

    /// Waits for the issuer's keys, if the token's key is new.
    fn verify(&self, token: &str, binding: Binding<'_>) -> Result<IdToken<'_>, LoginError> {
        let issuer = &self.issuers.0[self.settings.issuer];
        let client_id = &self.settings.client.id;
        let mut waited = None;
        loop {
            let wait = match IdToken::verify(
                issuer,
                token,
                client_id,
                binding,
                crate::wall_ms(),
                waited,
            ) {
                Ok(token) => return Ok(token),
                Err(TokenError::Failed(error)) => return Err(error),
                Err(TokenError::AwaitsKeys(wait)) => wait,
            };
            while !wait.is_due(crate::wall_ms()) {
                std::thread::park_timeout(Duration::from_millis(KEY_POLL_MS));
            }
            waited = Some(wait);
        }
    }

    fn request(&self, fields: &[(&str, &str)], binding: Binding<'_>) -> Result<Grant, LoginError> {
        let SsoSettings { client, url, .. } = &*self.settings;
        let known = self.discover().map_err(LoginError::Unchecked)?;
        let response = client.grant(&known.token_endpoint, fields)?;
        let text = response["id_token"]
            .as_str()
            .ok_or("the provider has sent no ID token")?;
        let mut token = self.verify(text, binding)?;
        if let Some(endpoint) = &known.userinfo_endpoint
            && token.lacks_claims()
        {
            token.add_user_info(&client.get(endpoint, response["access_token"].as_str())?)?;
        }
        let logout = [("id_token_hint", text), ("post_logout_redirect_uri", url)];
        Ok(Grant {
            holder: token.holder(&self.issuers, crate::wall_ms())?,
            received: Instant::now(),
            postponed: None,
            subject: token.subject,
            refresh_token: response["refresh_token"].as_str().map(Secret::new),
            logout_url: known
                .end_session_endpoint
                .as_ref()
                .map(|it| with_query(it, &logout)),
        })
    }
}
