//! Reads the keys of the token issuer, from a file or a URL.

use std::net::SocketAddr;
use std::time::Duration;

use highwater_cli::text_file::SETTINGS_BYTES_MAX;
use highwater_meta::config::NodeConfig;
use highwater_security::token::TokenVerifier;
use highwater_tls::pem::Pem;

use super::{path_of, read};

const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn is_url(config: &NodeConfig) -> bool {
    config.oauth_keys.contains("://")
}

fn authorities(config: &NodeConfig) -> Result<Option<Pem>, String> {
    (!config.oauth_ca_file.is_empty())
        .then(|| Pem::read(path_of(config, "oauth_ca_file", &config.oauth_ca_file)))
        .transpose()
}

/// Reads a file at once. A URL is only checked: a node starts while its issuer is down.
pub(super) fn check(config: &NodeConfig, tokens: &TokenVerifier) -> Result<(), String> {
    let Some((scheme, rest)) = config.oauth_keys.split_once("://") else {
        return if config.oauth_keys.is_empty() {
            Ok(())
        } else {
            load(config, tokens)
        };
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let is_local = authority
        .replace("localhost:", "127.0.0.1:")
        .parse::<SocketAddr>()
        .is_ok_and(|it| it.ip().is_loopback());
    if authority.contains('@') || !(scheme == "https" || scheme == "http" && is_local) {
        return Err(
            "oauth_keys must be a path, an https:// URL without a password, \
            or an http:// URL with a \
            loopback address and a port"
                .into(),
        );
    }
    authorities(config)?.map_or(Ok(()), |it| it.certificates().map(drop))
}

pub(super) fn load(config: &NodeConfig, tokens: &TokenVerifier) -> Result<(), String> {
    let json = match is_url(config) {
        true => highwater_cli::http::agent(authorities(config)?.as_ref(), TIMEOUT)?
            .get(&config.oauth_keys)
            .call()
            .and_then(|mut it| {
                it.body_mut()
                    .with_config()
                    .limit(SETTINGS_BYTES_MAX)
                    .read_to_vec()
            })
            .map_err(|error| error.to_string()),
        false => Ok(read(config, "oauth_keys", &config.oauth_keys)?
            .expose()
            .to_vec()),
    };
    json.and_then(|it| tokens.set_keys(&it))
        .map_err(|why| format!("oauth_keys {}: {why}", config.oauth_keys))
}
