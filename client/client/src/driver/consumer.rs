//! The consumer on its sockets.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::Now;
use highwater_wire::ApiKey;

use super::client::Client;
use super::in_flight::{InFlight, Outcome};
use super::link::{Answer, Link};
use super::runtime::Runtime;
use super::signal::Signal;
use crate::Isolation;
use crate::calls::{ListOffsets, ListStableOffsets, Target};
use crate::connection::RequestHead;
use crate::consumer::{
    Consumer, ConsumerRequest, ConsumerSettings, Fetched, FetchedBatch, Reset, Start,
};
use crate::error::ClientError;

/// How long the fetcher sleeps when nothing wakes it earlier.
const IDLE_MS: u64 = 1_000;

/// A running consumer. It ends when this is dropped.
pub struct ConsumerHandle<R: Runtime> {
    shared: Rc<Shared<R>>,
}

struct Shared<R: Runtime> {
    client: Client<R>,
    core: RefCell<Consumer>,
    /// There may be a request to send.
    work: Signal,
    /// There may be records.
    arrived: Signal,
    ended: Cell<bool>,
}

impl<R: Runtime> Drop for ConsumerHandle<R> {
    fn drop(&mut self) {
        self.shared.ended.set(true);
        self.shared.work.notify();
    }
}

impl<R: Runtime> ConsumerHandle<R> {
    /// Starts a consumer of these partitions of one topic.
    ///
    /// # Errors
    /// The topic or a partition does not exist.
    pub async fn start(
        client: &Client<R>,
        settings: ConsumerSettings,
        topic: &str,
        partitions: &[i32],
        start: Start,
    ) -> Result<Self, ClientError> {
        let count = client.topic_partitions(topic).await?;
        let handle = ConsumerHandle::idle(client, settings);
        for partition in partitions {
            if !(0..count).contains(partition) {
                let (topic, partition) = (topic.to_string(), *partition);
                return Err(ClientError::UnknownPartition {
                    topic,
                    partition,
                    last: count - 1,
                });
            }
            handle.assign(topic, *partition, start);
        }
        Ok(handle)
    }

    /// Starts a consumer without partitions.
    #[must_use]
    pub fn idle(client: &Client<R>, settings: ConsumerSettings) -> Self {
        let shared = Rc::new(Shared {
            client: client.clone(),
            core: RefCell::new(Consumer::new(settings)),
            work: Signal::default(),
            arrived: Signal::default(),
            ended: Cell::new(false),
        });
        R::spawn(run(Rc::clone(&shared)));
        R::spawn(forward_changes(Rc::clone(&shared)));
        ConsumerHandle { shared }
    }

    /// Adds a partition, or moves one that there is.
    pub fn assign(&self, topic: &str, partition: i32, start: Start) {
        self.change(|core| core.assign(topic, partition, start));
    }

    /// Changes what is to be fetched.
    pub(super) fn change(&self, act: impl FnOnce(&mut Consumer)) {
        act(&mut self.shared.core.borrow_mut());
        self.shared.work.notify();
    }

    pub(super) fn with_core<T>(&self, look: impl FnOnce(&mut Consumer) -> T) -> T {
        look(&mut self.shared.core.borrow_mut())
    }

    /// A partition that has gone on at another offset because its position was no longer valid, once.
    pub fn take_reset(&self) -> Option<Reset> {
        self.with_core(Consumer::take_reset)
    }

    /// Neither fetches nor returns an assigned partition until [`Self::resume`].
    pub fn pause(&self, topic: &str, partition: i32) {
        // The other partitions of its broker may have waited for it.
        self.change(|core| _ = core.set_paused(topic, partition, true));
    }

    /// Goes on where the partition was paused.
    pub fn resume(&self, topic: &str, partition: i32) {
        self.change(|core| _ = core.set_paused(topic, partition, false));
    }

