//! The cluster as one thing: links to its brokers, metadata, and calls that find their broker.

mod any_broker;
mod metadata;
mod silence;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};

use super::clock::Clock;
use super::link::Link;
use super::runtime::Runtime;
use super::signal::{Signal, unless};
use crate::address::{Address, check_schemes};
use crate::calls::{AfterFailure, AnswerError, Attempts, Call, Target};
use crate::connection::RequestHead;
use crate::error::ClientError;
use crate::metadata::{Broker, MetadataCache};
use crate::security::Security;

/// Wait before another attempt after a failure that may pass.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Time for a backoff and one more attempt.
const LAST_ATTEMPT_MS: u64 = 200;

/// How a client behaves.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientSettings {
    /// How the client names itself in the broker's logs.
    pub client_id: String,
    /// How long connecting may take, per address.
    pub connect_timeout_ms: u64,
    /// How long one answer may take.
    pub request_timeout_ms: u64,
    /// How long a call is retried.
    pub call_timeout_ms: u64,
    /// Ends a call after this time even if it still waits for a response.
    pub call_limit_ms: Option<u64>,
    /// How often producers and consumers renew the metadata of their topics, to find added partitions.
    pub metadata_age_ms_max: u64,
    /// TLS and SASL. The default is plaintext without a login.
    pub security: Security,
}

impl Default for ClientSettings {
    fn default() -> ClientSettings {
        ClientSettings {
            client_id: "highwater-client".to_string(),
            connect_timeout_ms: 5_000,
            request_timeout_ms: 40_000,
            call_timeout_ms: 15_000,
            call_limit_ms: None,
            metadata_age_ms_max: 300_000,
            security: Security::default(),
        }
    }
}

/// See the module. Clones share everything.
#[derive(Clone)]
pub struct Client<R: Runtime> {
    pub(super) inner: Rc<Inner>,
    runtime: PhantomData<R>,
}

type Dial = Box<dyn Fn() -> std::io::Result<std::net::TcpStream>>;

pub(super) struct Inner {
    settings: ClientSettings,
    bootstrap: Vec<String>,
    dial: Option<Dial>,
    clock: Clock,
    pub(super) metadata: RefCell<MetadataCache>,
    links: RefCell<BTreeMap<i32, Rc<Link>>>,
    /// For requests that any broker can serve. The first is to a bootstrap address.
    spare_links: RefCell<Vec<Rc<Link>>>,
    connecting: RefCell<BTreeSet<i32>>,
    watch: silence::Watch,
    refreshing: RefCell<BTreeSet<String>>,
    troubles: RefCell<BTreeMap<Source, ClientError>>,
    /// A link opened or failed, or metadata arrived.
    pub(super) changed: Signal,
    /// How often it has searched for any broker.
    searches: Cell<usize>,
    /// How long the last question to any broker took.
    last_question: Cell<Duration>,
}

/// What may fail for a while and is tried again in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Metadata,
    ProducerId,
    Broker(i32),
}

/// The addresses of a comma-separated list, each as `HOST:PORT`. The default port is 9092.
///
/// # Errors
/// There is none, or one is invalid.
pub fn addresses_of(list: &str) -> Result<Vec<String>, ClientError> {
    let addresses = Address::parse_brokers(list).map_err(ClientError::Usage)?;
    Ok(addresses.iter().map(Address::to_string).collect())
}

/// Two tasks may have connected at the same time: the link that was there first stays.
fn keep_first(place: &mut Option<Rc<Link>>, link: Rc<Link>) -> Rc<Link> {
    if let Some(first) = place.as_ref().filter(|first| first.is_open()) {
        link.end();
        return Rc::clone(first);
    }
    Rc::clone(place.insert(link))
}

/// Links live in their tasks; the last user of the client ends them.
impl Drop for Inner {
    fn drop(&mut self) {
        for link in self
            .links
            .get_mut()
            .values()
            .chain(&*self.spare_links.get_mut())
        {
            link.end();
        }
        self.watch.busy.notify();
    }
}

