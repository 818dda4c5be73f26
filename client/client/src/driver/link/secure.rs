//! The TLS handshake of a link, its login, and the repeated logins of KIP-368.

use std::rc::Rc;
use std::time::Duration;

use highwater_base::ErrorCode;
use highwater_security::Secret;

use super::{FIRST_READ_BYTES, Link};
use crate::ClientError;
use crate::calls::{AnswerError, Call, SaslAuthenticate, SaslHandshake};
use crate::connection::{Connection, RequestHead};
use crate::driver::signal::unless;
use crate::driver::{Reader, Runtime, Writer, on_thread};
use crate::error::NO_CREDENTIALS;
use crate::security::{ClientTls, Login, Sasl, Session};

/// A login under way. Kafka allows no other request between its steps, so it has a connection state of its
/// own, and the link's requests wait in theirs.
#[derive(Debug)]
pub(super) struct Interlude {
    /// Requests from before it that are not written yet, and how many were queued by then.
    earlier: (Vec<u8>, u64),
    /// Responses to earlier requests that have not arrived.
    pub due: usize,
    pub connection: Connection,
}

impl Interlude {
    /// Like [`Connection::take_output`]. Returns how many of the link's requests have been taken.
    pub fn take_output(&mut self, buffer: &mut Vec<u8>) -> u64 {
        self.connection.take_output(buffer);
        buffer.splice(..0, self.earlier.0.drain(..));
        self.earlier.1
    }
}

fn host_of(address: &str) -> &str {
    address
        .rsplit_once(':')
        .map_or(address, |it| it.0)
        .trim_matches(['[', ']'])
}

fn failed(why: String) -> ClientError {
    ClientError::Broker {
        subject: "login".into(),
        code: ErrorCode::SaslAuthenticationFailed,
        detail: Some(why),
    }
}

pub(super) async fn handshake(
    tls: &ClientTls,
    address: &str,
    reader: &mut impl Reader,
    writer: &mut impl Writer,
    ended: impl Future<Output = ()>,
) -> Result<Session, String> {
    const LATE: &str = "the TLS handshake timed out";
    let host = host_of(address);
    let (mut session, mut received, mut ended) =
        (tls.connect(host)?, Ok(()), std::pin::pin!(ended));
    loop {
        let written = writer
            .write_all(std::mem::take(&mut session.output), ended.as_mut())
            .await;
        received.map_err(|why| format!("the TLS handshake failed: {why}"))?;
        written.ok_or(LATE)?.0.map_err(|error| error.to_string())?;
        if !session.is_handshaking() {
            return Ok(session);
        }
        received = match reader
            .read(Vec::with_capacity(FIRST_READ_BYTES), ended.as_mut())
            .await
            .ok_or(LATE)?
        {
            (Ok(0) | Err(_), _) => {
                Err("the broker closed the connection; does this listener use TLS?".into())
            }
            (Ok(_), mut bytes) => session.receive(&mut bytes, &mut |_| {}),
        };
    }
}

impl Link {
    /// Waits until `poll` finds something in the interlude.
    async fn until<T>(&self, poll: impl Fn(&mut Interlude) -> Option<T>) -> Result<T, ClientError> {
        loop {
            let seen = self.progress.seen();
            if let Some(found) = self.interlude.borrow_mut().as_mut().and_then(&poll) {
                return Ok(found);
            }
            if let Some(error) = self.closed.borrow().clone() {
                return Err(error);
            }
            self.progress.changed_since(seen).await;
        }
    }

    async fn exchange<C: Call>(&self, call: C) -> Result<C::Answer, ClientError> {
        let (version, invalid) = (
            self.version(C::API, C::VERSION_MAX)?,
            |error: &dyn ToString| self.protocol(&error.to_string()),
        );
        let sent = self.until(|it| {
            Some(
                it.connection
                    .send(RequestHead::new(C::API, version), 0, |out| {
                        call.encode(version, out)
                    }),
            )
        });
        sent.await?.map_err(|error| invalid(&error))?;
        self.output.notify();
        let response = self
            .until(|it| it.connection.poll_response().transpose())
            .await?;
        call.decode(version, &response.map_err(|error| invalid(&error))?.body)
            .map_err(|error| match error {
                AnswerError::Refused(error) => error,
                error => invalid(&error),
            })
    }

    /// Another thread waits for the KDC or the issuer, while this one serves its links.
    async fn begin_login<R: Runtime>(&self, sasl: &Sasl) -> Result<(Login, Secret), ClientError> {
        if !sasl.needs_another_server() {
            return Login::begin_fresh("", sasl).map_err(failed);
        }
        // Producers and consumers retry after this error, and so outlast an outage.
        let unavailable = |why| ClientError::Connect {
            address: self.address.clone(),
            reason: format!("{NO_CREDENTIALS}: {why}"),
        };
        let (host, sasl) = (host_of(&self.address).to_owned(), sasl.clone());
        // The KDC and the issuer have timeouts.
        on_thread::<R, _>("login", move || Login::begin_fresh(&host, &sasl))
            .await
            .map_err(|error| unavailable(error.to_string()))?
            .map_err(unavailable)
    }

    async fn authenticate(
        &self,
        sasl: &Sasl,
        (mut login, mut message): (Login, Secret),
    ) -> Result<u64, ClientError> {
        self.exchange(SaslHandshake(sasl.mechanism())).await?;

        loop {
            let (reply, lifetime_ms) = self.exchange(SaslAuthenticate(message)).await?;
            match login.receive(&reply).map_err(failed)? {
                Some(next) => message = next,
                None => return Ok(lifetime_ms),
            }
        }
    }

    /// Returns the lifetime of the session in milliseconds, or 0.
    async fn log_in<R: Runtime>(
        &self,
        sasl: &Sasl,
        client_id: &str,
        timeout: Duration,
    ) -> Result<u64, ClientError> {
        let begun = self.begin_login::<R>(sasl).await?;
        let mut earlier = (Vec::new(), self.queued.get());
        self.connection.borrow_mut().take_output(&mut earlier.0);
        let due = self.connection.borrow().outstanding();
        self.interlude.replace(Some(Interlude {
            earlier,
            due,
            connection: Connection::new(client_id),
        }));
        self.until(|it| (it.due == 0).then_some(())).await?;
        let late = ClientError::Timeout {
            what: "the login",
            timeout_ms: timeout.as_millis() as u64,
        };
        let lifetime_ms = R::timeout(timeout, self.authenticate(sasl, begun))
            .await
            .ok_or(late)??;
        self.interlude.take();
        self.output.notify();
        Ok(lifetime_ms)
    }

    /// Logs in now, and again after four fifths of each session.
    pub(super) async fn stay_logged_in<R: Runtime>(
        self: &Rc<Self>,
        sasl: &Sasl,
        client_id: &str,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        let mut lifetime_ms = self.log_in::<R>(sasl, client_id, timeout).await?;
        let (link, sasl, client_id) = (Rc::clone(self), sasl.clone(), client_id.to_owned());
        R::spawn(async move {
            while lifetime_ms > 0
                && unless(
                    link.ended(),
                    R::sleep(Duration::from_millis(lifetime_ms.min(u32::MAX.into())) * 4 / 5),
                )
                .await
                .is_some()
            {
                match link.log_in::<R>(&sasl, &client_id, timeout).await {
                    Ok(next_ms) => lifetime_ms = next_ms,
                    Err(error) => return link.lost(error.to_string()),
                }
            }
        });
        Ok(())
    }
}
