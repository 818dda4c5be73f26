//! One live connection to a broker: a socket, a task that reads it and one that writes it.
//!
//! Requests may be sent at any time and are answered in order. The first failure (the peer closes,
//! bytes make no sense, an answer takes too long) ends the link and fails everything outstanding;
//! both tasks take back what they wait for and let go of the socket, whatever the peer does.

mod liveness;
mod secure;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use highwater_base::LookupMap;
use highwater_wire::{ApiKey, EncodeError};

use super::in_flight::Outcome;
use super::runtime::{Reader, Runtime, Writer};
use super::signal::{Signal, unless, wake};
use crate::calls::{ApiVersions, BrokerVersions, Call};
use crate::connection::{Connection, RequestHead, Response};
use crate::error::ClientError;
use crate::security::{Security, Session};

const READ_BYTES: usize = 256 * 1024;
/// The same until a read has filled that: most connections carry only small answers.
const FIRST_READ_BYTES: usize = 16 * 1024;
/// How a listener with TLS begins its answer to plaintext.
const TLS_ALERT: [u8; 2] = [0x15, 3];

/// See the module.
pub struct Link {
    address: String,
    pub(super) connection: RefCell<Connection>,
    tls: Option<RefCell<Session>>,
    interlude: RefCell<Option<secure::Interlude>>,
    waiting: RefCell<LookupMap<u64, Waiting>>,
    /// By tag: who waits until a request without a response is written.
    unwritten: RefCell<BTreeMap<u64, Waker>>,
    tag_next: Cell<u64>,
    pub(super) versions: RefCell<BrokerVersions>,
    closed: RefCell<Option<ClientError>>,
    /// Changes once: when the link was closed.
    ended: Signal,
    /// There is something to write.
    output: Signal,
    /// Requests handed to the connection, and how many of them the socket took whole.
    queued: Cell<u64>,
    written: Cell<u64>,
    /// `written` grew, or the link was closed.
    progress: Signal,
    liveness: liveness::Liveness,
}

#[derive(Debug, Default)]
struct Waiting {
    waker: Option<Waker>,
    response: Option<Response>,
    /// How long a healthy broker may hold the response back.
    held: Duration,
}

/// Ends its link when it is dropped.
struct Opening<'a>(Option<&'a Link>);

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        self.0.into_iter().for_each(Link::end);
    }
}

