//! The two requests of a login.

use highwater_security::Secret;
use highwater_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use highwater_wire::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use highwater_wire::{ApiKey, EncodeError};

use crate::ClientError;
use crate::calls::{AnswerError, Call};

/// Chooses the mechanism.
#[derive(Clone, Debug)]
pub struct SaslHandshake(pub &'static str);

impl Call for SaslHandshake {
    const API: ApiKey = ApiKey::SaslHandshake;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        SaslHandshakeRequest { mechanism: self.0 }.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = SaslHandshakeResponse::parse(version, body)?;
        let detail = match Vec::from_iter(response.mechanisms).join(", ") {
            names if names.is_empty() => "the listener has no SASL; check security.protocol".into(),
            names => format!("the listener offers {names}"),
        };
        Ok(ClientError::check(
            self.0,
            response.error_code,
            Some(&detail),
        )?)
    }
}

/// Sends one message. The answer is the broker's, with the session's lifetime in milliseconds or 0.
#[derive(Clone, Debug)]
pub struct SaslAuthenticate(pub Secret);

impl Call for SaslAuthenticate {
    const API: ApiKey = ApiKey::SaslAuthenticate;
    type Answer = (Vec<u8>, u64);

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        SaslAuthenticateRequest {
            auth_bytes: self.0.expose(),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = SaslAuthenticateResponse::parse(version, body)?;
        ClientError::check("login", response.error_code, response.error_message)?;
        Ok((
            response.auth_bytes.to_vec(),
            response.session_lifetime_ms.max(0) as u64,
        ))
    }
}
