//! The coordinator's safety rules, with a log whose commits the test controls.

mod eviction;
mod hold;
mod losses;

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::allowance::NodeLimit;
use highwater_base::coordinator::{Ticket, WriteId};
use highwater_base::prng::Prng;
use highwater_base::transaction::{Outcome, ProducerEpoch, Protocol};
use highwater_base::{BatchHeader, ErrorCode, Now, Offset, TopicId};
use highwater_transactions::call::{Call, Inquiry, Verdict};
use highwater_transactions::guard::{Guard, Stamp};
use highwater_transactions::{
    Action, Config, Coordinator, Limits, Order, Output, Record, Request, Response, State,
};

const AMPLE: usize = 1 << 30;

fn limits(ids: usize, bytes: usize) -> Limits {
    Limits {
        ids: NodeLimit::of_one_core(ids),
        bytes: NodeLimit::of_one_core(bytes),
    }
}

struct Host {
    unclean_epoch: Option<i32>,
    it: Coordinator,
    now: Now,
    out: Vec<Output>,
    writing: VecDeque<(WriteId, Vec<u8>)>,
    log: Vec<(Offset, Vec<u8>)>,
    responses: Vec<Response>,
    unconfirmed: VecDeque<(Ticket, Request)>,
    orders: VecDeque<Order>,
}

impl Host {
    /// With the id "a" in a transaction of two partitions.
    fn open() -> (Host, ProducerEpoch) {
        Host::limited(limits(AMPLE, AMPLE))
    }

    fn limited(limits: Limits) -> (Host, ProducerEpoch) {
        let config = Config {
            partitions: 1,
            timeout_max_ms: 5000,
            id_expiration_ms: 60_000,
            epoch_max: 3,
            rewrite_records_min: 10,
        };
        let mut host = Host {
            it: Coordinator::new(config, limits),
            unclean_epoch: None,
            now: Now {
                monotonic_ns: 1,
                wall_ms: 1,
            },
            out: Vec::new(),
            writing: VecDeque::new(),
            log: Vec::new(),
            responses: Vec::new(),
            unconfirmed: VecDeque::new(),
            orders: VecDeque::new(),
        };
        host.it.supply(host.now, 0..1000, &mut host.out);
        host.reload(None);
        let producer = host.grant(INIT).expect("it succeeds");
        host.grant(add(producer, 2)).expect("it succeeds");
        (host, producer)
    }

    fn reload(&mut self, lost_upto: Option<Offset>) {
        self.it.resign(self.now, 0, &mut self.out);
        self.markers();
        self.writing.clear();
        self.it.begin_loading(0);
        for (_, batch) in &self.log {
            self.it
                .load(0, &BatchHeader::parse(batch).expect("it succeeds"), batch);
        }
        lost_upto.into_iter().for_each(|to| self.it.lose(0, to));
        self.it
            .finish_loading(self.now, 0, 1, self.unclean_epoch, &mut self.out);
        self.turn();
    }

    fn turn(&mut self) {
        self.it.end_turn(self.now, &mut self.out);
        for output in self.out.drain(..) {
            match output {
                Output::Answer(_, response) => self.responses.push(response),
                Output::Order(Order::Confirm(ticket, request)) => {
                    self.unconfirmed.push_back((ticket, request))
                }
                Output::Order(order) => self.orders.push_back(order),
                Output::Append { write, batch, .. } => self.writing.push_back((write, batch)),
                Output::TruncateBefore { offset, .. } => self.log.retain(|it| it.0 >= offset),
                Output::Reload { .. } | Output::LossNotAccepted { .. } => {
                    unreachable!("no write fails")
                }
            }
        }
    }

    fn send(&mut self, id: &str, action: Action) {
        self.it
            .handle(self.now, Ticket(0), Request::new(id, action), &mut self.out);
        self.turn();
    }