impl Link {
    /// Connects and learns which versions the broker answers.
    ///
    /// # Errors
    /// No connection, or a peer that does not speak the protocol.
    pub async fn open<R: Runtime>(
        address: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Rc<Link>, ClientError> {
        Link::open_secure::<R>(address, client_id, timeout, &Security::default()).await
    }

    /// The same with TLS, SASL or both.
    ///
    /// # Errors
    /// As [`Link::open`], or the handshake or the login fails.
    pub async fn open_secure<R: Runtime>(
        address: &str,
        client_id: &str,
        timeout: Duration,
        security: &Security,
    ) -> Result<Rc<Link>, ClientError> {
        Link::over::<R>(
            connect::<R>(address, timeout).await,
            address,
            client_id,
            timeout,
            security,
        )
        .await
    }

    pub(super) async fn over<R: Runtime>(
        connected: Result<(R::Reader, R::Writer), String>,
        address: &str,
        client_id: &str,
        timeout: Duration,
        security: &Security,
    ) -> Result<Rc<Link>, ClientError> {
        let failed = |reason: String| ClientError::Connect {
            address: address.to_string(),
            reason,
        };
        let (mut reader, mut writer) = connected.map_err(failed)?;
        let tls = match &security.tls {
            Some(tls) => Some(
                secure::handshake(tls, address, &mut reader, &mut writer, R::sleep(timeout))
                    .await
                    .map_err(failed)?,
            ),
            None => None,
        };
        let link = Rc::new(Link {
            tls: tls.map(RefCell::new),
            interlude: RefCell::new(None),
            address: address.to_string(),
            connection: RefCell::new(Connection::new(client_id)),
            waiting: RefCell::default(),
            unwritten: RefCell::default(),
            tag_next: Cell::new(0),
            versions: RefCell::default(),
            closed: RefCell::new(None),
            ended: Signal::default(),
            output: Signal::default(),
            queued: Cell::new(0),
            written: Cell::new(0),
            progress: Signal::default(),
            liveness: liveness::Liveness::default(),
        });
        R::spawn(read(Rc::clone(&link), reader));
        R::spawn(write(Rc::clone(&link), writer));

        // The two tasks would keep the socket if the caller stopped waiting.
        let mut opening = Opening(Some(&link));
        let opened = match (link.learn_versions::<R>(timeout).await, &security.sasl) {
            (Ok(()), Some(sasl)) => link.stay_logged_in::<R>(sasl, client_id, timeout).await,
            (learned, _) => learned,
        };
        opening.0 = None;
        drop(opening);
        match opened {
            Ok(()) => Ok(link),
            Err(error) => {
                link.close(error.clone());
                Err(match error {
                    ClientError::Timeout { timeout_ms, .. } => failed(format!(
                        "it accepts the connection but sends nothing within {timeout_ms} ms"
                    )),
                    ClientError::Disconnected { reason, .. } => failed(reason),
                    other => other,
                })
            }
        }
    }

    async fn learn_versions<R: Runtime>(
        self: &Rc<Self>,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        for version in [ApiVersions::VERSION, 0] {
            let head = RequestHead::new(ApiKey::ApiVersions, version);
            let answer = self.send(head, |out| ApiVersions.encode(version, out))?;
            let clock = R::clock();
            let sent = clock.now();
            let response = self.within::<R>(timeout, "ApiVersions", answer).await?;
            self.liveness.measure_round_trip(sent, clock.now());
            let decoded = ApiVersions::decode_any(version, &response.body);
            match decoded.map_err(|error| self.protocol(&error.to_string()))? {
                Some(versions) => {
                    self.versions.replace(versions);
                    return Ok(());
                }
                None => continue,
            }
        }
        Err(self.protocol("the broker does not support ApiVersions version 0"))
    }

    /// The error for bytes that make no sense.
    pub(crate) fn protocol(&self, reason: &str) -> ClientError {
        ClientError::Protocol {
            address: self.address.clone(),
            reason: reason.to_string(),
        }
    }

    /// Whether requests can still be sent.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.closed.borrow().is_none()
    }

