//! The SASL mechanism GSSAPI (RFC 4752), over the contexts of a library.
//!
//! ```text
//! client: ticket          nothing          signed choice of a layer
//! server:        proof            signed offer of layers          nothing
//! ```
//!
//! The proof and its reply are left out unless the client asks for mutual authentication; Java does not.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use highwater_base::mutants::mutant;

use crate::sasl::LoginError;

/// As in Kafka, only TLS protects later messages. The size of their buffer has to be 0 then.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];
const NEEDS_LAYER: &str = "the other end requires a SASL security layer; use SASL_SSL instead";

/// What a token has led to.
#[derive(Debug)]
pub struct Step {
    pub token: Vec<u8>,
    pub is_complete: bool,
    /// The client's principal, once a server's context is complete.
    pub client: String,
}

/// A security context of GSSAPI. Errors are the library's texts.
pub trait Context: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Takes the other end's token.
    fn step(&mut self, token: &[u8]) -> Result<Step, String>;
    /// `GSS_Wrap` without confidentiality.
    fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;
    /// `GSS_Unwrap`.
    fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, String>;
    /// Whether a server's last step has failed because of its own keytab or replay cache.
    fn has_local_fault(&self) -> bool {
        false
    }
}

/// Has the keys of a service.
pub trait Acceptor: Debug + Send + Sync {
    /// The context for one login.
    fn accept(&self) -> Result<Box<dyn Context>, String>;
}

/// RFC 4752, 3.1. The size is ignored, because no layer will use a buffer.
fn check_offer(offer: &[u8]) -> Result<(), &'static str> {
    match offer {
        [layers, _, _, _] if layers & NO_LAYER[0] != 0 => Ok(()),
        [_, _, _, _] => Err(NEEDS_LAYER),
        _ => Err("the offer of SASL security layers is malformed"),
    }
}

/// RFC 4752, 3.2. As in Kafka, the authorization id at the end has no effect: stock clients send various
/// names.
fn check_choice(choice: &[u8]) -> Result<(), &'static str> {
    match choice {
        [layer, _, _, _, ..] if *layer == NO_LAYER[0] => Ok(()),
        [_, _, _, _, ..] => Err(NEEDS_LAYER),
        _ => Err("the choice of a SASL security layer is malformed"),
    }
}

/// The broker's side of one login.
#[derive(Debug)]
pub struct Server {
    context: Box<dyn Context>,
    client: Option<String>,
    has_offered: bool,
}

/// What a client's message has led to.
#[derive(Debug)]
pub enum Progress {
    Challenge(Box<Server>, Vec<u8>),
    Authenticated { principal: String },
}

impl Server {
    /// Before the client's first message.
    #[must_use]
    pub fn new(context: Box<dyn Context>) -> Server {
        Server {
            context,
            client: None,
            has_offered: false,
        }
    }

    /// # Errors
    /// Why the login fails, for the log.
    pub fn receive(mut self, message: &[u8]) -> Result<Progress, LoginError> {
        match self.client {
            Some(principal) if self.has_offered => {
                if !mutant("I08") {
                    check_choice(&self.context.verify(message)?)?;
                }
                return Ok(Progress::Authenticated { principal });
            }
            Some(_) => {}
            None => {
                let step = match self.context.step(message) {
                    Err(why) if self.context.has_local_fault() && !mutant("I44") => {
                        return Err(LoginError::Unchecked(why));
                    }
                    step => step?,
                };
                // Kerberos needs one round. The library asks for more after a token of another mechanism.
                if !step.is_complete {
                    return Err("the message is no Kerberos ticket".into());
                }
                self.client = Some(step.client);
                if !step.token.is_empty() {
                    return Ok(Progress::Challenge(self.into(), step.token));
                }
            }
        }
        self.has_offered = true;
        let offer = self
            .context
            .sign(&NO_LAYER)
            .map_err(LoginError::Unchecked)?;
        Ok(Progress::Challenge(self.into(), offer))
    }
}

/// The client's side of one login.
#[derive(Debug)]
pub struct Client {
    context: Box<dyn Context>,
    is_established: bool,
    has_chosen: bool,
}

impl Client {
    /// Its first message is its reply to an empty one.
    #[must_use]
    pub fn new(context: Box<dyn Context>) -> Client {
        Client {
            context,
            is_established: false,
            has_chosen: false,
        }
    }

    /// Returns the reply; `None` when the login is complete.
    ///
    /// # Errors
    /// There is no ticket for the broker, or the broker does not have its key.
    pub fn receive(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, String> {
        if !self.is_established {
            let step = self.context.step(message)?;
            self.is_established = step.is_complete;
            return Ok(Some(step.token));
        }
        if self.has_chosen {
            return Ok(None);
        }
        check_offer(&self.context.verify(message)?)?;
        self.has_chosen = true;
        self.context.sign(&NO_LAYER).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_can_choose_only_the_offered_layer() {
        for layers in 0..=u8::MAX {
            assert_eq!(check_choice(&[layers, 1, 0, 0, b'a']).is_ok(), layers == 1);
        }
        assert!(check_choice(&[1, 0, 0]).is_err());
    }

    #[test]
    fn an_offer_has_four_bytes_and_may_include_other_layers() {
        assert_eq!(check_offer(&[7, 1, 0, 0]), Ok(()));
        for offer in [&[6, 1, 0, 0][..], &[1, 0, 0], &[1, 0, 0, 0, 0]] {
            assert!(check_offer(offer).is_err(), "{offer:?}");
        }
    }
}
