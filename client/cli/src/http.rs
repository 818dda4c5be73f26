//! HTTP requests, to operations endpoints and to token issuers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use highwater_cli_base::arguments::Connect;
use highwater_client::ClientError;
use highwater_client::address::Address;
use highwater_client::security::{Sasl, Security};
use ureq::Agent;

pub use highwater_cli_base::http::{agent, tls_config};
use ureq::http::StatusCode;

const OPS_TIMEOUT: Duration = Duration::from_secs(2);
const OPS_PORT: u16 = 9644;

/// An operations endpoint as an argument. It keeps `http://` or `https://`, and gets the default port.
pub(crate) fn ops_address(text: &str) -> Result<String, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let address = Address::parse(rest.trim_end_matches('/'), OPS_PORT)?;
    match &*scheme.to_ascii_lowercase() {
        "" => Ok(address.to_string()),
        scheme @ ("http" | "https") => Ok(format!("{scheme}://{address}")),
        _ => Err("an operations endpoint has the scheme http:// or https://, or none".into()),
    }
}

/// How to log in at operations endpoints.
#[derive(Clone, Debug, Args)]
pub struct OpsLogin {
    /// Client properties with a password or a token for the operations endpoints, which take neither
    /// certificates nor Kerberos. Default: the login for the brokers.
    #[arg(long, value_name = "FILE")]
    ops_config: Option<PathBuf>,
}

impl OpsLogin {
    /// `of_brokers` is what the command uses for the Kafka protocol.
    pub(crate) fn client(&self, of_brokers: &Security) -> Result<OpsClient, ClientError> {
        if self.ops_config.is_none() {
            return Ok(OpsClient::new(of_brokers));
        }
        let connect = Connect {
            command_config: self.ops_config.clone(),
            ..Connect::default()
        };
        Ok(OpsClient::new(&connect.target()?.1))
    }
}

/// Where an endpoint that listens on `listener` is reached, of a broker that clients reach at `host`.
fn address_of(listener: &str, host: &str) -> Option<String> {
    Some(match listener.rsplit_once(':')? {
        ("0.0.0.0" | "[::]", port) if host.contains(':') => format!("[{host}]:{port}"),
        ("0.0.0.0" | "[::]", port) => format!("{host}:{port}"),
        _ => listener.to_string(),
    })
}

/// Some hosts let a socket be bound to any address, so this also asks which source address the kernel
/// chooses for it. Connecting a datagram socket sends nothing.
fn is_on_this_machine(ip: IpAddr) -> bool {
    let source = || {
        UdpSocket::bind((ip, 0))?;
        let any: IpAddr = if ip.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((ip, OPS_PORT))?;
        socket.local_addr()
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}

/// The loopback address of that endpoint, if it has one and the broker is on this machine. For a broker
/// elsewhere, any user of this machine could be listening there.
fn loopback_of(listener: &str, host: &str) -> Option<SocketAddr> {
    let mut address: SocketAddr = listener.parse().ok()?;
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }

    let mut broker = (host, 0).to_socket_addrs().ok()?;
    (address.ip().is_loopback() && broker.all(|it| is_on_this_machine(it.ip()))).then_some(address)
}

/// Reaches operations endpoints with the credentials of a Kafka client.
#[derive(Clone, Debug)]
pub(crate) struct OpsClient {
    agent: Result<Agent, String>,
    security: Security,
    /// By endpoint: the loopback address at which it may get credentials without TLS.
    loopbacks: BTreeMap<String, SocketAddr>,
}

impl OpsClient {
    fn new(security: &Security) -> OpsClient {
        OpsClient {
            agent: agent(
                security.tls.as_ref().and_then(|it| it.authorities()),
                OPS_TIMEOUT,
            ),
            security: security.clone(),
            loopbacks: BTreeMap::new(),
        }
    }

    /// Returns the address of an endpoint that listens on `listener`, of a broker at `host`.
    pub fn add_advertised(&mut self, listener: &str, host: &str) -> Option<String> {
        let address = address_of(listener, host)?;
        if self.security.sasl.is_some()
            && let Some(loopback) = loopback_of(listener, host)
        {
            self.loopbacks.insert(address.clone(), loopback);
        }
        Some(address)
    }

    /// Takes an address that the user has named. One on loopback is a node or the user's own tunnel.
    pub fn add_named(&mut self, address: &str) {
        let resolved = address.trim_start_matches("http://").to_socket_addrs();
        let loopbacks = resolved
            .into_iter()
            .flatten()
            .filter(|it| it.ip().is_loopback());
        if let Some(loopback) = loopbacks.min_by_key(SocketAddr::is_ipv6) {
            self.loopbacks.insert(address.to_owned(), loopback);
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
            Some(Sasl::ClientCredentials(source)) => request.header(
                "Authorization",
                [b"Bearer ", source.token()?.expose()].concat(),
            ),
            Some(_) | None => request,
        };
        request
            .call()
            .and_then(|mut it| Ok((it.status(), it.body_mut().read_to_vec()?)))
            .map_err(|error| error.to_string())
    }

    /// Sends credentials only over loopback, and only if the endpoint rejects a request without them.
    fn get_without_tls(&self, address: &str, path: &str) -> Result<(StatusCode, Vec<u8>), String> {
        let host = address.trim_start_matches("http://");
        let response = self.call(&format!("http://{host}{path}"), None)?;
        let is_rejected = matches!(response.0, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        match (self.loopbacks.get(address), &self.security.sasl) {
            (Some(loopback), Some(sasl)) if is_rejected => {
                self.call(&format!("http://{loopback}{path}"), Some(sasl))
            }
            _ => Ok(response),
        }
    }

    /// The endpoint may lack TLS although the listener has it. An address with a scheme is tried with that
    /// scheme alone.
    pub fn get(&self, address: &str, path: &str) -> Result<(StatusCode, Vec<u8>), String> {
        let open = || self.get_without_tls(address, path);
        match address.split_once("://") {
            Some(("https", _)) => {
                return self.call(&format!("{address}{path}"), self.security.sasl.as_ref());
            }
            Some(_) => return open(),
            None => {}
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broker_on_this_machine_gets_credentials_over_loopback() {
        let loopback = "127.0.0.1:9644".parse().ok();
        assert_eq!(loopback_of("0.0.0.0:9644", "127.0.0.2"), loopback);
        assert_eq!(loopback_of("127.0.0.1:9644", "192.0.2.1"), None);
        assert_eq!(loopback_of("192.0.2.1:9644", "127.0.0.1"), None);
    }

    #[test]
    fn an_endpoint_gets_the_default_port_and_keeps_its_scheme() {
        assert_eq!(ops_address("a").as_deref(), Ok("a:9644"));
        assert_eq!(ops_address("HTTPS://a:1/").as_deref(), Ok("https://a:1"));
        for wrong in ["SSL://a:1", "http://a:1/metrics", "9644"] {
            assert!(ops_address(wrong).is_err(), "{wrong}");
        }
    }
}
