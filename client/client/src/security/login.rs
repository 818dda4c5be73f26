//! The client's side of a SASL exchange, without I/O.

use highwater_security::sasl::{encode_bearer, encode_plain};
use highwater_security::{Secret, scram};

use crate::security::Sasl;

#[derive(Debug)]
enum Awaited {
    Challenge(scram::Client, Secret),
    /// The broker's last message has to be this.
    Last(Secret),
}

/// One login.
#[derive(Debug)]
pub struct Login(Awaited);

impl Login {
    /// Returns the first message. `random` is fresh.
    ///
    /// # Errors
    /// There is no token.
    pub fn begin(sasl: &Sasl, random: &Secret) -> Result<(Login, Secret), String> {
        let message = match sasl {
            Sasl::Scram {
                hash,
                user,
                password,
            } => {
                let (client, message) = scram::Client::begin(*hash, user, random);
                return Ok((
                    Login(Awaited::Challenge(client, password.clone())),
                    Secret::new(message),
                ));
            }
            Sasl::Plain { user, password } => encode_plain(user, password),
            Sasl::OauthBearer(source) => encode_bearer(&source()?),
        };
        Ok((Login(Awaited::Last(Secret::default())), message))
    }

    /// Returns the reply to the broker's message; `None` when the login is complete.
    ///
    /// # Errors
    /// The broker rejects the token, or does not have the credential.
    pub fn receive(&mut self, message: &[u8]) -> Result<Option<Secret>, String> {
        match &self.0 {
            Awaited::Challenge(client, password) => {
                let (reply, expected) = client.respond(message, password)?;
                self.0 = Awaited::Last(expected);
                Ok(Some(Secret::new(reply)))
            }
            Awaited::Last(expected) if *expected == Secret::new(message) => Ok(None),
            Awaited::Last(expected) if expected.expose().is_empty() => {
                Err(String::from_utf8_lossy(message).into())
            }
            Awaited::Last(_) => Err("the broker could not prove that it has the credential".into()),
        }
    }
}
