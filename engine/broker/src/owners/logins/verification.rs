//! Has other threads verify passwords, tokens and tickets, and parks the tokens that wait for keys.

use std::sync::Arc;

use highwater_base::Now;
use highwater_port::ConnectionId;
use highwater_security::Secret;
use highwater_security::kerberos::{self, Progress};
use highwater_security::sasl::{LoginError, decode_bearer};
use highwater_security::scram::WRONG_PASSWORD;
use highwater_security::token::{KEY_POLL_MS, KeyWait, TokenError};

use super::{Login, VERIFYING_MAX};
use crate::base::caller::{Exchange, Verified};
use crate::base::message::Message;
use crate::base::request::Request;

/// Tokens of one core that wait for their issuers' keys. They take no place of those that can be verified.
const PARKED_MAX: usize = 128;

/// A login that waits for the keys of its token's issuer.
#[derive(Debug)]
pub(super) struct ParkedToken {
    request: Request,
    message: Secret,
    wait: KeyWait,
}

impl Login<'_> {
    pub(super) fn verify_password(&mut self, verified: Verified, password: Secret) {
        let credential = self.core.credential_or_decoy(&verified.user, None);
        self.state.verifying += 1;
        self.out.offload(move || {
            let result = credential
                .accepts(&password)
                .then(Vec::new)
                .ok_or(WRONG_PASSWORD.into());
            Message::Verified(Box::new(Verified {
                result,
                credential: Some(credential),
                ..verified
            }))
        });
    }

    pub(super) fn verify_token(
        &mut self,
        now: Now,
        mut verified: Verified,
        message: Secret,
        waited: Option<KeyWait>,
    ) {
        let tokens = Arc::clone(&self.core.node.security.tokens);
        self.state.verifying += 1;
        self.out.offload(move || {
            let found = decode_bearer(message.expose())
                .map_err(TokenError::from)
                .and_then(|(id, token)| tokens.verify(&token, id.as_deref(), now.wall_ms, waited));
            match found {
                Ok(holder) => {
                    verified.user = holder.user;
                    verified.groups = holder.groups;
                    verified.lifetime_ms = Some(holder.left_ms.min(u32::MAX.into()));
                    verified.result = Ok(Vec::new());
                }
                Err(TokenError::Failed(error)) => verified.result = Err(error),
                Err(TokenError::AwaitsKeys(wait)) => verified.awaits_keys = Some((wait, message)),
            }
            Message::Verified(Box::new(verified))
        });
    }

    fn park(&mut self, now: Now, token: ParkedToken) {
        if self.state.parked.len() >= PARKED_MAX {
            return self.end_unchecked(
                now,
                token.request.connection,
                "too many logins wait for oauth_keys",
            );
        }
        self.state.parked.push(token);
        self.state
            .poll_at_ns
            .get_or_insert(now.plus_ms(KEY_POLL_MS));
    }

    #[cold]
    pub(super) fn poll_parked(&mut self, now: Now) {
        self.state.poll_at_ns = None;
        for token in std::mem::take(&mut self.state.parked) {
            // The client may have left in the meantime.
            if !self.is_verifying(token.request.connection) {
                continue;
            }
            if token.wait.is_due(now.wall_ms) && self.state.verifying < VERIFYING_MAX {
                self.verify_token(
                    now,
                    Verified::of(token.request),
                    token.message,
                    Some(token.wait),
                );
            } else {
                self.park(now, token);
            }
        }
    }

    pub(super) fn verify_ticket(
        &mut self,
        mut verified: Verified,
        server: Option<Box<kerberos::Server>>,
        message: &[u8],
    ) {
        let service = self
            .core
            .node
            .security
            .kerberos
            .clone()
            .expect("the listener offers GSSAPI");
        let message = message.to_vec();
        self.state.verifying += 1;
        self.out.offload(move || {
            let server = server.map_or_else(
                || service.acceptor.accept().map(kerberos::Server::new),
                |it| Ok(*it),
            );
            verified.result = server.map_err(LoginError::Unchecked).and_then(|it| {
                match it.receive(&message)? {
                    Progress::Challenge(server, token) => {
                        verified.pending = Some(server);
                        Ok(token)
                    }
                    Progress::Authenticated { principal } => {
                        verified.user = service.rules.apply(&principal)?;
                        Ok(Vec::new())
                    }
                }
            });
            Message::Verified(Box::new(verified))
        });
    }

    fn is_verifying(&self, id: ConnectionId) -> bool {
        let connection = self.core.connections.get(id);
        connection.is_some_and(|it| matches!(it.caller.exchange, Exchange::Verifying))
    }

    /// Another thread has checked a password, a token or a ticket.
    pub fn verified(&mut self, now: Now, verified: Verified) {
        self.state.verifying -= 1;
        let request = verified.request;
        if !self.is_verifying(request.connection) {
            return;
        }

        match verified {
            Verified {
                awaits_keys: Some((wait, message)),
                ..
            } => {
                self.park(
                    now,
                    ParkedToken {
                        request,
                        message,
                        wait,
                    },
                );
            }
            Verified {
                pending: Some(server),
                result: Ok(challenge),
                ..
            } => {
                self.core.caller(request.connection).exchange = Exchange::Kerberos(server);
                self.reply(&request, Ok((&challenge, 0)));
                self.core.resume_deferred(request.connection, self.out);
            }
            _ => self.conclude(now, verified),
        }
    }
}