impl<R: Runtime> Client<R> {
    /// Connects to one of `bootstrap` (comma-separated `HOST:PORT`) and learns about the brokers.
    ///
    /// # Errors
    /// None of them answers, the handshake or the login fails, or an address has a scheme such as `SSL://`
    /// that the settings do not provide.
    pub async fn connect(bootstrap: &str, settings: ClientSettings) -> Result<Self, ClientError> {
        let client = Client::unconnected(bootstrap, settings)?;
        client.refresh(Some(Vec::new())).await?;
        Ok(client)
    }

    /// A client that connects when it is first used.
    pub(crate) fn unconnected(
        bootstrap: &str,
        settings: ClientSettings,
    ) -> Result<Self, ClientError> {
        check_schemes(bootstrap, &settings.security).map_err(ClientError::Usage)?;
        if i16::try_from(settings.client_id.len()).is_err() {
            let bytes = settings.client_id.len();
            return Err(ClientError::Usage(format!(
                "client.id has {bytes} bytes; allowed are up to 32767"
            )));
        }
        Ok(Client::new(addresses_of(bootstrap)?, settings, None))
    }

    /// On tokio: a client whose connections all come from `dial`, whichever broker they are meant for.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub async fn connect_through(
        dial: Dial,
        settings: ClientSettings,
    ) -> Result<Self, ClientError> {
        let bootstrap = vec!["this node".to_owned()];
        let client = Client::new(bootstrap, settings, Some(dial));
        client.refresh(Some(Vec::new())).await?;
        Ok(client)
    }

    fn new(bootstrap: Vec<String>, settings: ClientSettings, dial: Option<Dial>) -> Self {
        Client {
            inner: Rc::new(Inner {
                settings,
                bootstrap,
                dial,
                clock: R::clock(),
                metadata: RefCell::default(),
                links: RefCell::default(),
                spare_links: RefCell::default(),
                watch: silence::Watch::default(),
                connecting: RefCell::default(),
                refreshing: RefCell::default(),
                troubles: RefCell::default(),
                changed: Signal::default(),
                searches: Cell::new(0),
                last_question: Cell::default(),
            }),
            runtime: PhantomData,
        }
    }

    /// A client with the same settings and connections of its own. A broker responds in order, so a
    /// waiting fetch delays every other request on its connection.
    #[cfg(feature = "tokio")]
    pub(crate) fn sibling(&self) -> Self {
        let Inner {
            bootstrap,
            settings,
            ..
        } = &*self.inner;
        let sibling = Client::new(bootstrap.clone(), settings.clone(), None);
        // It keeps the brokers, since the bootstrap addresses may be gone by now.
        sibling
            .inner
            .metadata
            .replace(self.with_metadata(MetadataCache::clone));
        sibling.forget_topics();
        sibling
    }

    /// What it connects with.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.inner.settings.security
    }

    /// The moment, as the client's clock has it.
    #[must_use]
    pub fn now(&self) -> Now {
        self.inner.clock.now()
    }

    /// When a call that begins now makes its last attempt.
    pub(super) fn call_deadline_ns(&self) -> u64 {
        let settings = &self.inner.settings;
        // The last attempt ends before the limit, because its error says more than a timeout.
        let before_limit = settings
            .call_limit_ms
            .map(|ms| ms - (ms / 2).min(LAST_ATTEMPT_MS));
        self.now().plus_ms(
            settings
                .call_timeout_ms
                .min(before_limit.unwrap_or(u64::MAX)),
        )
    }

    /// When metadata that is current now has to be renewed.
    pub(super) fn metadata_deadline_ns(&self) -> u64 {
        self.now().plus_ms(self.inner.settings.metadata_age_ms_max)
    }

    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.inner.settings.request_timeout_ms)
    }

    fn connect_timeout(&self) -> Duration {
        Duration::from_millis(self.inner.settings.connect_timeout_ms)
    }

    /// Looks at the newest metadata.
    pub fn with_metadata<T>(&self, look: impl FnOnce(&MetadataCache) -> T) -> T {
        look(&self.inner.metadata.borrow())
    }

    pub(super) async fn open(&self, address: &str) -> Result<Rc<Link>, ClientError> {
        if let Some(dial) = &self.inner.dial {
            let connected = dial().and_then(R::adopt).map_err(|error| error.to_string());
            return Link::over::<R>(
                connected,
                address,
                &self.inner.settings.client_id,
                self.connect_timeout(),
                self.security(),
            )
            .await;
        }
        Link::open_secure::<R>(
            address,
            &self.inner.settings.client_id,
            self.connect_timeout(),
            self.security(),
        )
        .await
        .inspect(|link| self.watch(link))
    }

    /// A link to one broker.
    ///
    /// # Errors
    /// The broker is unknown or cannot be reached.
    pub(super) async fn link(&self, broker: i32) -> Result<Rc<Link>, ClientError> {
        if let Some(link) = self.open_link(broker) {
            return Ok(link);
        }
        let _attempt = self.inner.watch.begin_attempt(broker, self.now());
        let link = self.open(&self.address_of(broker)?).await?;
        let mut links = self.inner.links.borrow_mut();
        let mut place = links.remove(&broker);
        let link = keep_first(&mut place, link);
        links.insert(broker, Rc::clone(&link));
        Ok(link)
    }

    /// A new link to a broker, or else to the first bootstrap address, with a limit for its responses. The
    /// caller has to close it.
    ///
    /// # Errors
    /// The broker is unknown or cannot be reached.
    pub async fn dedicated_link(
        &self,
        broker: Option<i32>,
        frame_bytes_max: usize,
    ) -> Result<Rc<Link>, ClientError> {
        let address = broker.map_or_else(
            || Ok(self.inner.bootstrap[0].clone()),
            |it| self.address_of(it),
        )?;
        self.open(&address)
            .await
            .inspect(|it| it.connection.borrow_mut().frame_bytes_max = frame_bytes_max)
    }

    pub(super) fn address_of(&self, id: i32) -> Result<String, ClientError> {
        self.with_metadata(|metadata| metadata.broker(id).map(Broker::address))
            .ok_or(ClientError::UnknownBroker { id })
    }

    /// The open link to a broker, if there is one.
    pub(super) fn open_link(&self, broker: i32) -> Option<Rc<Link>> {
        let links = self.inner.links.borrow();
        links
            .get(&broker)
            .filter(|link| link.is_open())
            .map(Rc::clone)
    }

    /// Whether a broker can take a request now; if it is not connected, connecting begins and
    /// `changed` is notified at its end.
    pub(super) fn may_use(&self, broker: i32) -> bool {
        if let Some(link) = self.open_link(broker) {
            return link.has_room();
        }
        if !self.inner.connecting.borrow_mut().insert(broker) {
            return false;
        }
        let client = self.clone();
        R::spawn(async move {
            let opened = client.link(broker).await;
            client.note(Source::Broker(broker), &opened);
            if opened.is_ok() {
                // Metadata can be had again, too; no request of its own is needed to find that out.
                client.note(Source::Metadata, &opened);
            } else {
                // The broker may have moved, and others may lead what it led; and one that is down is not
                // tried in a loop.
                let led = client.with_metadata(|metadata| metadata.topics_led_by(broker));
                let _ = client.refresh(Some(led)).await;
                R::sleep(RETRY_BACKOFF).await;
            }
            client.inner.connecting.borrow_mut().remove(&broker);
            client.inner.changed.notify();
        });
        false
    }

    /// Remembers how the newest attempt of this kind ended.
    pub(super) fn note<T>(&self, source: Source, outcome: &Result<T, ClientError>) {
        let mut troubles = self.inner.troubles.borrow_mut();
        match outcome {
            Ok(_) => troubles.remove(&source),
            Err(error) => troubles.insert(source, error.clone()),
        };
    }

    /// What fails at the moment and is tried again in the background.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        self.inner.troubles.borrow().values().next().cloned()
    }

    /// Runs a call once on a link.
    ///
    /// # Errors
    /// The link fails, or the broker rejects the call.
    pub async fn call_on<C: Call>(
        &self,
        link: &Rc<Link>,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        self.call_within(link, call, self.request_timeout()).await
    }

    /// Runs a call once on a link, whose answer may take this long.
    pub(super) async fn call_within<C: Call>(
        &self,
        link: &Rc<Link>,
        call: &C,
        timeout: Duration,
    ) -> Result<C::Answer, ClientError> {
        let version = link.version(C::API, C::VERSION_MAX)?;
        let head = RequestHead::new(C::API, version);
        let answer = link.send(head, |out| call.encode(version, out))?;
        let answer = answer.held_for(Duration::from_millis(call.held_ms().max(0) as u64));
        let response = link.within::<R>(timeout, "the request", answer).await?;
        call.decode(version, &response.body)
            .map_err(|error| match error {
                AnswerError::Refused(error) => error,
                AnswerError::Missing(_) => link.protocol(&error.to_string()),
                AnswerError::Decode(_) => {
                    let error = link.protocol(&error.to_string());
                    link.close(error.clone());
                    error
                }
            })
    }

    async fn target_link(&self, target: Target) -> Result<Rc<Link>, ClientError> {
        let controller = self.with_metadata(MetadataCache::controller_id);
        match (target, controller) {
            (Target::Broker(id), _) | (Target::Controller, Some(id)) => self.link(id).await,
            (Target::Any, _) | (Target::Controller, None) => self.any_link().await,
        }
    }

    /// Runs a call where it belongs, again while its failure may pass and time is left. Only for
    /// calls that may be repeated; one whose answer was lost counts as done when its repetition
    /// finds it done (see [`Call::found_done`]).
    ///
    /// # Errors
    /// The last failure.
    pub async fn call<C: Call>(&self, target: Target, call: &C) -> Result<C::Answer, ClientError> {
        self.limited(self.call_again_and_again(target, call)).await
    }

    /// Ends `work` at the limit of a call. A link on which it has left a request is closed once that is
    /// overdue.
    pub(super) fn limited<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> impl Future<Output = Result<T, ClientError>> {
        // Calls nest, and each level would double the size of the future.
        let (work, limit_ms) = (Box::pin(work), self.inner.settings.call_limit_ms);
        async move {
            let Some(timeout_ms) = limit_ms.filter(|_| !mutant("U19")) else {
                return work.await;
            };
            let ended = unless(R::sleep(Duration::from_millis(timeout_ms)), work).await;
            let what = "the call";
            ended.unwrap_or(Err(ClientError::Timeout { what, timeout_ms }))
        }
    }

    async fn call_again_and_again<C: Call>(
        &self,
        target: Target,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        let deadline_ns = self.call_deadline_ns();
        let mut attempts = Attempts::default();
        loop {
            let result = match self.target_link(target).await {
                Ok(link) => self.call_on(&link, call).await,
                Err(error) => Err(error),
            };
            let error = match result {
                Ok(answer) => {
                    self.until_known(call.made_topic(), deadline_ns).await;
                    return Ok(answer);
                }
                Err(error) => error,
            };
            match attempts.failed(call, error) {
                AfterFailure::Done(answer) => {
                    self.until_known(call.made_topic(), deadline_ns).await;
                    return Ok(answer);
                }
                // Another broker may have become the controller.
                AfterFailure::GiveUp(error) if matches!(target, Target::Controller) => {
                    self.outlive(error, Vec::new(), deadline_ns).await?;
                    continue;
                }
                AfterFailure::GiveUp(error) => return Err(error),
                // Whoever has chosen the broker finds out which one leads now.
                AfterFailure::Repeat(error)
                    if self.now().reached(deadline_ns)
                        || error.code() == Some(ErrorCode::NotLeaderOrFollower) =>
                {
                    return Err(error);
                }
                AfterFailure::Repeat(_) => {}
            }
            R::sleep(RETRY_BACKOFF).await;
            let led = match target {
                Target::Broker(id) => self.with_metadata(|metadata| metadata.topics_led_by(id)),
                Target::Any | Target::Controller => Vec::new(),
            };
            let refreshed = self.refresh(Some(led)).await;
            // With an answer lost, a broker that is down is waited for: it may come back with the
            // outcome.
            if !attempts.may_have_worked() {
                refreshed?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_address_is_wrong_usage() {
        let listed = addresses_of("a:1, [::1]:9092,,b.c:65535,d").expect("addresses");
        assert_eq!(listed, ["a:1", "[::1]:9092", "b.c:65535", "d:9092"]);
        for wrong in ["", ",", "a:1,b:", "a:", ":1", "a:65536", "a:port"] {
            let error = addresses_of(wrong).expect_err(wrong);
            assert!(error.to_string().contains("HOST:PORT"), "{error}");
            assert!(matches!(error, ClientError::Usage(_)));
        }
    }
}
