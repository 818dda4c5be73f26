//! Protocols, mechanisms, and the one client message of PLAIN (RFC 4616) and of OAUTHBEARER (RFC 7628).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::{NAME_BYTES_MAX, Secret};

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protocol {
    pub has_tls: bool,
    pub has_sasl: bool,
}

impl Protocol {
    /// For messages.
    pub const ALLOWED: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";

    /// Case does not matter.
    #[must_use]
    pub fn named(name: &str) -> Option<Protocol> {
        let (has_tls, has_sasl) = match &*name.to_ascii_uppercase() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => return None,
        };
        Some(Protocol { has_tls, has_sasl })
    }
}

/// The hash function of SCRAM, with Kafka's number of its mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hash {
    Sha256 = 1,
    Sha512 = 2,
}

impl Hash {
    /// Both.
    pub const ALL: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

    /// The function with this number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Hash> {
        Hash::ALL.into_iter().find(|it| *it as i8 == code)
    }
}

/// Kafka's `sasl.mechanism`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Scram(Hash),
    Plain,
    OauthBearer,
    Gssapi,
}

impl Mechanism {
    /// For messages.
    pub const ALLOWED: &str = "SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or GSSAPI";
    /// Every mechanism.
    pub const ALL: [Mechanism; 5] = [
        Mechanism::Scram(Hash::Sha256),
        Mechanism::Scram(Hash::Sha512),
        Mechanism::Plain,
        Mechanism::OauthBearer,
        Mechanism::Gssapi,
    ];

    /// Its name on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Mechanism::Plain => "PLAIN",
            Mechanism::OauthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => "GSSAPI",
        }
    }

    /// Case does not matter.
    #[must_use]
    pub fn named(name: &str) -> Option<Mechanism> {
        Mechanism::ALL
            .into_iter()
            .find(|it| it.name().eq_ignore_ascii_case(name))
    }
}

/// Why a login failed. It is a constant, so it cannot quote a secret.
pub type Failure = &'static str;

/// Why a login has no principal. The text is for the node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The credentials are wrong. Clients treat that as final.
    Rejected(String),
    /// The node cannot check the credentials at present. The client has to get an outcome that it retries.
    Unchecked(String),
}

impl From<String> for LoginError {
    fn from(why: String) -> LoginError {
        LoginError::Rejected(why)
    }
}

impl From<&str> for LoginError {
    fn from(why: &str) -> LoginError {
        LoginError::Rejected(why.to_owned())
    }
}

impl From<LoginError> for String {
    fn from(error: LoginError) -> String {
        let (LoginError::Rejected(why) | LoginError::Unchecked(why)) = error;
        why
    }
}

pub(crate) const MALFORMED: Failure = "the SASL message is malformed";
pub(crate) const OTHER_IDENTITY: Failure = "the authorization id differs from the user";

pub(crate) fn text(message: &[u8]) -> Result<&str, Failure> {
    std::str::from_utf8(message).map_err(|_| MALFORMED)
}

/// Decodes a `saslname` of RFC 5802.
pub(crate) fn unescape(name: &str) -> Result<String, Failure> {
    let is_valid = name
        .split('=')
        .skip(1)
        .all(|it| it.starts_with("2C") || it.starts_with("3D"));
    let name = name.replace("=2C", ",").replace("=3D", "=");
    (is_valid && (1..=NAME_BYTES_MAX).contains(&name.len()))
        .then_some(name)
        .ok_or(MALFORMED)
}

/// Returns the authorization id of a GS2 header, and what follows the header.
pub(crate) fn split_header(message: &str) -> Result<(Option<String>, &str), Failure> {
    let rest = message
        .strip_prefix("n,")
        .or_else(|| message.strip_prefix("y,"));
    match rest.and_then(|it| it.split_once(',')).ok_or(MALFORMED)? {
        ("", rest) => Ok((None, rest)),
        (id, rest) => Ok((
            Some(unescape(id.strip_prefix("a=").ok_or(MALFORMED)?)?),
            rest,
        )),
    }
}

/// What a client sends for PLAIN.
#[must_use]
pub fn encode_plain(user: &str, password: &Secret) -> Secret {
    Secret::new([b"\0", user.as_bytes(), b"\0", password.expose()].concat())
}

/// Returns the user and the password.
///
/// # Errors
/// The message is malformed, or asks to act as another user.
pub fn decode_plain(message: &[u8]) -> Result<(String, Secret), Failure> {
    match Vec::from_iter(text(message)?.splitn(4, '\0'))[..] {
        [id, user, _] if !id.is_empty() && id != user => Err(OTHER_IDENTITY),
        [_, user, password]
            if (1..=NAME_BYTES_MAX).contains(&user.len()) && !password.is_empty() =>
        {
            Ok((user.to_owned(), Secret::new(password)))
        }
        _ => Err(MALFORMED),
    }
}

/// What a client sends for OAUTHBEARER.
#[must_use]
pub fn encode_bearer(token: &Secret) -> Secret {
    Secret::new([b"n,,\x01auth=Bearer ", token.expose(), b"\x01\x01"].concat())
}

/// Returns the authorization id and the token. Extensions (KIP-342) are ignored.
///
/// # Errors
/// The message is malformed.
pub fn decode_bearer(message: &[u8]) -> Result<(Option<String>, Secret), Failure> {
    let (id, rest) = split_header(text(message)?)?;
    let value = rest.split('\x01').find_map(|it| it.strip_prefix("auth="));
    match value.and_then(|it| it.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok((id, Secret::new(token.trim())))
        }
        _ => Err(MALFORMED),
    }
}

/// The user and the password of HTTP's basic authentication, from their Base64.
#[must_use]
pub fn decode_basic(encoded: &[u8]) -> Option<(String, Secret)> {
    let pair = Secret::new(STANDARD.decode(encoded.trim_ascii()).ok()?);
    let (user, password) = text(pair.expose()).ok()?.split_once(':')?;
    (user.len() <= NAME_BYTES_MAX).then(|| (user.to_owned(), Secret::new(password)))
}
