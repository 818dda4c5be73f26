//! The producer on its sockets.

#[cfg(feature = "polling")]
pub(super) mod claim;
mod silence;

use std::cell::RefCell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_wire::ApiKey;

use self::silence::Silence;
use super::client::{Client, Source};
use super::delivery::{Awaited, Delivered, DeliveryFuture};
use super::in_flight::{InFlight, Outcome, TICK_NS};
use super::link::{Answer, Link};
use super::runtime::Runtime;
use super::signal::{Signal, unless};
use crate::calls::{AddPartitions, InitProducerId, Target};
use crate::connection::RequestHead;
use crate::error::ClientError;
use crate::producer::{Delivery, ProduceRequestPlan, Producer, ProducerSettings, StageTimes};
use crate::record::RecordToSend;

/// Grace on top of what the broker may take for a request.
const ANSWER_GRACE_MS: u64 = 5_000;
/// How long the sender sleeps when nothing wakes it earlier.
const IDLE_MS: u64 = 1_000;

/// A running producer. Clones share it; it ends with the last one.
#[derive(Clone)]
pub struct ProducerHandle<R: Runtime> {
    shared: Rc<Shared<R>>,
    /// Held by handles only, so that the sender notices when the last one is gone.
    _alive: Rc<Alive<R>>,
}

struct Shared<R: Runtime> {
    client: Client<R>,
    core: RefCell<Producer>,
    on_delivery: RefCell<OnDelivery>,
    awaited: RefCell<Awaited>,
    token_next: std::cell::Cell<u64>,
    /// There may be something to send.
    work: Signal,
    /// Something was delivered.
    delivered: Signal,
    ended: std::cell::Cell<bool>,
}

type OnDelivery = Box<dyn FnMut(&Delivery, Option<StageTimes>)>;

struct Alive<R: Runtime>(Rc<Shared<R>>);

impl<R: Runtime> Drop for Alive<R> {
    fn drop(&mut self) {
        self.0.ended.set(true);
        self.0.work.notify();
    }
}

impl<R: Runtime> ProducerHandle<R> {
    /// Starts a producer. `on_delivery` sees the fate of every batch.
    #[must_use]
    pub fn start(
        client: &Client<R>,
        settings: ProducerSettings,
        mut on_delivery: impl FnMut(&Delivery) + 'static,
    ) -> Self {
        Self::spawn(
            client,
            settings,
            Box::new(move |delivery, _| on_delivery(delivery)),
        )
    }

    /// The same, and asks the broker where each request spends its time. Other brokers than Highwater
    /// ignore that.
    #[must_use]
    pub fn start_timed(
        client: &Client<R>,
        settings: ProducerSettings,
        on_delivery: impl FnMut(&Delivery, Option<StageTimes>) + 'static,
    ) -> Self {
        let handle = Self::spawn(client, settings, Box::new(on_delivery));
        handle.with_core(Producer::request_stage_times);
        handle
    }

    /// Changes the linger of the settings, for all clones of this handle.
    #[must_use]
    pub fn with_linger(self, linger: Duration) -> Self {
        self.with_core(|it| it.set_linger(linger));
        self.shared.work.notify();
        self
    }

    fn spawn(client: &Client<R>, mut settings: ProducerSettings, on_delivery: OnDelivery) -> Self {
        if settings.sticky_start == ProducerSettings::RANDOM_START && !mutant("U49") {
            settings.sticky_start = R::unique_bits() as u32;
        }
        let shared = Rc::new(Shared {
            client: client.clone(),
            core: RefCell::new(Producer::new(settings)),
            on_delivery: RefCell::new(on_delivery),
            awaited: RefCell::default(),
            token_next: std::cell::Cell::new(0),
            work: Signal::default(),
            delivered: Signal::default(),
            ended: std::cell::Cell::new(false),
        });
        R::spawn(run(Rc::clone(&shared)));
        R::spawn(forward_changes(Rc::clone(&shared)));
        ProducerHandle {
            _alive: Rc::new(Alive(Rc::clone(&shared))),
            shared,
        }
    }

