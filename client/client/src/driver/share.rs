//! A worker of a share group (KIP-932). One task sends its heartbeats, and `sessions` talks to the leaders.

mod sessions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::{ErrorCode, TopicId};

use self::sessions::Session;
use super::client::{Client, RETRY_BACKOFF};
use super::group::LEAVE_TIMEOUT;
use super::runtime::Runtime;
use crate::calls::{Acknowledge, FindCoordinator, ShareHeartbeat};
use crate::driver::signal::{Signal, unless};
use crate::error::{ClientError, Request, Setback, action};
use crate::record::FetchedRecord;

/// How a [`ShareConsumer`] fetches. The group's settings on the broker decide everything else.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareSettings {
    pub group: String,
    /// The records that one fetch locks, rounded up to a batch unless `is_exact`.
    pub max_records: i32,
    pub is_exact: bool,
    /// Fetch from one leader at a time, so that `max_records` limits the locks of all leaders together.
    pub fetches_in_turn: bool,
    pub max_bytes: i32,
    pub max_wait_ms: i32,
}

impl ShareSettings {
    #[must_use]
    pub fn new(group: &str) -> ShareSettings {
        ShareSettings {
            group: group.to_owned(),
            max_records: 500,
            is_exact: false,
            fetches_in_turn: false,
            max_bytes: 8 << 20,
            max_wait_ms: 500,
        }
    }
}

/// A record that is locked for this worker.
#[derive(Clone, Debug)]
pub struct SharedRecord {
    pub topic: Rc<str>,
    pub partition: i32,
    pub record: FetchedRecord,
    /// 1 for the first delivery.
    pub deliveries: i16,
    topic_id: TopicId,
    session: u64,
}

/// What an acknowledgement needs of a [`SharedRecord`]. It can cross threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordLock {
    session: u64,
    partition: (TopicId, i32),
    offset: i64,
}

impl SharedRecord {
    pub(crate) fn lock(&self) -> RecordLock {
        RecordLock {
            session: self.session,
            partition: (self.topic_id, self.partition),
            offset: self.record.offset,
        }
    }
}

#[derive(Default)]
struct State {
    assigned: BTreeMap<TopicId, Vec<i32>>,
    /// One for each broker. A number is not used again.
    sessions: BTreeMap<u64, Session>,
    last_session: u64,
    /// With `fetches_in_turn`: the leader that was asked last.
    last_leader: Option<i32>,
    records: Vec<SharedRecord>,
    /// Of the fetches, and of the heartbeats.
    setback: Setback,
    member_setback: Setback,
    /// For the next commit.
    unacknowledged: Option<ClientError>,
    refresh_ns: u64,
}

struct Worker<R: Runtime> {
    client: Client<R>,
    settings: RefCell<ShareSettings>,
    heartbeat: ShareHeartbeat,
    state: RefCell<State>,
    changed: Signal,
    ended: Signal,
}

/// Takes records from a queue. Each has to be acknowledged, or is delivered again when its lock expires.
/// Dropping the consumer releases its records.
pub struct ShareConsumer<R: Runtime>(Rc<Worker<R>>);

impl<R: Runtime> Drop for ShareConsumer<R> {
    fn drop(&mut self) {
        self.0.ended.notify();
        self.0.state.borrow_mut().sessions.clear();
    }
}

impl<R: Runtime> Worker<R> {
    fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let worker = Rc::clone(self);
        R::spawn(async move {
            unless(worker.ended.changed_since(0), task).await;
        });
    }

    fn note(&self, request: Request, error: ClientError) {
        let state = &mut *self.state.borrow_mut();
        let setback = match request {
            Request::Member => &mut state.member_setback,
            _ => &mut state.setback,
        };
        setback.failed(self.client.now(), action(request, &error), error);
    }

    async fn stay_member(self: Rc<Self>) {
        let mut call = self.heartbeat.clone();
        let find = FindCoordinator {
            group: call.group.clone(),
        };
        let coordinator = Cell::new(None);
        loop {
            let mut pause = RETRY_BACKOFF;
            match self.client.call_found(&find, &coordinator, &call).await {
                Ok(status) => {
                    call.epoch = status.epoch;
                    self.state.borrow_mut().member_setback.succeeded();
                    pause = Duration::from_millis(status.interval_ms.max(1) as u64);
                    if let Some(assigned) = status.assignment {
                        self.state.borrow_mut().assigned = assigned;
                    }
                }
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)
                    ) =>
                {
                    call.epoch = 0
                }
                Err(error) => self.note(Request::Member, error),
            }
            self.changed.notify();
            R::sleep(pause).await;
        }
    }
}

