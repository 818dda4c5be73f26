//! The records of one producer that have no response yet, and those that brokers have acknowledged.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use highwater_client::producer::{Delivery, StageTimes};

use crate::clock::now_ns;
use crate::recorder::Recorder;
use crate::sequences::Sequences;

/// A record that the producer has taken.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    pub due_ns: u64,
    pub bytes: u64,
    /// That of its stamp.
    pub sequence: u64,
}

/// What one partition has acknowledged.
#[derive(Clone, Default)]
struct Acknowledged {
    sequences: Sequences,
    last_ns: u64,
}

#[derive(Default)]
pub struct Waiting {
    due: RefCell<Due>,
    /// The records of one delivery. It is empty between calls.
    settled: RefCell<Vec<Sent>>,
    /// Until it is set, records count nowhere.
    pub recorder: RefCell<Option<Rc<RefCell<Recorder>>>>,
    pub outstanding: Cell<usize>,
    /// When the first record was due that has failed since the last success.
    failing_since_ns: Cell<Option<u64>>,
    /// By partition.
    acknowledged: RefCell<Vec<Acknowledged>>,
    waker: RefCell<Option<Waker>>,
}

/// The records that are not settled, by token.
#[derive(Default)]
struct Due {
    first_token: u64,
    sent: VecDeque<Option<Sent>>,
}

impl Due {
    fn put(&mut self, token: u64, sent: Sent) {
        if self.sent.is_empty() {
            self.first_token = token;
        }
        assert_eq!(
            token,
            self.first_token + self.sent.len() as u64,
            "tokens count up"
        );
        self.sent.push_back(Some(sent));
    }

    fn take(&mut self, token: u64) -> Option<Sent> {
        let at = token.checked_sub(self.first_token)?;
        let found = self.sent.get_mut(at as usize)?.take();
        while let Some(None) = self.sent.front() {
            self.sent.pop_front();
            self.first_token += 1;
        }
        found
    }
}

impl Waiting {
    pub fn add(&self, token: u64, sent: Sent) {
        self.due.borrow_mut().put(token, sent);
        self.outstanding.set(self.outstanding.get() + 1);
    }

    /// Counts a record as failed.
    pub fn failed(&self, due_ns: u64, why: &str) {
        if let Some(recorder) = self.recorder.borrow().as_ref() {
            let since_ns = self.failing_since_ns.get().unwrap_or(due_ns).min(due_ns);
            self.failing_since_ns.set(Some(since_ns));
            let mut recorder = recorder.borrow_mut();
            recorder.failed(due_ns, 1, why);
            recorder.waited_in_vain(since_ns, now_ns());
        }
    }

    /// Counts records of one partition as stored. The stage times are those of their batch.
    pub fn succeeded(
        &self,
        partition: i32,
        records: impl Iterator<Item = Sent>,
        mut times: Option<StageTimes>,
    ) {
        let recorder = self.recorder.borrow();
        let Some(mut recorder) = recorder.as_ref().map(|it| it.borrow_mut()) else {
            return;
        };
        let mut all = self.acknowledged.borrow_mut();
        if all.len() <= partition as usize {
            all.resize(partition as usize + 1, Acknowledged::default());
        }
        let (acknowledged, now) = (&mut all[partition as usize], now_ns());

        self.failing_since_ns.set(None);
        let moved_ns = std::mem::replace(&mut acknowledged.last_ns, now);
        for sent in records {
            acknowledged.sequences.insert(sent.sequence);
            recorder.succeeded(sent.due_ns, moved_ns, now, sent.bytes);
            if let Some(times) = times.take() {
                recorder.timed(sent.due_ns, now, times);
            }
        }
    }

    /// Counts all records that still wait as failed.
    pub fn abandon(&self) {
        for sent in self.due.take().sent.iter().flatten() {
            self.failed(sent.due_ns, "not answered in time after the end");
        }
    }

    pub fn settle(&self, delivery: &Delivery, times: Option<StageTimes>) {
        // A batch's records are scattered over the queue. In a loop of their own, the cache misses overlap.
        let (mut due, mut settled) = (self.due.borrow_mut(), self.settled.borrow_mut());
        settled.extend(delivery.tokens.iter().filter_map(|token| due.take(*token)));
        self.outstanding.update(|count| count - settled.len());

        let records = settled.drain(..);
        match &delivery.outcome {
            Ok(_) => self.succeeded(delivery.partition, records, times),
            Err(error) => {
                let why = error.to_string();
                records.for_each(|sent| self.failed(sent.due_ns, &why));
            }
        }

        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Each partition that has acknowledged a record, with the sequences.
    pub fn take_acknowledged(&self) -> impl Iterator<Item = (i32, Sequences)> + use<> {
        let all = self.acknowledged.take().into_iter().map(|it| it.sequences);
        (0..).zip(all).filter(|(_, sequences)| sequences.runs() > 0)
    }

    /// Waits until fewer than `count` are outstanding.
    pub async fn fewer_than(&self, count: usize) {
        poll_fn(|context| {
            if self.outstanding.get() < count {
                return Poll::Ready(());
            }
            *self.waker.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
