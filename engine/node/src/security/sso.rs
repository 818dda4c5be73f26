//! Reads and checks the settings of single sign-on.

use std::time::Duration;

use highwater_console::SsoSettings;
use highwater_http::oauth::{OauthClient, check_url};
use highwater_meta::config::NodeConfig;
use highwater_security::Secret;

use super::{read, token_keys};

/// The name under which browsers reach the console.
pub(super) fn host(config: &NodeConfig) -> Option<String> {
    Some(
        config
            .ops_sso_url
            .parse::<ureq::http::Uri>()
            .ok()?
            .host()?
            .into(),
    )
}

/// `None` if single sign-on is off.
pub(super) fn settings(config: &NodeConfig) -> Result<Option<SsoSettings>, String> {
    if config.ops_sso_client_id.is_empty() {
        return Ok(None);
    }
    let reject = |key, value: &str, allowed| config.refusal(key, value, allowed).to_string();
    let issuers = config.issuers();
    let name = &config.ops_sso_issuer;
    let issuer = issuers
        .iter()
        .position(|it| it.name.eq_ignore_ascii_case(name))
        .ok_or_else(|| {
            reject(
                "ops_sso_issuer",
                name,
                "the NAME of an [issuer.NAME], or \"\" if oauth_issuer is set",
            )
        })?;
    check_url(
        "for single sign-on, oauth_issuer",
        &issuers[issuer].rules.issuer,
    )?;
    let url = config.ops_sso_url.clone();
    check_url("ops_sso_url", &url)?;
    if url.contains(['?', '#']) {
        return Err(reject("ops_sso_url", &url, "a URL without ? and #"));
    }
    let scopes = config.ops_sso_scopes.clone();
    if !scopes.split(' ').any(|it| it == "openid") {
        return Err(reject(
            "ops_sso_scopes",
            &scopes,
            "openid and further scopes, separated by spaces",
        ));
    }
    if config.ops_sso_idle_ms < 1000 {
        return Err(reject(
            "ops_sso_idle_ms",
            &config.ops_sso_idle_ms.to_string(),
            "1000 or more",
        ));
    }
    let secret = match &config.ops_sso_client_secret_file[..] {
        "" => None,
        path => Some(Secret::new(
            read(config, "ops_sso_client_secret_file", path)?
                .expose()
                .trim_ascii(),
        )),
    };
    let mut client = OauthClient::new(
        config.ops_sso_client_id.clone(),
        secret,
        token_keys::authorities(config)?.as_ref(),
    )?;
    client.proxy = token_keys::proxy(config)?;
    Ok(Some(SsoSettings {
        client,
        issuer,
        url,
        scopes,
        idle: Duration::from_millis(config.ops_sso_idle_ms.into()),
    }))
}