    /// Confirms the leadership and commits all writes.
    fn commit(&mut self) {
        while let Some((ticket, request)) = self.unconfirmed.pop_front() {
            self.it.handle(self.now, ticket, request, &mut self.out);
        }
        self.turn();
        while let Some((write, mut batch)) = self.writing.pop_front() {
            let leader_epoch = self.unclean_epoch.unwrap_or(0);
            batch[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
            let offset = self.log.last().map_or(Offset::ZERO, |it| it.0.plus(10));
            self.log.push((offset, batch));
            self.it
                .committed(self.now, 0, (write, offset), &mut self.out);
            self.turn();
        }
    }

    fn ask(&mut self, id: &str, action: Action) -> Response {
        self.send(id, action);
        self.commit();
        self.responses.pop().expect("it succeeds")
    }

    fn grant(&mut self, action: Action) -> Result<ProducerEpoch, ErrorCode> {
        self.ask("a", action).grant().map(|it| it.producer)
    }

    fn record(&mut self) -> Record {
        let Response::Described(record) = self.ask("a", Action::Describe) else {
            panic!("the id is unknown")
        };
        *record
    }

    fn markers(&mut self) -> usize {
        self.turn();
        self.orders
            .drain(..)
            .filter(|it| matches!(it, Order::Mark(_)))
            .count()
    }

    fn mark(&mut self, count: usize) {
        (0..count).for_each(|_| self.it.marked(self.now, &Arc::from("a"), &mut self.out));
        self.commit();
    }

    fn pass_ms(&mut self, ms: u64) {
        self.now = Now {
            monotonic_ns: self.now.plus_ms(ms),
            wall_ms: self.now.wall_ms + ms as i64,
        };
        self.it.tick(self.now, &mut self.out);
        self.commit();
    }
}

const INIT: Action = Action::Init {
    timeout_ms: 5000,
    resumes: None,
};

fn add(producer: ProducerEpoch, count: i32) -> Action {
    Action::Add {
        producer,
        partitions: [((Arc::from("t"), TopicId([7; 16])), (0..count).collect())].into(),
        metadata_end: 9,
    }
}

fn commit(producer: ProducerEpoch) -> Action {
    Action::End {
        producer,
        outcome: Outcome::Commit,
        protocol: Protocol::V2,
    }
}

#[test]
fn each_step_of_a_commit_waits_for_the_one_before() {
    let (mut host, producer) = Host::open();
    host.send("a", commit(producer));
    assert_eq!((host.responses.len(), host.markers()), (0, 0));
    host.commit();
    assert_eq!((host.responses.len(), host.markers()), (1, 2));
    host.mark(1);
    assert_eq!(host.record().state, State::Prepare(Outcome::Commit));
    host.reload(None);
    assert_eq!(host.markers(), 2);
    host.mark(2);
    assert_eq!(host.record().state, State::Complete(Outcome::Commit));
}

#[test]
fn a_timeout_fences_and_an_idle_id_expires() {
    let (mut host, producer) = Host::open();
    host.pass_ms(4999);
    assert_eq!(host.markers(), 0);
    host.pass_ms(1);
    host.mark(2);
    host.send("a", add(producer, 1));
    assert_eq!(host.responses, [], "a rejection waits for the confirmation");
    assert_eq!(host.grant(add(producer, 1)), Err(ErrorCode::ProducerFenced));
    (0..3).for_each(|_| host.pass_ms(60_000));
    host.reload(None);
    assert_eq!(host.it.id_count(), 0);
}

#[test]
fn with_lost_records_nothing_is_served_or_aborted() {
    let (mut host, producer) = Host::open();
    host.reload(Some(Offset(100)));
    host.pass_ms(10_000);
    assert_eq!(
        (host.markers(), host.grant(commit(producer))),
        (0, Err(ErrorCode::CoordinatorNotAvailable))
    );
    host.it
        .accept_loss(host.now, 0, &mut host.out)
        .expect("it succeeds");
    host.commit();
    host.mark(2);
    assert_ne!(host.grant(INIT).expect("it succeeds").id, producer.id);
}

#[test]
fn retries_survive_exhausted_epochs_rewrites_and_reloads() {
    let (mut host, mut producer) = Host::open();
    host.ask("idle", INIT);
    for _ in 0..40 {
        let next = host.grant(commit(producer)).expect("it succeeds");
        host.reload(None);
        host.mark(2);
        assert_eq!(host.grant(commit(producer)), Ok(next));
        assert!(next > producer && next.epoch <= 3 && host.log.len() < 25);
        producer = host.grant(add(next, 2)).expect("it succeeds");
    }
    assert_eq!(host.it.id_count(), 2);
}

#[test]
fn limits_reject_and_change_nothing() {
    let (mut host, producer) = Host::limited(limits(1, AMPLE));
    let before = host.record();
    assert_eq!(
        host.grant(add(producer, 10_001)),
        Err(ErrorCode::PolicyViolation)
    );
    let codes = ["c", &"d".repeat(1025)].map(|id| host.ask(id, INIT).grant().err());
    assert_eq!(
        codes,
        [
            Some(ErrorCode::PolicyViolation),
            Some(ErrorCode::InvalidRequest)
        ]
    );
    assert_eq!(host.record(), before);
}

#[test]
fn late_calls_are_ignored() {
    let (mut guard, at) = (Guard::default(), |offset| Stamp {
        epoch: 1,
        offset: Offset(offset),
    });
    assert!(guard.verify(at(1), 0, -1) && guard.mark(at(2), -1));
    assert!(!guard.verify(at(2), 0, 1));
    assert!(guard.verify(at(3), 0, 1));
    assert!(!guard.mark(at(2), 1) && !Guard::default().mark(at(9), 2));
}

#[test]
fn whatever_decodes_survives_a_round_trip() {
    let ((mut host, _), mut prng) = (Host::open(), Prng::new(1));
    let record = host.record();
    assert_eq!(
        Record::decode(&record.encode()).expect("it succeeds"),
        record
    );
    for mut bytes in std::iter::repeat_n(record.encode(), 10_000) {
        let length = bytes.len() as u64;
        bytes[prng.below(length) as usize] = prng.next_u64() as u8;
        bytes.truncate(prng.below(4 * length) as usize);
        if let Ok(it) = Record::decode(&bytes) {
            assert_eq!(Record::decode(&it.encode()).expect("it succeeds"), it);
        }
    }
}