    /// Whether a request can be sent now without exceeding the bound of outstanding ones.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.is_open() && self.connection.borrow().has_room()
    }

    /// Whether no request waits for its response.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    /// The version to use.
    ///
    /// # Errors
    /// There is no common one.
    pub fn version(&self, api: ApiKey, version_max: i16) -> Result<i16, ClientError> {
        self.versions.borrow().pick(api, version_max)
    }

    /// Sends a request. The answer is waited for by awaiting what is returned; dropping that
    /// ignores the answer.
    ///
    /// # Errors
    /// The link is closed or full, or the request cannot be encoded.
    pub fn send(
        self: &Rc<Self>,
        head: RequestHead,
        body: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<Answer, ClientError> {
        if let Some(error) = self.closed.borrow().as_ref() {
            return Err(error.clone());
        }
        let mut connection = self.connection.borrow_mut();
        if !connection.has_room() {
            let reason = "too many requests are outstanding".to_string();
            return Err(ClientError::Disconnected {
                address: self.address.clone(),
                reason,
            });
        }
        let tag = self.tag_next.get();
        self.tag_next.set(tag + 1);
        connection
            .send(head, tag, body)
            .map_err(|error| ClientError::Usage(format!("the request cannot be sent: {error}")))?;
        if head.answered {
            self.waiting.borrow_mut().insert(tag, Waiting::default());
            self.liveness.note_request();
        }
        let place = self.queued.get() + 1;
        self.queued.set(place);
        self.output.notify();
        Ok(Answer {
            is_answered: head.answered,
            link: Rc::clone(self),
            tag,
            place,
        })
    }

    /// Waits for an answer, at most `timeout`; a late answer ends the link.
    ///
    /// # Errors
    /// Time ran out, or the link was closed.
    pub async fn within<R: Runtime>(
        &self,
        timeout: Duration,
        what: &'static str,
        answer: Answer,
    ) -> Result<Response, ClientError> {
        match R::timeout(timeout, answer).await {
            Some(result) => result,
            None => {
                let timeout_ms = timeout.as_millis() as u64;
                let error = ClientError::Timeout { what, timeout_ms };
                self.close(error.clone());
                Err(error)
            }
        }
    }

    /// Ends the link; everything outstanding fails with `error`.
    pub fn close(&self, error: ClientError) {
        if !self.is_open() {
            return;
        }
        self.closed.replace(Some(error));
        for waiting in self.waiting.borrow_mut().values_mut() {
            if let Some(waker) = waiting.waker.take() {
                wake(waker);
            }
        }
        self.ended.notify();
        self.note_progress();
    }

    fn note_progress(&self) {
        self.progress.notify();
        let next = || self.unwritten.borrow_mut().pop_first();
        while let Some((_, waker)) = next() {
            wake(waker);
        }
    }

    pub(super) fn recycle(&self, response: Response) {
        self.connection.borrow_mut().recycle(response.body);
    }

    /// Done when the link is closed.
    async fn ended(&self) {
        self.ended.changed_since(0).await;
    }

    /// Ends the link because it is not needed any more.
    pub(super) fn end(&self) {
        self.lost("the client closed it".to_string());
    }

    pub(super) fn lost(&self, reason: String) {
        self.close(ClientError::Disconnected {
            address: self.address.clone(),
            reason,
        });
    }

    fn take_in(&self, bytes: &[u8]) {
        let mut interlude = self.interlude.borrow_mut();
        if let Some(login) = interlude.as_mut() {
            self.progress.notify();
            if login.due == 0 {
                return login.connection.handle_bytes(bytes);
            }
        }
        let mut connection = self.connection.borrow_mut();
        connection.handle_bytes(bytes);
        loop {
            match connection.poll_response() {
                Ok(Some(response)) => {
                    if let Some(login) = interlude.as_mut() {
                        login.due = login.due.saturating_sub(1);
                    }
                    let mut waiting = self.waiting.borrow_mut();
                    if let Some(waiting) = waiting.get_mut(&response.tag) {
                        waiting.response = Some(response);
                        if let Some(waker) = waiting.waker.take() {
                            wake(waker);
                        }
                    }
                }
                Ok(None) => return,
                Err(error) => {
                    drop(connection);
                    let is_tls = self.tls.is_none() && bytes.starts_with(&TLS_ALERT);
                    self.close(self.protocol(&match is_tls {
                        true => "it uses TLS, so security.protocol must be SSL or SASL_SSL".into(),
                        false => error.to_string(),
                    }));
                    return;
                }
            }
        }
    }
}

/// The first of the addresses behind a name that takes a connection, or the error of the last one.
async fn connect<R: Runtime>(
    address: &str,
    timeout: Duration,
) -> Result<(R::Reader, R::Writer), String> {
    let late = |what: &str| format!("{what} within {} ms", timeout.as_millis());
    let resolved = match R::timeout(timeout, R::resolve(address)).await {
        Some(resolved) => resolved.map_err(|error| error.to_string())?,
        None => return Err(late("its host name was not resolved")),
    };
    let mut reason = "the host name resolves to no address".to_string();
    for candidate in resolved {
        match R::timeout(timeout, R::connect(candidate)).await {
            Some(Ok(connected)) => return Ok(connected),
            Some(Err(error)) => reason = error.to_string(),
            None => reason = late("no answer"),
        }
    }
    Err(reason)
}

