//! HTTP requests, to operations endpoints and to token issuers.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_client::security::{Sasl, Security};
use highwater_tls::pem::{Pem, authorities};
use ureq::Agent;
use ureq::http::StatusCode;
use ureq::tls::{Certificate, TlsConfig};

const OPS_TIMEOUT: Duration = Duration::from_secs(2);

/// Trusts these CAs, or else those of the operating system, and follows no redirect.
///
/// # Errors
/// The file has no certificate.
pub fn agent(trusted: Option<&Pem>, timeout: Duration) -> Result<Agent, String> {
    let roots = Vec::from_iter(
        authorities(trusted)?
            .iter()
            .map(|it| Certificate::from_der(it).to_owned()),
    );
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(highwater_tls::provider())
        .root_certs(roots.into());
    Ok(Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .timeout_global(Some(timeout))
        .tls_config(tls.build())
        .build()
        .into())
}

/// Reaches operations endpoints with the credentials of a Kafka client.
#[derive(Clone, Debug)]
pub(crate) struct OpsClient {
    agent: Result<Agent, String>,
    security: Security,
}

impl OpsClient {
    pub fn new(security: &Security) -> OpsClient {
        OpsClient {
            agent: agent(
                security.tls.as_ref().and_then(|it| it.authorities()),
                OPS_TIMEOUT,
            ),
            security: security.clone(),
        }
    }

    fn call(&self, url: &str, sasl: Option<&Sasl>) -> Result<(StatusCode, Vec<u8>), String> {
        let request = self
            .agent
            .clone()?
            .get(url)
            .config()
            .http_status_as_error(false)
            .build();
        let request = match sasl {
            Some(Sasl::Scram { user, password, .. } | Sasl::Plain { user, password }) => request
                .header(
                    "Authorization",
                    format!(
                        "Basic {}",
                        STANDARD.encode([user.as_bytes(), b":", password.expose()].concat())
                    ),
                ),
            Some(Sasl::OauthBearer(source)) => {
                request.header("Authorization", [b"Bearer ", source()?.expose()].concat())
            }
            Some(_) | None => request,
        };
        request
            .call()
            .and_then(|mut it| Ok((it.status(), it.body_mut().read_to_vec()?)))
            .map_err(|error| error.to_string())
    }

    /// The endpoint may lack TLS although the listener has it. It gets no credentials then.
    pub fn get(&self, address: &str, path: &str) -> Result<(StatusCode, Vec<u8>), String> {
        let open = || self.call(&format!("http://{address}{path}"), None);
        match self.security.tls {
            Some(_) => self
                .call(
                    &format!("https://{address}{path}"),
                    self.security.sasl.as_ref(),
                )
                .or_else(|why| open().or(Err(why))),
            None => open(),
        }
    }
}