impl<R: Runtime> ShareConsumer<R> {
    /// Joins the group in the background.
    #[must_use]
    pub fn subscribe(client: &Client<R>, settings: ShareSettings, topics: &[String]) -> Self {
        // Kafka reads the id as a UUID in base64.
        let member_id = format!("{:016x}{:05x}A", R::unique_bits(), R::unique_bits() >> 44);
        let heartbeat = ShareHeartbeat {
            group: settings.group.clone(),
            member_id,
            epoch: 0,
            topics: topics.to_vec(),
        };
        let worker = Rc::new(Worker {
            client: client.clone(),
            settings: RefCell::new(settings),
            heartbeat,
            state: RefCell::default(),
            changed: Signal::default(),
            ended: Signal::default(),
        });
        worker.spawn(Rc::clone(&worker).stay_member());
        ShareConsumer(worker)
    }

    /// Sends the pending acknowledgements, and waits up to `timeout` for records. It may be cancelled.
    ///
    /// # Errors
    /// A broker keeps rejecting the worker, as for a missing right. It goes on once that has passed.
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<SharedRecord>, ClientError> {
        let worker = &self.0;
        let next = async {
            loop {
                let seen = [worker.changed.seen(), worker.client.inner.changed.seen()];
                worker.state.borrow_mut().member_setback.take_report()?;
                worker.state.borrow_mut().setback.take_report()?;
                let records = std::mem::take(&mut worker.state.borrow_mut().records);
                worker.send(records.is_empty());
                if !records.is_empty() {
                    return Ok(records);
                }
                R::timeout(
                    RETRY_BACKOFF,
                    unless(
                        worker.changed.changed_since(seen[0]),
                        worker.client.inner.changed.changed_since(seen[1]),
                    ),
                )
                .await;
            }
        };
        R::timeout(timeout, next).await.unwrap_or(Ok(Vec::new()))
    }

    /// Notes an acknowledgement, which the next poll or commit sends.
    pub fn acknowledge(&self, it: &SharedRecord, kind: Acknowledge) {
        self.acknowledge_lock(&it.lock(), kind);
    }

    pub(crate) fn acknowledge_lock(&self, lock: &RecordLock, kind: Acknowledge) {
        let state = &mut *self.0.state.borrow_mut();
        match state.sessions.get_mut(&lock.session) {
            Some(session) => session.acknowledge(lock.partition, lock.offset, kind),
            None => {
                let topic = self
                    .0
                    .name_of(lock.partition.0)
                    .unwrap_or("a deleted topic");
                state.unacknowledged =
                    ClientError::from_code(topic, ErrorCode::InvalidRecordState.code(), None);
            }
        }
    }

    /// The records that have arrived since the last poll.
    #[cfg(feature = "tokio")]
    pub(crate) fn unpolled_locks(&self) -> Vec<RecordLock> {
        Vec::from_iter(self.0.state.borrow().records.iter().map(SharedRecord::lock))
    }

    /// Whether an acknowledgement has no response yet.
    pub(crate) fn is_acknowledging(&self) -> bool {
        self.0
            .state
            .borrow()
            .sessions
            .values()
            .any(Session::is_acknowledging)
    }

    /// Waits until every acknowledgement has a response. It may be cancelled.
    pub(crate) async fn send_acknowledgements(&self) {
        while self.is_acknowledging() {
            let seen = self.0.changed.seen();
            self.0.send(false);
            self.0.changed.changed_since(seen).await;
        }
    }

    /// Waits until all acknowledgements so far are durable. An accepted record then never returns.
    ///
    /// # Errors
    /// One since the last commit has failed, so its record may be delivered again. The consumer goes on.
    pub async fn commit(&self) -> Result<(), ClientError> {
        if self.is_acknowledging() {
            let sent = async {
                self.send_acknowledgements().await;
                Ok(())
            };
            self.0.client.limited(sent).await?;
        }
        self.0
            .state
            .borrow_mut()
            .unacknowledged
            .take()
            .map_or(Ok(()), Err)
    }

    /// Changes [`ShareSettings::max_records`] for later fetches.
    pub fn set_max_records(&self, count: i32) {
        self.0.settings.borrow_mut().max_records = count;
    }

    /// Whether the coordinator has given it partitions.
    #[must_use]
    pub fn is_assigned(&self) -> bool {
        !self.0.state.borrow().assigned.is_empty()
    }

    /// What fails at the moment and is retried.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        let state = self.0.state.borrow();
        let of_member = state.member_setback.trouble.clone();
        of_member.or_else(|| state.setback.trouble.clone())
    }

    /// Commits, releases the other records, and leaves the group.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn close(self) -> Result<(), ClientError> {
        let committed = self.commit().await;
        let client = self.0.client.clone();
        let leave = ShareHeartbeat {
            epoch: -1,
            ..self.0.heartbeat.clone()
        };
        drop(self);
        // If this fails, the member's session times out.
        let _ = R::timeout(LEAVE_TIMEOUT, client.call_coordinator(&leave.group, &leave)).await;
        committed
    }
}
