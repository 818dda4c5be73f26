//! The connection to a cluster, from which the other handles are built.

use std::sync::Arc;
use std::time::Duration;

use super::thread::Thread;
use super::{ConsumerBuilder, ProducerBuilder, WorkerBuilder, millis};
use crate::ClientError;
use crate::config::{Config, Role};
use crate::security::Security;

/// A connection to a cluster. Clones share it.
///
/// Its thread ends after the last handle that was built from it. The process does not wait for that thread,
/// so await deliveries and close consumers before exiting.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) thread: Thread,
    /// The defaults of its builders.
    pub(super) config: Arc<Config>,
}

impl Client {
    /// Connects with the default settings to one of the comma-separated `HOST:PORT`. Safe to cancel.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run() -> Result<(), ClientError> {
    /// let client = Client::connect("10.0.0.1:9092,10.0.0.2:9092").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// An address is invalid, or no broker responds.
    pub async fn connect(bootstrap_servers: &str) -> Result<Client, ClientError> {
        Client::builder(bootstrap_servers).connect().await
    }

    /// Begins a client with other settings.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run() -> Result<(), ClientError> {
    /// let client = Client::builder("127.0.0.1:9092").client_id("billing").connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(bootstrap_servers: &str) -> ClientBuilder {
        let mut config = Config::new(Role::Admin);
        config.bootstrap_servers = bootstrap_servers.to_owned();
        ClientBuilder::from(config)
    }

    /// Begins a producer.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// let producer = client.producer().compression(Codec::Lz4).build().await?;
    /// # Ok(()) }
    /// ```
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(self)
    }

    /// Begins a consumer.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// let builder = client.consumer().start(Start::BEGINNING).read_committed();
    /// let mut consumer = builder.subscribe("billing", ["orders"]).await?;
    /// println!("{:?}", consumer.recv().await?.value());
    /// consumer.close().await?;
    /// # Ok(()) }
    /// ```
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder::new(self)
    }

    /// Begins a worker of a queue, which Kafka calls a share group.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// let mut worker = client.worker().subscribe("workers", ["jobs"]).await?;
    /// let job = worker.recv().await?;
    /// println!("{:?}", job.value());
    /// job.accept();
    /// # Ok(()) }
    /// ```
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder::new(self)
    }
}

/// The settings of a [`Client`]. One that is made from a [`Config`] also gives the client's producers and
/// consumers their defaults.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder(Config);

impl From<Config> for ClientBuilder {
    fn from(config: Config) -> ClientBuilder {
        ClientBuilder(config)
    }
}

impl ClientBuilder {
    /// The name in the brokers' logs and quotas: `client.id`.
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.0.client_id = id.into();
        self
    }

    /// TLS and SASL. The default is plaintext without a login.
    pub fn security(mut self, security: Security) -> Self {
        self.0.security = security;
        self
    }

    /// How long connecting to one address may take. The default is 5 seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.0.connect_timeout_ms = millis(timeout);
        self
    }

    /// How long one response may take. The default is 40 seconds.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.0.request_timeout_ms = millis(timeout);
        self
    }

    /// How long an admin call or a commit may take. By default it is retried for 15 seconds, and each
    /// attempt waits for the request timeout.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.0.call_timeout_ms = millis(timeout);
        self.0.call_limit_ms = Some(self.0.call_timeout_ms);
        self
    }

    /// Starts the client's thread, and connects. Safe to cancel.
    ///
    /// # Errors
    /// An address is invalid, no broker responds, or the login fails.
    pub async fn connect(self) -> Result<Client, ClientError> {
        let config = self.0;
        let thread = Thread::connect(&config.bootstrap_servers, config.client_settings()).await?;
        Ok(Client {
            thread,
            config: Arc::new(config),
        })
    }
}
