//! Requests to an OAuth 2.0 provider (RFC 6749).

use std::net::IpAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_security::Secret;
use highwater_security::sasl::LoginError;
use highwater_tls::pem::Pem;
use serde_json::Value;
use ureq::http::{Response, StatusCode, Uri};
use ureq::{Agent, Body, Proxy};

/// Below the ten seconds that a broker allows for a login.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A response can have three tokens, each of the 64 KiB that a login allows.
const RESPONSE_BYTES_MAX: u64 = 256 * 1024;

/// Whether nobody on the network can read or alter a request to this URL.
#[must_use]
pub fn is_confidential(url: &str) -> bool {
    let uri = url.parse::<Uri>().unwrap_or_default();
    let is_local = |host: &str| {
        host == "localhost"
            || host
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|it: IpAddr| it.is_loopback())
    };
    uri.authority().is_some_and(|it| {
        !it.as_str().contains('@')
            && (url.starts_with("https://") || url.starts_with("http://") && is_local(it.host()))
    })
}

/// # Errors
/// The URL is not [`is_confidential`]. The message does not quote it, because it may have a password.
pub fn check_url(name: &str, url: &str) -> Result<(), String> {
    is_confidential(url).then_some(()).ok_or_else(|| {
        format!("{name} must be an https:// URL without a password, or http:// on loopback")
    })
}

/// Adds fields to the query that a URL may already have.
#[must_use]
pub fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish();
    format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' })
}

fn document(url: &str, response: Result<Response<Body>, ureq::Error>) -> Result<Value, LoginError> {
    let failed = |error| LoginError::Unchecked(format!("{url} is unavailable: {error}"));
    let mut response = response.map_err(failed)?;
    let body = Secret::new(
        response
            .body_mut()
            .with_config()
            .limit(RESPONSE_BYTES_MAX)
            .read_to_vec()
            .map_err(failed)?,
    );
    let document: Value = serde_json::from_slice(body.expose()).unwrap_or_default();
    if response.status().is_success() && document.is_object() {
        return Ok(document);
    }
    let cause = Vec::from_iter(
        ["error", "error_description"]
            .iter()
            .filter_map(|it| document[it].as_str()),
    )
    .join(": ");
    let status = response.status();
    let why = format!(
        "{url} has responded with {status} and no result: {:?}",
        &cause[..cause.floor_char_boundary(300)]
    );

    // `invalid_client` is about the registration at the provider, not about the person who logs in.
    let is_verdict = status.is_client_error()
        && status != StatusCode::TOO_MANY_REQUESTS
        && document["error"] != "invalid_client";
    Err(if is_verdict {
        LoginError::Rejected(why)
    } else {
        LoginError::Unchecked(why)
    })
}

/// A client that is registered with a provider.
#[derive(Debug)]
pub struct OauthClient {
    pub id: String,
    secret: Option<Secret>,
    agent: Agent,
    /// Only for HTTPS.
    pub proxy: Option<Proxy>,
}

impl OauthClient {
    /// Trusts these CAs, or else those of the operating system. A public client has no secret.
    ///
    /// # Errors
    /// The file has no certificate.
    pub fn new(
        id: String,
        secret: Option<Secret>,
        trusted: Option<&Pem>,
    ) -> Result<OauthClient, String> {
        Ok(OauthClient {
            id,
            secret,
            agent: crate::agent(trusted, TIMEOUT)?,
            proxy: None,
        })
    }

    fn prepare<B>(&self, url: &str, request: ureq::RequestBuilder<B>) -> ureq::RequestBuilder<B> {
        request
            .header("Accept", "application/json")
            .config()
            .http_status_as_error(false)
            .proxy(self.proxy.clone().filter(|_| url.starts_with("https:")))
            .build()
    }

    /// # Errors
    /// The response is no JSON object, or an error.
    pub fn get(&self, url: &str, bearer: Option<&str>) -> Result<Value, LoginError> {
        let mut request = self.prepare(url, self.agent.get(url));
        if let Some(token) = bearer {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        document(url, request.call())
    }

    /// Asks a token endpoint, with the method `client_secret_basic`, which every provider must support.
    ///
    /// # Errors
    /// As [`OauthClient::get`].
    pub fn grant(&self, url: &str, fields: &[(&str, &str)]) -> Result<Value, LoginError> {
        let mut request = self.prepare(url, self.agent.post(url));
        let mut fields = fields.to_vec();
        match &self.secret {
            Some(secret) => {
                let parts = [self.id.as_bytes(), secret.expose()]
                    .map(|it| String::from_iter(form_urlencoded::byte_serialize(it)));
                request = request.header(
                    "Authorization",
                    format!("Basic {}", BASE64_STANDARD.encode(parts.join(":"))),
                );
            }
            None => fields.push(("client_id", &self.id)),
        }
        document(
            url,
            request.send_form(fields.into_iter().filter(|(_, value)| !value.is_empty())),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_travel_only_over_tls_or_loopback() {
        for url in [
            "https://a/b",
            "http://localhost:1/",
            "http://127.0.0.2",
            "http://[::1]:1",
        ] {
            assert!(is_confidential(url), "{url}");
        }
        for url in [
            "",
            "a",
            "http://a",
            "http://localhost.a",
            "http://localhost@a",
            "https://a:b@c",
            "javascript://localhost/",
        ] {
            assert!(!is_confidential(url), "{url}");
        }
    }
}