async fn read(link: Rc<Link>, mut reader: impl Reader) {
    let mut buffer = Vec::with_capacity(FIRST_READ_BYTES);
    loop {
        // Without TLS, the rest of a large response needs no copy.
        let lend = || link.connection.borrow_mut().lend_body();
        let body = link.tls.is_none().then(lend).flatten();
        let is_body = body.is_some();
        let target = body.unwrap_or_else(|| std::mem::take(&mut buffer));
        let Some((result, mut filled)) = reader.read(target, link.ended()).await else {
            return;
        };

        link.liveness.note_read();
        let count = match result {
            Ok(0) => return link.lost("the broker closed it".to_string()),
            Ok(count) => count,
            Err(error) => return link.lost(error.to_string()),
        };
        if is_body {
            link.connection.borrow_mut().return_body(filled, count);
            link.take_in(&[]);
            continue;
        }

        match &link.tls {
            None => link.take_in(&filled),
            Some(tls) => tls
                .borrow_mut()
                .receive(&mut filled, &mut |it| link.take_in(it))
                .unwrap_or_else(|why| link.lost(why)),
        }
        buffer = filled;
        buffer.clear();
        if count >= FIRST_READ_BYTES {
            buffer.reserve_exact(READ_BYTES);
        }
    }
}

async fn write(link: Rc<Link>, mut writer: impl Writer) {
    let mut buffer = Vec::new();
    loop {
        let seen = link.output.seen();
        let taken = match link.interlude.borrow_mut().as_mut() {
            Some(login) => login.take_output(&mut buffer),
            None => {
                link.connection.borrow_mut().take_output(&mut buffer);
                link.queued.get()
            }
        };
        if let Some(mut tls) = link.tls.as_ref().map(RefCell::borrow_mut) {
            if let Err(why) = tls.queue(&buffer) {
                return link.lost(why);
            }
            buffer.clear();
            std::mem::swap(&mut buffer, &mut tls.output);
        }
        if buffer.is_empty() {
            match unless(link.ended(), link.output.changed_since(seen)).await {
                Some(()) => continue,
                None => return,
            }
        }
        let Some((result, returned)) = writer.write_all(buffer, link.ended()).await else {
            return;
        };
        buffer = returned;
        if let Err(error) = result {
            link.lost(error.to_string());
            return;
        }
        link.written.set(taken);
        link.note_progress();
    }
}

/// The answer to one request.
pub struct Answer {
    is_answered: bool,
    pub(super) link: Rc<Link>,
    tag: u64,
    place: u64,
}

impl Answer {
    /// Says how long a healthy broker may hold the response back.
    pub(super) fn held_for(self, held: Duration) -> Answer {
        if let Some(waiting) = self.link.waiting.borrow_mut().get_mut(&self.tag) {
            waiting.held = held;
        }
        self
    }

    /// Whether [`Answer::take`] has something.
    pub(super) fn is_finished(&self) -> bool {
        !self.link.is_open()
            || match self.is_answered {
                true => self
                    .link
                    .waiting
                    .borrow()
                    .get(&self.tag)
                    .is_some_and(|it| it.response.is_some()),
                false => self.link.written.get() >= self.place,
            }
    }

    pub(super) fn take(&self) -> Option<Outcome> {
        let response = self
            .link
            .waiting
            .borrow_mut()
            .get_mut(&self.tag)
            .and_then(|it| it.response.take());
        if response.is_some() || !self.is_answered && self.link.written.get() >= self.place {
            return Some(Ok(response));
        }
        self.link.closed.borrow().clone().map(Err)
    }

    /// Wakes the task when the request may have finished.
    pub(super) fn register(&self, context: &Context<'_>) {
        let waker = context.waker().clone();
        match self.link.waiting.borrow_mut().get_mut(&self.tag) {
            Some(waiting) => waiting.waker = Some(waker),
            None => drop(self.link.unwritten.borrow_mut().insert(self.tag, waker)),
        }
    }

    /// Waits until the socket took the request: all there is to wait for where none is answered.
    ///
    /// # Errors
    /// The link was closed before.
    pub async fn written(&self) -> Result<(), ClientError> {
        loop {
            let seen = self.link.progress.seen();
            if self.link.written.get() >= self.place {
                return Ok(());
            }
            if let Some(error) = self.link.closed.borrow().as_ref() {
                return Err(error.clone());
            }
            self.link.progress.changed_since(seen).await;
        }
    }
}

impl Future for Answer {
    type Output = Result<Response, ClientError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(result) = self.take().and_then(Result::transpose) {
            return Poll::Ready(result);
        }
        self.register(context);
        Poll::Pending
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.link.waiting.borrow_mut().remove(&self.tag);
    }
}