    /// Queues a record, waiting for room if the buffer is full. It leaves in this thread's next
    /// turn, together with whatever else was queued by then. Returns its token, which comes back in
    /// its delivery.
    ///
    /// # Errors
    /// The topic or partition does not exist, or the record is too large.
    pub async fn send(&self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, ClientError> {
        self.when_ready(topic, || self.queue(topic, record)).await
    }

    /// The same for a whole batch; returns the tokens of its records.
    ///
    /// # Errors
    /// See [`Producer::send_batch`].
    pub async fn send_batch(
        &self,
        topic: &str,
        partition: i32,
        batch: &[u8],
    ) -> Result<Range<u64>, ClientError> {
        let shared = &self.shared;
        let attempt = || {
            let (now, first) = (shared.client.now(), shared.token_next.get());
            let metadata = shared.client.inner.metadata.borrow();
            let mut core = shared.core.borrow_mut();
            let tokens = core.send_batch(now, &metadata, (topic, partition), batch, first)?;
            shared.token_next.set(tokens.end);
            shared.work.notify();
            Ok(tokens)
        };
        self.when_ready(topic, attempt).await
    }

    /// Repeats an attempt to queue something until the topic is known and the buffer has room.
    async fn when_ready<T>(
        &self,
        topic: &str,
        attempt: impl Fn() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let (client, mut has_renewed) = (&self.shared.client, false);
        let error = loop {
            let seen = self.shared.delivered.seen();
            match attempt() {
                Ok(queued) => return Ok(queued),
                Err(ClientError::BufferFull { .. }) => {
                    self.shared.delivered.changed_since(seen).await;
                }
                // The topic may have grown.
                Err(ClientError::UnknownPartition { .. }) if !has_renewed => {
                    has_renewed = true;
                    // If this fails, the next attempt returns the first one's error.
                    drop(
                        self.in_time(client.refresh(Some(vec![topic.to_owned()])))
                            .await,
                    );
                }
                Err(ClientError::Broker { .. }) if mutant("U50") => return attempt(),
                // An error that the metadata has kept for the topic, such as a denial, may have passed.
                Err(
                    ClientError::UnknownTopic { .. }
                    | ClientError::Broker { .. }
                    | ClientError::UnknownCode { .. },
                ) => {
                    if let Err(error) = self.in_time(client.topic_partitions(topic)).await {
                        break error;
                    }
                }
                Err(error) => break error,
            }
        };
        self.handle_rejection(&error);
        Err(error)
    }

    /// Limits the look-up that a record waits for to its delivery timeout.
    fn in_time<T>(
        &self,
        look_up: impl Future<Output = Result<T, ClientError>>,
    ) -> impl Future<Output = Result<T, ClientError>> {
        let timeout_ms = self.with_core(|it| it.settings().delivery_timeout_ms);
        // The box keeps this rare and large future out of that of every `send`.
        Box::pin(async move {
            let found = R::timeout(Duration::from_millis(timeout_ms), look_up).await;
            found.unwrap_or(Err(ClientError::Timeout {
                what: "the look-up of the topic",
                timeout_ms,
            }))
        })
    }

    /// See [`Producer::handle_rejection`].
    pub(crate) fn handle_rejection(&self, error: &ClientError) {
        self.with_core(|it| it.handle_rejection(error));
    }

    /// Queues a record if there is room and the topic is known.
    ///
    /// # Errors
    /// See [`Producer::send`].
    pub fn try_send(&self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, ClientError> {
        self.queue(topic, record).inspect_err(|error| {
            if is_rejection(error) {
                self.handle_rejection(error);
            }
        })
    }

    /// For a caller that needs to know a record's partition first; see [`Producer::choose_partition`].
    ///
    /// # Errors
    /// The topic is unknown.
    pub fn choose_partition(&self, topic: &str, bytes: usize) -> Result<i32, ClientError> {
        let (now, metadata) = (
            self.shared.client.now(),
            self.shared.client.inner.metadata.borrow(),
        );
        self.with_core(|it| it.choose_partition(now, &metadata, topic, bytes))
    }

    fn queue(&self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, ClientError> {
        let token = self.shared.token_next.get();
        let now = self.shared.client.now();
        let metadata = self.shared.client.inner.metadata.borrow();
        let mut core = self.shared.core.borrow_mut();
        core.send(now, &metadata, topic, record, token)?;
        self.shared.token_next.set(token + 1);
        if core.take_new_batch() {
            self.shared.work.notify();
        }
        Ok(token)
    }

    /// Like [`ProducerHandle::send`], and returns a future of the record's fate.
    ///
    /// # Errors
    /// The topic or partition does not exist, or the record is too large.
    pub async fn send_with_delivery(
        &self,
        topic: &str,
        record: &RecordToSend<'_>,
    ) -> Result<DeliveryFuture, ClientError> {
        let token = self.send(topic, record).await?;
        Ok(self.shared.awaited.borrow_mut().wait_for(token))
    }

    /// Sends a record and waits until it is delivered. Returns partition and offset.
    ///
    /// # Errors
    /// It was not delivered.
    pub async fn send_and_wait(&self, topic: &str, record: &RecordToSend<'_>) -> Delivered {
        self.send_with_delivery(topic, record).await?.await
    }

    /// Makes later records for a partition conditional; see [`Producer::expect_offset`]. They fail unsent
    /// if the broker would ignore the condition.
    ///
    /// # Errors
    /// See there.
    pub async fn expect_offset(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        self.shared.client.topic_partitions(topic).await?;
        self.try_expect_offset(topic, partition, offset)
    }

    /// The same for a topic that is known.
    pub(crate) fn try_expect_offset(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        self.shared.client.with_metadata(|metadata| {
            self.with_core(|it| it.expect_offset(metadata, (topic, partition), offset))
        })
    }

    pub(super) fn with_core<T>(&self, act: impl FnOnce(&mut Producer) -> T) -> T {
        act(&mut self.shared.core.borrow_mut())
    }

    /// Records neither delivered nor failed yet.
    #[must_use]
    pub fn outstanding_records(&self) -> usize {
        self.shared.core.borrow().outstanding_records()
    }

    /// Waits until everything sent so far is delivered or failed.
    pub async fn flush(&self) {
        self.shared
            .core
            .borrow_mut()
            .flush(self.shared.client.now());
        self.shared.work.notify();
        loop {
            let seen = self.shared.delivered.seen();
            if self.outstanding_records() == 0 {
                return;
            }
            self.shared.delivered.changed_since(seen).await;
        }
    }

    /// Why records are not delivered, while that lasts: no connection, or a broker that refuses them.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        let refusal = || self.shared.core.borrow().refusal().cloned();
        self.shared.client.trouble().or_else(refusal)
    }
}

/// Whether a call that does not wait has rejected a record, rather than told its caller to try again.
fn is_rejection(error: &ClientError) -> bool {
    !matches!(
        error,
        ClientError::BufferFull { .. } | ClientError::UnknownTopic { .. }
    )
}

/// What the client learns may let something be sent.
async fn forward_changes<R: Runtime>(shared: Rc<Shared<R>>) {
    let mut renew_at_ns = shared.client.metadata_deadline_ns();
    while !shared.ended.get() {
        let now = shared.client.now();
        if now.reached(renew_at_ns) {
            renew_at_ns = shared.client.metadata_deadline_ns();
            shared.core.borrow_mut().want_all_metadata();
        }

        let seen = shared.client.inner.changed.seen();
        let changed = shared.client.inner.changed.changed_since(seen);
        let _ = R::timeout(Duration::from_millis(IDLE_MS), changed).await;
        shared.work.notify();
    }
}

async fn run<R: Runtime>(shared: Rc<Shared<R>>) {
    let settings = shared.core.borrow().settings().clone();
    let mut silence = Silence::new(settings.request_timeout_ms + ANSWER_GRACE_MS);
    // All records of an older request have timed out, so later ones are better off on a new connection.
    let mut in_flight = InFlight::new("Produce", settings.delivery_timeout_ms.max(ANSWER_GRACE_MS));
    let (mut timer, mut timer_at_ns) = (pin!(None), None);
    loop {
        let seen = shared.work.seen();
        let now = shared.client.now();
        while let Some((plan, link, outcome)) = in_flight.pop(now) {
            settle(&shared, now, plan, &link, outcome);
            let throttled_until_ns = shared.core.borrow().throttled_until_ns(now, plan.broker);
            silence.finished(now, plan.broker, throttled_until_ns);
        }
        close_overdue(&shared, now, &silence);
        shared.core.borrow_mut().handle_timeouts_if_due(now);
        if shared.core.borrow_mut().poll_identity(now) {
            R::spawn(identify(Rc::clone(&shared)));
        }
        while let Some(plan) = next_plan(&shared) {
            match send_plan(&shared, plan) {
                Ok(answer) => {
                    in_flight.push(now, plan, answer);
                    silence.sent(now, plan.broker);
                }
                Err(error) => unsendable(&shared, now, plan, error),
            }
        }
        if let Some(call) = shared.core.borrow_mut().poll_addition() {
            R::spawn(add_partitions(Rc::clone(&shared), call));
        }
        let wanted = shared.core.borrow_mut().take_metadata_wanted();
        shared.client.refresh_in_background(wanted);
        report(&shared);
        if shared.ended.get() && shared.core.borrow().outstanding_records() == 0 {
            return;
        }
        let deadline_ns = shared.core.borrow().next_deadline_ns(now);
        let deadline_ns = earliest([deadline_ns, silence.next_deadline_ns()]);
        let changed = shared.work.changed_since(seen);
        // The runtime's timer may be two ticks late, so the fine one takes over before that.
        let lingers = !shared.core.borrow().settings().linger.is_zero();
        let early_ns = if lingers { 3 * TICK_NS } else { 0 };
        let near_ns =
            deadline_ns.filter(|at| (now.monotonic_ns..now.monotonic_ns + early_ns).contains(at));
        if std::mem::replace(&mut timer_at_ns, near_ns) != near_ns {
            timer.set(
                near_ns.map(|at| R::sleep_precisely(Duration::from_nanos(at - now.monotonic_ns))),
            );
        }
        let woken = in_flight.wait::<R>(
            now,
            deadline_ns.map(|at| at.saturating_sub(early_ns)),
            changed,
        );
        let Some(running) = timer.as_mut().as_pin_mut() else {
            woken.await;
            continue;
        };
        if unless(running, woken).await.is_none() {
            timer.set(None);
            timer_at_ns = None;
        }
    }
}

/// Closing a link fails its requests, whose batches are then sent again.
fn close_overdue<R: Runtime>(shared: &Shared<R>, now: Now, silence: &Silence) {
    let overdue = silence.overdue(now);
    for link in overdue.filter_map(|broker| shared.client.open_link(broker)) {
        link.close(ClientError::Timeout {
            what: "Produce",
            timeout_ms: silence.timeout_ms,
        });
    }
}

fn unsendable<R: Runtime>(
    shared: &Shared<R>,
    now: Now,
    plan: ProduceRequestPlan,
    error: ClientError,
) {
    let mut core = shared.core.borrow_mut();
    core.handle_unsendable(now, plan.request, &error);
    shared
        .client
        .note::<()>(Source::Broker(plan.broker), &Err(error));
}

fn next_plan<R: Runtime>(shared: &Rc<Shared<R>>) -> Option<ProduceRequestPlan> {
    let now = shared.client.now();
    let metadata = shared.client.inner.metadata.borrow();
    let mut core = shared.core.borrow_mut();
    core.poll_request(now, &metadata, &mut |broker| shared.client.may_use(broker))
}

fn send_plan<R: Runtime>(
    shared: &Rc<Shared<R>>,
    plan: ProduceRequestPlan,
) -> Result<Answer, ClientError> {
    let link = shared
        .client
        .open_link(plan.broker)
        .ok_or_else(|| ClientError::Disconnected {
            address: format!("broker {}", plan.broker),
            reason: "the link was closed".to_string(),
        })?;
    let version = link.version(ApiKey::Produce, shared.core.borrow().version_max())?;
    let head = RequestHead {
        answered: plan.answered,
        ..RequestHead::new(ApiKey::Produce, version)
    };
    let core = shared.core.borrow();
    if core.is_conditional(&plan) {
        link.versions.borrow().require_conditional_append()?;
    }
    link.send(head, |out| core.encode_request(&plan, version, out))
}

fn settle<R: Runtime>(
    shared: &Shared<R>,
    now: Now,
    plan: ProduceRequestPlan,
    link: &Link,
    outcome: Outcome,
) {
    shared.client.note(Source::Broker(plan.broker), &outcome);
    let mut core = shared.core.borrow_mut();
    match outcome {
        Ok(Some(response)) => {
            if let Err(error) =
                core.handle_response(now, plan.request, response.version, &response.body)
            {
                link.close(link.protocol(&error.to_string()));
            }
            core.follow_hints(&mut shared.client.inner.metadata.borrow_mut());
            link.recycle(response);
        }
        Ok(None) => core.handle_sent(plan.request),
        Err(_) => core.handle_failure(now, plan.request),
    }
}

async fn add_partitions<R: Runtime>(shared: Rc<Shared<R>>, call: AddPartitions) {
    let result = shared
        .client
        .call_transaction_coordinator(&call.writer.id, &call)
        .await;
    shared.core.borrow_mut().handle_addition(&call, result);
    shared.work.notify();
}

async fn identify<R: Runtime>(shared: Rc<Shared<R>>) {
    let answer = shared.client.call(Target::Any, &InitProducerId).await;
    let now = shared.client.now();
    shared.client.note(Source::ProducerId, &answer);
    shared.core.borrow_mut().handle_identity(now, answer);
    report(&shared);
    shared.work.notify();
}

/// Reports the deliveries that were settled.
fn report<R: Runtime>(shared: &Rc<Shared<R>>) {
    let mut any = false;
    loop {
        let Some((delivery, times)) = shared.core.borrow_mut().poll_timed_delivery() else {
            break;
        };
        any = true;
        (shared.on_delivery.borrow_mut())(&delivery, times);
        shared.awaited.borrow_mut().settle(&delivery);
        shared.core.borrow_mut().recycle(delivery);
    }
    if any {
        shared.delivered.notify();
    }
}