    /// Takes a partition away; what was fetched of it is dropped.
    pub fn unassign(&self, topic: &str, partition: i32) {
        self.change(|core| core.unassign(topic, partition));
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn is_assigned(&self, topic: &str, partition: i32) -> bool {
        self.shared
            .core
            .borrow()
            .assigned(topic, partition)
            .is_some()
    }

    /// The next offset the caller will see, where it is known.
    #[must_use]
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.shared.core.borrow().position(topic, partition)
    }

    /// Whether every partition was read up to its high-water mark as last received. A failed one was not.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.shared.core.borrow().reached_end()
    }

    /// Records between where the caller is and the high-water marks as last received.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.shared.core.borrow().lag()
    }

    pub(super) fn arrived(&self) -> &Signal {
        &self.shared.arrived
    }

    /// Records that are already here.
    ///
    /// # Errors
    /// See [`Consumer::poll`].
    pub fn poll(&self) -> Result<Option<Fetched>, ClientError> {
        Ok(self.poll_batch()?.map(Fetched::from))
    }

    /// [`Self::poll`] without copying the records.
    ///
    /// # Errors
    /// See [`Consumer::poll`].
    pub fn poll_batch(&self) -> Result<Option<FetchedBatch>, ClientError> {
        let polled = self.shared.core.borrow_mut().poll_batch();
        if self.shared.core.borrow_mut().take_new_room() || !matches!(polled, Ok(None)) {
            self.shared.work.notify();
        }
        polled
    }

    /// Waits for the next records.
    ///
    /// # Errors
    /// See [`Consumer::poll`].
    pub async fn next(&self) -> Result<Fetched, ClientError> {
        self.next_batch().await.map(Fetched::from)
    }

    /// [`Self::next`] without copying the records.
    ///
    /// # Errors
    /// See [`Consumer::poll`].
    pub async fn next_batch(&self) -> Result<FetchedBatch, ClientError> {
        loop {
            let seen = self.shared.arrived.seen();
            if let Some(fetched) = self.poll_batch()? {
                return Ok(fetched);
            }
            self.shared.arrived.changed_since(seen).await;
        }
    }

    /// Like [`ConsumerHandle::next`], but `None` once every partition was read up to its
    /// high-water mark.
    ///
    /// # Errors
    /// See [`Consumer::poll`]. It also fails if a topic has been deleted, since its end would never come.
    pub async fn next_before_end(&self) -> Result<Option<Fetched>, ClientError> {
        Ok(self.next_batch_before_end().await?.map(Fetched::from))
    }

    /// [`Self::next_before_end`] without copying the records.
    ///
    /// # Errors
    /// As [`Self::next_before_end`].
    pub async fn next_batch_before_end(&self) -> Result<Option<FetchedBatch>, ClientError> {
        loop {
            let seen = self.shared.arrived.seen();
            if let Some(fetched) = self.poll_batch()? {
                return Ok(Some(fetched));
            }
            if self.shared.core.borrow().reached_end() {
                return Ok(None);
            }
            if let Some(error) = self.shared.core.borrow().failure_before_end() {
                return Err(error.clone());
            }
            if let Some(ClientError::UnknownTopic { topic }) = self.trouble() {
                self.shared.client.require_topics(&[topic]).await?;
            }
            self.shared.arrived.changed_since(seen).await;
        }
    }

    /// Why records are not coming, where something is in their way, to be shown to a user who
    /// waits. If it needs a person, [`ConsumerHandle::next`] returns it too.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        let core = self.shared.core.borrow();
        core.trouble()
            .cloned()
            .or_else(|| self.shared.client.trouble())
    }
}

async fn forward_changes<R: Runtime>(shared: Rc<Shared<R>>) {
    while !shared.ended.get() {
        let seen = shared.client.inner.changed.seen();
        let changed = shared.client.inner.changed.changed_since(seen);
        let _ = R::timeout(Duration::from_millis(IDLE_MS), changed).await;
        shared.work.notify();
    }
}

