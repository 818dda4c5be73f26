//! Addresses as people write them: `[PROTOCOL://]HOST[:PORT]`.

use std::fmt;
use std::net::Ipv6Addr;

use highwater_security::sasl::Protocol;

/// The port of a broker whose address has none.
pub const BROKER_PORT: u16 = 9092;

/// A host and a port. It is displayed as `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Address {
    /// The protocol that was written before the host.
    pub protocol: Option<Protocol>,
    /// An IPv6 address has no brackets here.
    pub host: String,
    pub port: u16,
}

fn is_ipv6(host: &str) -> bool {
    let (address, zone) = host.split_once('%').unwrap_or((host, "0"));
    address.parse::<Ipv6Addr>().is_ok() && is_name(zone)
}

fn is_name(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    host.bytes().all(is_allowed) && !host.is_empty()
}

fn host_and_port(text: &str, default_port: u16) -> Option<(&str, u16)> {
    if let Some((host, rest)) = text.strip_prefix('[').and_then(|it| it.split_once(']')) {
        let port = match rest {
            "" => default_port,
            _ => rest.strip_prefix(':')?.parse().ok()?,
        };
        return is_ipv6(host).then_some((host, port));
    }
    match text
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse()))
    {
        Some((host, Ok(port))) if is_name(host) || is_ipv6(host) => Some((host, port)),
        // A number alone is a port, which the resolver would take for an IPv4 address.
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => None,
        _ => (is_name(text) || is_ipv6(text)).then_some((text, default_port)),
    }
}

impl Address {
    /// # Errors
    /// The scheme is no Kafka protocol, or the host or the port is invalid.
    pub fn parse(text: &str, default_port: u16) -> Result<Address, String> {
        if text.contains('@') {
            return Err("an address takes no user or password; write HOST or HOST:PORT".into());
        }
        let (protocol, rest) = match text.trim().split_once("://") {
            Some((scheme, rest)) => {
                let protocol = Protocol::named(scheme).ok_or_else(|| {
                    format!("{text:?} has the unknown scheme {scheme:?}; write HOST or HOST:PORT")
                })?;
                (Some(protocol), rest.trim_end_matches('/'))
            }
            None => (None, text.trim()),
        };
        let (host, port) = host_and_port(rest, default_port).ok_or_else(|| {
            format!(
                "{text:?} is not an address; write HOST or HOST:PORT, for example \
                 127.0.0.1:{default_port}"
            )
        })?;
        Ok(Address {
            protocol,
            host: host.to_owned(),
            port,
        })
    }

    /// The brokers of a list that is separated by commas or spaces.
    ///
    /// # Errors
    /// The list is empty, or an address is invalid.
    pub fn parse_brokers(list: &str) -> Result<Vec<Address>, String> {
        let words = list.split(',').flat_map(str::split_whitespace);
        let addresses: Vec<Address> = words
            .map(|word| Address::parse(word, BROKER_PORT))
            .collect::<Result<_, _>>()?;
        if addresses.is_empty() {
            return Err(format!(
                "{list:?} names no broker; name it as HOST:PORT, for example 127.0.0.1:9092"
            ));
        }
        Ok(addresses)
    }
}

/// Rejects a broker whose scheme asks for TLS or SASL that `security` lacks.
#[cfg(feature = "driver")]
pub(crate) fn check_schemes(
    list: &str,
    security: &crate::security::Security,
) -> Result<(), String> {
    for address in Address::parse_brokers(list)? {
        let missing = match address.protocol {
            Some(Protocol { has_tls: true, .. }) if security.tls.is_none() => "TLS",
            Some(Protocol { has_sasl: true, .. }) if security.sasl.is_none() => "SASL",
            Some(_) | None => continue,
        };
        return Err(format!(
            "the scheme of {address} asks for {missing}; set security.protocol to match it"
        ));
    }
    Ok(())
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port, .. } = self;
        if host.contains(':') {
            write!(out, "[{host}]:{port}")
        } else {
            write!(out, "{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn an_address_gets_the_default_port_and_loses_its_scheme() {
        for (text, wanted) in [
            ("a", "a:9092"),
            ("10.0.0.1", "10.0.0.1:9092"),
            ("b.c:65535", "b.c:65535"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("::1:19092", "[::1]:19092"),
            ("[fe80::1%eth0]:1", "[fe80::1%eth0]:1"),
            ("PLAINTEXT://a:1", "a:1"),
            ("sasl_ssl://a/", "a:9092"),
        ] {
            assert_eq!(
                Address::parse(text, BROKER_PORT).unwrap().to_string(),
                wanted
            );
        }
    }

    #[test]
    fn a_wrong_address_is_explained_without_its_password() {
        for wrong in [
            "",
            ",",
            "a:",
            ":1",
            "a:65536",
            "a:port",
            "9092",
            "http://a:1",
            "SSL://",
            "a:1;b:1",
            "[a]:1",
            "\"a:1\"",
            "SSL://me:secret@a:1",
        ] {
            let error = Address::parse_brokers(wrong).expect_err(wrong);
            assert!(
                error.contains("HOST:PORT") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_displayed_address_parses_to_itself() {
        let pieces = ["a", "1", ":", "::", "[", "]", "%", ".", "SSL://", "/"];
        let mut random = Prng::new(1);
        for _ in 0..20_000 {
            let text: String = (0..=random.below(6))
                .map(|_| pieces[random.below(10) as usize])
                .collect();
            if let Ok(address) = Address::parse(&text, 1) {
                let again = Address::parse(&address.to_string(), 2).expect(&text);
                assert_eq!(
                    (again.host, again.port),
                    (address.host, address.port),
                    "{text}"
                );
            }
        }
    }
}
