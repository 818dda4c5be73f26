//! The connection to a schema registry, with the keys that Confluent's clients have for it.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::config::Source;
use highwater_client::file::expand_home;
use highwater_schemas::{Get, SCHEMA_BYTES_MAX, SchemaError};
use highwater_tls::key_store::KeyStore;
use ureq::Agent;
use ureq::http::Uri;

use crate::http::{agent_with, identity, tls_config_with};

const TIMEOUT: Duration = Duration::from_secs(3);
const PREFIX: &str = "schema.registry.";
const PASSWORD: &str = "basic.auth.user.info";
const TOKEN: &str = "bearer.auth.token";

/// Whether a key has a password or a token of the registry.
pub(crate) fn is_secret(key: &str) -> bool {
    [PASSWORD, TOKEN].contains(&key.trim_start_matches(PREFIX))
}

struct Registry {
    agent: Agent,
    urls: Vec<String>,
    /// The index of the URL that has responded last.
    current: std::cell::Cell<usize>,
    authorization: Option<String>,
}

fn urls_of(list: &str) -> Result<Vec<String>, String> {
    if list.contains('@') {
        return Err(format!(
            "the registry's URL has a login; put it into a properties file as {PASSWORD}=USER:PASSWORD"
        ));
    }
    list.split(',')
        .map(|it| it.trim().trim_end_matches('/'))
        .map(|url| {
            let is_valid = url
                .parse::<Uri>()
                .is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")));
            is_valid.then(|| url.to_owned()).ok_or(format!(
                "the registry's URL is {url:?}; write it like https://HOST:8081"
            ))
        })
        .collect()
}

/// `url` overrides that of the settings, of which later ones win. `None` if neither has one.
pub(crate) fn connect(url: Option<&str>, sources: &[Source]) -> Result<Option<Get>, String> {
    let own_url = |it: &Source| {
        it.get("schema.registry.url")
            .filter(|it| !it.is_empty())
            .map(urls_of)
    };
    let Some(urls) = url
        .map(urls_of)
        .or_else(|| sources.iter().rev().find_map(own_url))
        .transpose()?
    else {
        return Ok(None);
    };
    // If a file names a registry, its credentials are not sent to any other registry.
    let applies = |it: &&Source| {
        own_url(it).is_none_or(|own| own.is_ok_and(|own| urls.iter().all(|url| own.contains(url))))
    };
    let get = |key: &str| {
        sources
            .iter()
            .rev()
            .filter(applies)
            .find_map(|it| it.get(key))
            .filter(|it| !it.is_empty())
    };
    let secret = |key| get(key).or_else(|| get(&format!("{PREFIX}{key}")));
    let file = |names: [&str; 2]| {
        let find = |what| {
            names
                .iter()
                .find_map(|it| get(&format!("{PREFIX}ssl.{it}.{what}")))
        };
        let setting = format!("{PREFIX}ssl.{}.password", names[1]);
        let password = find("password").unwrap_or_default().as_bytes();
        find("location")
            .map(|it| KeyStore::read(expand_home(Path::new(it))?)?.open(password, &setting))
            .transpose()
    };
    let trusted = file(["ca", "truststore"])?;
    let key = file(["key", "keystore"])?;
    let identity = file(["certificate", "keystore"])?
        .map(|chain| identity(&chain, key.as_ref().unwrap_or(&chain)))
        .transpose()?;
    let registry = Registry {
        agent: agent_with(tls_config_with(trusted.as_ref(), identity)?, TIMEOUT),
        authorization: secret(PASSWORD)
            .map(|it| format!("Basic {}", BASE64_STANDARD.encode(it)))
            .or_else(|| secret(TOKEN).map(|it| format!("Bearer {it}"))),
        urls,
        current: 0.into(),
    };
    Ok(Some(Box::new(move |path| registry.get(path))))
}

/// A registry has codes for a missing subject, version or schema. Any other 404 is of a wrong URL.
fn is_about_a_schema(error: &[u8]) -> bool {
    let code = serde_json::from_slice(error)
        .ok()
        .and_then(|it: serde_json::Value| it["error_code"].as_u64());
    matches!(code, Some(40401..=40499))
}

impl Registry {
    fn get_from(&self, url: &str, path: &str) -> Result<Vec<u8>, SchemaError> {
        let mut request = self.agent.get(format!("{url}/{path}"));
        if let Some(it) = &self.authorization {
            request = request.header("Authorization", it);
        }
        let failed =
            |why: &str| SchemaError::Unavailable(format!("the schema registry {url} {why}"));
        let request = request.config().http_status_as_error(false).build();
        let response = request.call().and_then(|mut response| {
            let body = response
                .body_mut()
                .with_config()
                .limit(SCHEMA_BYTES_MAX as u64)
                .read_to_vec()?;
            Ok((response.status().as_u16(), body))
        });
        let (status, body) = response.map_err(|error| match error {
            ureq::Error::BodyExceedsLimit(_) => "it has more than 4 MiB".to_owned().into(),
            _ if error.to_string().contains("UnknownIssuer") => failed(&format!(
                "has an untrusted certificate; set {PREFIX}ssl.ca.location"
            )),
            _ => failed(&format!("is unavailable: {error}")),
        })?;

        match status {
            200..300 => Ok(body),
            404 if is_about_a_schema(&body) => {
                Err(format!("the registry {url} does not have /{path}").into())
            }
            404 => Err(failed(&format!("has no route /{path}; check the URL"))),
            401 => Err(failed(&format!(
                "needs a valid login; set {PASSWORD} or {TOKEN}"
            ))),
            403 => Err(failed(&format!(
                "denies /{path}; give this login the right to read it"
            ))),
            _ => Err(failed(&format!("is unavailable: status {status}"))),
        }
    }

    /// Tries each URL, and a single one twice.
    fn get(&self, path: &str) -> Result<Vec<u8>, SchemaError> {
        for _ in 1..self.urls.len().max(2) {
            match self.get_from(&self.urls[self.current.get()], path) {
                Err(SchemaError::Unavailable(_)) => {
                    self.current.set((self.current.get() + 1) % self.urls.len())
                }
                result => return result,
            }
        }
        self.get_from(&self.urls[self.current.get()], path)
    }
}
