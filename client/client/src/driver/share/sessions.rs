//! A worker's share session with each leader. It has its own connection and one request in flight. A failed
//! request ends both, which releases the session's records.

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::TopicId;
use highwater_base::mutants::mutant;

use super::{SharedRecord, Worker};
use crate::calls::{Acknowledge, ShareAcknowledge, ShareExchange, ShareFetch, SharedPartition};
use crate::driver::{Link, Runtime};
use crate::error::{self, ClientError};

type Partition = (TopicId, i32);
type ByLeader = BTreeMap<i32, BTreeSet<Partition>>;
const BACKOFF_MS: u64 = 25;
/// The longest that a leader without records keeps the others waiting for their turn.
const TURN_MS: i32 = 25;

#[derive(Default)]
pub(super) struct Session {
    broker: i32,
    link: Option<Rc<Link>>,
    epoch: i32,
    partitions: BTreeSet<Partition>,
    pending: BTreeMap<Partition, BTreeMap<i64, Acknowledge>>,
    /// While a request is in flight: whether it has acknowledgements.
    in_flight: Option<bool>,
}

enum Request {
    Fetch(ShareFetch),
    Acknowledge(ShareAcknowledge),
}

impl Drop for Session {
    fn drop(&mut self) {
        self.link.iter().for_each(|it| it.end());
    }
}

impl Session {
    pub fn acknowledge(&mut self, partition: Partition, offset: i64, kind: Acknowledge) {
        self.pending
            .entry(partition)
            .or_default()
            .insert(offset, kind);
    }

    pub fn is_acknowledging(&self) -> bool {
        self.in_flight == Some(true) || !self.pending.is_empty()
    }
}

/// One of the partitions with its leader, chosen by random bits.
fn one_of(all: &ByLeader, bits: u64) -> ByLeader {
    let count: usize = all.values().map(BTreeSet::len).sum();
    let mut pairs = all
        .iter()
        .flat_map(|(leader, own)| own.iter().map(move |it| (*leader, *it)));
    let chosen = pairs.nth(bits as usize % count.max(1));
    ByLeader::from_iter(chosen.map(|(leader, partition)| (leader, BTreeSet::from([partition]))))
}

impl<R: Runtime> Worker<R> {
    fn refresh(&self) {
        let now = self.client.now();
        let at_ns = &mut self.state.borrow_mut().refresh_ns;
        if now.reached(*at_ns) {
            *at_ns = now.plus_ms(BACKOFF_MS);
            self.client
                .refresh_in_background(self.heartbeat.topics.clone());
        }
    }

    pub(super) fn name_of(&self, id: TopicId) -> Option<&str> {
        let has_id = |name: &&str| {
            self.client
                .with_metadata(|all| all.topic(name).is_some_and(|it| it.id == id))
        };
        self.heartbeat
            .topics
            .iter()
            .map(String::as_str)
            .find(has_id)
    }

    fn by_leader(&self) -> ByLeader {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        let assigned = self.state.borrow().assigned.clone();
        for (id, numbers) in assigned {
            let name = self.name_of(id);
            for number in numbers {
                match self
                    .client
                    .with_metadata(|it| it.leader(name?, number).ok())
                {
                    Some((leader, _)) => drop(all.entry(leader).or_default().insert((id, number))),
                    None => self.refresh(),
                }
            }
        }
        all
    }

    /// Begins a request on every idle session that has a reason for one.
    pub(super) fn send(self: &Rc<Self>, wants_records: bool) {
        let mut wanted = if wants_records {
            self.by_leader()
        } else {
            BTreeMap::new()
        };
        let state = &mut *self.state.borrow_mut();
        let mut wait_ms = self.settings.borrow().max_wait_ms;
        let takes_turns = self.settings.borrow().fetches_in_turn;
        if takes_turns && state.last_session == 0 && !mutant("U75") {
            // Workers that end after one job would otherwise all take it from the same partition.
            wait_ms = wait_ms.min(TURN_MS);
            wanted = one_of(&wanted, R::unique_bits());
        } else if takes_turns && wanted.len() > 1 {
            wait_ms = wait_ms.min(TURN_MS);
            let is_idle = state.sessions.values().all(|it| it.in_flight.is_none());
            let later = wanted.keys().find(|it| Some(**it) > state.last_leader);
            let next = later.or(wanted.keys().next()).copied().filter(|_| is_idle);
            wanted.retain(|leader, _| Some(*leader) == next);
            state.last_leader = next.or(state.last_leader);
        }

        for &broker in wanted.keys() {
            if state.sessions.values().all(|it| it.broker != broker) {
                state.last_session += 1;
                state.sessions.entry(state.last_session).or_default().broker = broker;
            }
        }
        for (id, session) in state
            .sessions
            .iter_mut()
            .filter(|(_, it)| it.in_flight.is_none())
        {
            let wanted = wanted.remove(&session.broker).unwrap_or_default();
            if !wanted.is_empty() || !session.pending.is_empty() {
                let request = self.next_request(session, wanted, wait_ms);
                self.spawn(Rc::clone(self).exchange(*id, request));
            }
        }
    }