async fn run<R: Runtime>(shared: Rc<Shared<R>>) {
    let timeout_ms = shared.client.request_timeout().as_millis() as u64;
    let mut in_flight = InFlight::new("Fetch", timeout_ms + shared.core.borrow().fetch_wait_ms());
    while !shared.ended.get() {
        let seen = shared.work.seen();
        let now = shared.client.now();
        while let Some((request, link, outcome)) = in_flight.pop(now) {
            settle(&shared, now, request, &link, outcome);
        }
        while let Some(request) = next_request(&shared) {
            match request {
                ConsumerRequest::Offsets {
                    request,
                    broker,
                    call,
                } => {
                    R::spawn(look_up(Rc::clone(&shared), request, broker, call));
                }
                ConsumerRequest::Fetch { request, broker } => {
                    match send_fetch(&shared, request, broker) {
                        Ok(answer) => in_flight.push(now, request, answer),
                        Err(error) => shared
                            .core
                            .borrow_mut()
                            .handle_failure(now, request, &error),
                    }
                }
            }
        }
        let wanted = shared.core.borrow_mut().take_metadata_wanted();
        shared.client.refresh_in_background(wanted);
        let deadline_ns = shared.core.borrow().next_deadline_ns(now);
        let changed = shared.work.changed_since(seen);
        in_flight.wait::<R>(now, deadline_ns, changed).await;
    }
}

fn next_request<R: Runtime>(shared: &Rc<Shared<R>>) -> Option<ConsumerRequest> {
    let now = shared.client.now();
    let metadata = shared.client.inner.metadata.borrow();
    let mut core = shared.core.borrow_mut();
    let request = core.poll_request(now, &metadata, &mut |broker| shared.client.may_use(broker));
    drop(core);
    // The caller has to get the error of a partition that turned out to be missing.
    shared.arrived.notify();
    request
}

async fn look_up<R: Runtime>(shared: Rc<Shared<R>>, request: u64, broker: i32, call: ListOffsets) {
    let (target, isolation) = (Target::Broker(broker), shared.core.borrow().isolation());
    let answer = match isolation {
        Isolation::ReadUncommitted => shared.client.call(target, &call).await,
        Isolation::ReadCommitted => shared.client.call(target, &ListStableOffsets(call)).await,
    };
    let now = shared.client.now();
    match answer {
        Ok(answer) => shared
            .core
            .borrow_mut()
            .handle_offsets(now, request, answer),
        Err(error) => shared
            .core
            .borrow_mut()
            .handle_failure(now, request, &error),
    }
    shared.work.notify();
    shared.arrived.notify();
}

fn send_fetch<R: Runtime>(
    shared: &Rc<Shared<R>>,
    request: u64,
    broker: i32,
) -> Result<Answer, ClientError> {
    let link = shared
        .client
        .open_link(broker)
        .ok_or_else(|| ClientError::Disconnected {
            address: format!("broker {broker}"),
            reason: "the link was closed".to_string(),
        })?;
    let core = shared.core.borrow();
    let version = link.version(ApiKey::Fetch, core.fetch_version_max(request))?;
    let head = RequestHead::new(ApiKey::Fetch, version);
    let answer = link.send(head, |out| core.encode_fetch(request, version, out))?;
    Ok(answer.held_for(Duration::from_millis(core.fetch_wait_ms())))
}

fn settle<R: Runtime>(shared: &Shared<R>, now: Now, request: u64, link: &Link, outcome: Outcome) {
    let mut core = shared.core.borrow_mut();
    match outcome.map(|it| it.expect("a fetch has a response")) {
        Ok(mut response) => {
            if let Err(error) =
                core.handle_fetch_in_place(now, request, response.version, &mut response.body)
            {
                let error = link.protocol(&error.to_string());
                core.handle_failure(now, request, &error);
                link.close(error);
            }
            link.recycle(response);
        }
        Err(error) => core.handle_failure(now, request, &error),
    }
}
