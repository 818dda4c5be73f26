//! The client's side of a SASL exchange. Only its beginning can wait, for a ticket or a token.

use highwater_security::Secret;
#[cfg(feature = "kerberos")]
use highwater_security::kerberos;
use highwater_security::sasl::{encode_bearer, encode_plain};
#[cfg(feature = "scram")]
use highwater_security::scram;

use crate::security::Sasl;

#[derive(Debug)]
enum Awaited {
    #[cfg(feature = "scram")]
    Challenge(scram::Client, Secret),
    /// The broker's last message has to be this.
    Last(Secret),
    #[cfg(feature = "kerberos")]
    Kerberos(kerberos::Client),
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
        Login::begin_with("", sasl, random)
    }

    /// The same with the broker's host name, which Kerberos needs.
    ///
    /// # Errors
    /// There is no token or ticket.
    #[cfg_attr(
        not(all(feature = "kerberos", feature = "scram")),
        expect(unused_variables)
    )]
    pub fn begin_with(host: &str, sasl: &Sasl, random: &Secret) -> Result<(Login, Secret), String> {
        let message = match sasl {
            #[cfg(feature = "scram")]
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
            #[cfg(feature = "kerberos")]
            Sasl::Gssapi(settings) => {
                let mut client = kerberos::Client::new(settings.initiate(host)?);
                let ticket = client.receive(&[])?.unwrap_or_default();
                return Ok((Login(Awaited::Kerberos(client)), Secret::new(ticket)));
            }
            Sasl::Plain { user, password } => encode_plain(user, password),
            #[cfg(feature = "oauth")]
            Sasl::ClientCredentials(source) => encode_bearer(&source.token()?),
            Sasl::OauthBearer(source) => encode_bearer(&source()?),
        };
        Ok((Login(Awaited::Last(Secret::default())), message))
    }

    /// [`Login::begin_with`] with randomness from the system, which only SCRAM needs.
    #[cfg(feature = "driver")]
    pub(crate) fn begin_fresh(host: &str, sasl: &Sasl) -> Result<(Login, Secret), String> {
        #[cfg(feature = "scram")]
        let random = Secret::random();
        #[cfg(not(feature = "scram"))]
        let random = Secret::default();
        Login::begin_with(host, sasl, &random)
    }

    /// Returns the reply to the broker's message; `None` when the login is complete.
    ///
    /// # Errors
    /// The broker rejects the token, or does not have the credential.
    pub fn receive(&mut self, message: &[u8]) -> Result<Option<Secret>, String> {
        match &mut self.0 {
            #[cfg(feature = "kerberos")]
            Awaited::Kerberos(client) => Ok(client.receive(message)?.map(Secret::new)),
            #[cfg(feature = "scram")]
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