    fn next_request(&self, it: &mut Session, wanted: BTreeSet<Partition>, wait_ms: i32) -> Request {
        it.in_flight = Some(!it.pending.is_empty());
        let mut session = ShareExchange {
            group: self.heartbeat.group.clone(),
            member_id: self.heartbeat.member_id.clone(),
            epoch: it.epoch,
            partitions: std::mem::take(&mut it.pending),
        };
        it.epoch = it.epoch.checked_add(1).unwrap_or(1);
        if wanted.is_empty() || session.renews() {
            return Request::Acknowledge(ShareAcknowledge(session));
        }
        for added in wanted.difference(&it.partitions) {
            session.partitions.entry(*added).or_default();
        }
        it.partitions.extend(session.partitions.keys());
        let forgotten = it.partitions.difference(&wanted).copied().collect();
        it.partitions = wanted;
        let settings = self.settings.borrow();
        Request::Fetch(ShareFetch {
            session,
            forgotten,
            max_wait_ms: wait_ms,
            max_bytes: settings.max_bytes,
            max_records: settings.max_records.max(1),
            is_exact: settings.is_exact,
        })
    }

    fn session(&self, id: u64) -> RefMut<'_, Session> {
        RefMut::map(self.state.borrow_mut(), |it| {
            it.sessions.get_mut(&id).expect("only its request ends it")
        })
    }

    async fn call(&self, id: u64, request: Request) -> Result<Vec<SharedPartition>, ClientError> {
        let known = self.session(id).link.clone();
        let link = if let Some(link) = known {
            link
        } else {
            let broker = self.session(id).broker;
            let link = self.client.open(&self.client.address_of(broker)?).await?;
            Rc::clone(self.session(id).link.insert(link))
        };
        match request {
            Request::Fetch(it) => self.client.call_on(&link, &it).await,
            Request::Acknowledge(it) => self.client.call_on(&link, &it).await,
        }
    }

    async fn exchange(self: Rc<Self>, id: u64, request: Request) {
        match self.call(id, request).await {
            Ok(partitions) => {
                if partitions.iter().all(|it| it.error.is_none()) {
                    self.state.borrow_mut().setback.succeeded();
                }
                let backs_off = partitions.iter().any(|it| it.error.is_some())
                    && partitions.iter().all(|it| it.records.is_empty());
                partitions.into_iter().for_each(|it| self.receive(id, it));
                if backs_off {
                    R::sleep(Duration::from_millis(BACKOFF_MS)).await;
                }
                self.session(id).in_flight = None;
            }
            Err(error) => {
                self.note(error::Request::Fetch, error.clone());
                self.refresh();
                R::sleep(Duration::from_millis(BACKOFF_MS)).await;
                let state = &mut *self.state.borrow_mut();
                state.records.retain(|it| it.session != id);
                if state
                    .sessions
                    .remove(&id)
                    .is_some_and(|it| it.is_acknowledging())
                {
                    state.unacknowledged = Some(error);
                }
            }
        }
        self.changed.notify();
    }

    fn receive(&self, session: u64, it: SharedPartition) {
        if let Some(error) = it.error {
            self.note(error::Request::Fetch, error);
            self.refresh();
        }
        let (topic_id, partition) = it.partition;
        for offset in it.gaps {
            self.session(session)
                .acknowledge(it.partition, offset, Acknowledge::Gap);
        }
        let state = &mut *self.state.borrow_mut();
        state.unacknowledged = it.unacknowledged.or(state.unacknowledged.take());
        // The records of a topic that the metadata has lost return when their locks expire.
        let Some(topic) = self.name_of(topic_id).map(Rc::<str>::from) else {
            return;
        };
        state.records.extend(
            it.records
                .into_iter()
                .map(|(record, deliveries)| SharedRecord {
                    topic: Rc::clone(&topic),
                    partition,
                    record,
                    deliveries,
                    topic_id,
                    session,
                }),
        );
    }
}
