//! What the address and the headers of a request say about where it comes from.
//!
//! A client can forge every header, so a header can only withdraw trust. The one exception is a local
//! proxy's claim of HTTPS, with which a forger exposes nothing but the forger's own password.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use highwater_base::mutants::mutant;

/// A header whose name begins with one of these was added by a proxy, a gateway or a sidecar.
const PROXY_HEADER_PREFIXES: [&str; 12] = [
    "cdn-loop",
    "cf-",
    "forwarded",
    "l5d-",
    "proxy-",
    "tailscale-",
    "via",
    "x-amzn-",
    "x-azure-",
    "x-envoy-",
    "x-forwarded",
    "x-original",
];
/// The same for the ends of names: X-Real-IP, True-Client-IP, X-Client-IP and their kind.
const PROXY_HEADER_SUFFIXES: [&str; 2] = ["-ip", "-clientip"];

/// The name of a header that shows that the request has passed a proxy.
fn proxy_header(headers: &HeaderMap) -> Option<&str> {
    let is_of_proxy = |name: &&str| {
        PROXY_HEADER_PREFIXES.iter().any(|it| name.starts_with(it))
            || PROXY_HEADER_SUFFIXES.iter().any(|it| name.ends_with(it))
    };
    let mut names = headers.keys().map(|name| name.as_str());
    names.find(is_of_proxy).filter(|_| !mutant("A82"))
}

/// What proxies report as the `host` or `proto` of the first request, in either form of header.
fn forwarded<'a>(headers: &'a HeaderMap, field: &str) -> Vec<&'a str> {
    let entries = |name: &str| {
        let values = headers.get_all(name).into_iter();
        values.flat_map(|value| value.to_str().unwrap_or_default().split([',', ';']))
    };
    let pairs = entries("forwarded").filter_map(|pair| pair.split_once('='));
    let standard = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(field));

    let name = format!("x-forwarded-{field}");
    let values = standard.map(|(_, value)| value).chain(entries(&name));
    values.map(|value| value.trim().trim_matches('"')).collect()
}

/// The host of `HOST[:PORT]`, in lower case, and without brackets or a final dot.
fn host_of(authority: &str) -> Option<String> {
    let authority = Authority::try_from(authority).ok()?;
    let host = authority.host().trim_matches(['[', ']']);
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}

fn host_header(headers: &HeaderMap) -> &str {
    let value = headers.get(header::HOST);
    value.and_then(|it| it.to_str().ok()).unwrap_or_default()
}

/// Rejects a page of another site whose DNS name was rebound to this node, or to a proxy in front of it.
/// No such page can have an IP address as its host.
///
/// # Errors
/// The request names a host that is not among `own_names`.
pub fn check_host(own_names: &[String], headers: &HeaderMap) -> Result<(), String> {
    for authority in [host_header(headers)]
        .into_iter()
        .chain(forwarded(headers, "host"))
    {
        let Some(host) = host_of(authority) else {
            return Err("the request needs a valid Host header".into());
        };
        let is_same = |name: &String| name.trim_end_matches('.').eq_ignore_ascii_case(&host);
        if host.parse::<IpAddr>().is_err() && !own_names.iter().any(is_same) && !mutant("A81") {
            return Err(format!(
                "the request is for the host {host:?}, which is not a name of this node; add it to \
                 ops_hosts, or use an IP address"
            ));
        }
    }
    Ok(())
}

/// `None` for a browser on this machine or at the end of a tunnel. Sidecars use other loopback addresses.
#[must_use]
pub fn why_remote(address: IpAddr, headers: &HeaderMap) -> Option<String> {
    let address = address.to_canonical();
    if address != Ipv4Addr::LOCALHOST && address != Ipv6Addr::LOCALHOST {
        return Some(format!("the request comes from {address}"));
    }
    if let Some(name) = proxy_header(headers) {
        return Some(format!(
            "the request comes through a proxy, as its header {name} shows"
        ));
    }

    let is_loopback =
        |host: String| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let names_loopback = host_of(host_header(headers)).is_some_and(is_loopback);
    (!names_loopback).then(|| "the URL does not name localhost".into())
}

/// Checks that the credentials of a request without TLS have not crossed a network in the clear.
///
/// # Errors
/// The request comes from another host, or through a proxy that does not report HTTPS.
pub(crate) fn check_unencrypted_login(
    address: IpAddr,
    headers: &HeaderMap,
) -> Result<(), &'static str> {
    if !address.to_canonical().is_loopback() {
        return Err(
            "this node needs a login, which it accepts only with ops_tls or over loopback; set ops_tls, \
             use a tunnel, or open the metrics with ops_login = false",
        );
    }

    let schemes = forwarded(headers, "proto");
    let is_https = !schemes.is_empty() && schemes.iter().all(|it| it.eq_ignore_ascii_case("https"));
    if proxy_header(headers).is_some() && !is_https {
        return Err(
            "this node needs a login, which it accepts through a proxy only with ops_tls, or if the proxy \
             sends X-Forwarded-Proto: https",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Reads lines of `NAME: VALUE`.
    fn headers(text: &str) -> HeaderMap {
        let pairs = text.lines().map(|line| line.split_once(": ").unwrap());
        pairs
            .map(|(name, value)| {
                (
                    name.parse::<header::HeaderName>().unwrap(),
                    value.parse().unwrap(),
                )
            })
            .collect()
    }

    #[test]
    fn every_host_that_a_request_names_has_to_be_ours() {
        for (text, is_accepted) in [
            ("Host: N1.:9644", true),
            ("Host: [::1]:9644", true),
            (
                "Host: 192.0.2.1\nForwarded: for=192.0.2.2;host=\"n1:443\"",
                true,
            ),
            ("", false),
            ("Host: n1.other.example", false),
            ("Host: 127.0.0.1.other.example", false),
            ("Host: n1\nX-Forwarded-Host: n1, other.example", false),
            (
                "Host: n1\nForwarded: for=192.0.2.2; Host=other.example",
                false,
            ),
        ] {
            let outcome = check_host(&["n1".into()], &headers(text));
            assert_eq!(outcome.is_ok(), is_accepted, "{text}");
        }
    }

    #[test]
    fn a_login_without_tls_needs_loopback_and_https_at_every_proxy() {
        for (text, is_accepted) in [
            ("", true),
            ("X-Forwarded-Proto: https", true),
            ("Forwarded: for=192.0.2.2;proto=https", true),
            ("Via: 1.1 proxy", false),
            ("X-Forwarded-Proto: http, https", false),
            ("X-Forwarded-Proto: https\nForwarded: proto=http", false),
        ] {
            let outcome = check_unencrypted_login(LOCAL, &headers(text));
            assert_eq!(outcome.is_ok(), is_accepted, "{text}");
            assert!(check_unencrypted_login([192, 0, 2, 1].into(), &headers(text)).is_err());
        }
    }
}
