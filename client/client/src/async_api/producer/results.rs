//! The results of records, on their way back from the client's thread. Records that have crossed together
//! share one allocation for them.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use super::lock;
use crate::ClientError;
use crate::driver::{Delivered, outcome_of};
use crate::producer::Delivery;

/// [`Delivered`] with a boxed error, which is large and rare.
type Compact = Result<(i32, Option<i64>), Box<ClientError>>;

#[derive(Debug, Default)]
struct Slot {
    result: Option<Compact>,
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct Slots {
    slots: Vec<Slot>,
    /// No further result will come.
    is_closed: bool,
}

impl Slots {
    fn at(&mut self, index: usize) -> &mut Slot {
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, Slot::default);
        }
        &mut self.slots[index]
    }
}

/// The writing end of some records' results. Those that it has not written when it is dropped are `Ended`.
#[derive(Debug, Default)]
pub(super) struct Results(Arc<Mutex<Slots>>);

impl Results {
    pub fn future(&self, index: usize) -> DeliveryFuture {
        DeliveryFuture {
            slots: Arc::clone(&self.0),
            index,
        }
    }

    /// Returns the task to wake.
    pub fn set(&self, index: usize, result: Delivered) -> Option<Waker> {
        let mut slots = lock(&self.0);
        let slot = slots.at(index);
        slot.result = Some(result.map_err(Box::new));
        slot.waker.take()
    }
}

impl Drop for Results {
    fn drop(&mut self) {
        let mut slots = lock(&self.0);
        slots.is_closed = true;
        let wakers = Vec::from_iter(slots.slots.iter_mut().filter_map(|slot| slot.waker.take()));
        drop(slots);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Resolves to partition and offset of a record, or to why it was not delivered.
#[derive(Debug)]
#[must_use = "a record is sent whether or not its delivery is awaited"]
pub(super) struct DeliveryFuture {
    slots: Arc<Mutex<Slots>>,
    index: usize,
}

impl Future for DeliveryFuture {
    type Output = Delivered;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Delivered> {
        let mut slots = lock(&self.slots);
        if let Some(result) = slots.at(self.index).result.take() {
            return Poll::Ready(result.map_err(|error| *error));
        }
        if slots.is_closed {
            return Poll::Ready(Err(ClientError::Ended));
        }
        slots.at(self.index).waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Records with consecutive tokens and consecutive places in one [`Results`].
struct Run {
    results: Rc<Results>,
    first_index: usize,
    records: usize,
    unsettled: usize,
}

/// Where the result of each token goes. Every run has a record in the producer's buffer, which limits them.
#[derive(Default)]
pub(super) struct Runs {
    by_first_token: BTreeMap<u64, Run>,
    to_wake: Vec<Waker>,
}

impl Runs {
    /// Tokens are added in their order.
    pub fn add(&mut self, token: u64, results: &Rc<Results>, index: usize) {
        if let Some(mut last) = self.by_first_token.last_entry() {
            let (first_token, run) = (*last.key(), last.get_mut());
            if Rc::ptr_eq(&run.results, results)
                && run.first_index + run.records == index
                && first_token + run.records as u64 == token
            {
                run.records += 1;
                run.unsettled += 1;
                return;
            }
        }

        let run = Run {
            results: Rc::clone(results),
            first_index: index,
            records: 1,
            unsettled: 1,
        };
        self.by_first_token.insert(token, run);
    }

    pub fn settle(&mut self, delivery: &Delivery) {
        for (position, token) in delivery.tokens.iter().enumerate() {
            let Some((&first_token, run)) = self.by_first_token.range_mut(..=token).next_back()
            else {
                continue;
            };
            let index = run.first_index + (token - first_token) as usize;
            self.to_wake
                .extend(run.results.set(index, outcome_of(delivery, position)));

            run.unsettled -= 1;
            if run.unsettled == 0 {
                self.by_first_token.remove(&first_token);
            }
        }

        // A task that was woken earlier would find only a part of the batch's results, and sleep again.
        self.to_wake.drain(..).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::Receipt;

    #[test]
    fn each_record_gets_its_own_result_in_any_order() {
        let (results, mut runs) = (Rc::new(Results::default()), Runs::default());
        let mut futures = Vec::from_iter((0..5).map(|index| results.future(index)));
        // The third record was rejected and has no token. The last one never gets a result.
        for (token, index) in [(0, 0), (1, 1), (2, 3), (3, 4)] {
            runs.add(token, &results, index);
        }
        let rejection = ClientError::Usage("rejected".to_owned());
        results.set(2, Err(rejection.clone()));

        for (partition, tokens) in [(1, vec![1]), (0, vec![0, 2])] {
            let receipt = Receipt {
                base_offset: Some(10),
                log_append_time: None,
            };
            runs.settle(&Delivery {
                topic: "t".into(),
                partition,
                tokens,
                outcome: Ok(receipt),
            });
        }
        assert_eq!(runs.by_first_token.len(), 1);
        drop((results, runs));

        let mut context = Context::from_waker(Waker::noop());
        let found = Vec::from_iter(futures.iter_mut().map(|it| Pin::new(it).poll(&mut context)));
        let at = |partition, offset| Ok((partition, Some(offset)));
        let expected = [
            at(0, 10),
            at(1, 10),
            Err(rejection),
            at(0, 11),
            Err(ClientError::Ended),
        ];
        assert_eq!(found, expected.map(Poll::Ready));
    }
}
