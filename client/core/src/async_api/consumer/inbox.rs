//! The half of a consumer that runs in the application's task: it returns messages and events in order.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::sync::{mpsc, oneshot};

use super::Event;
use super::feeder::{News, Signals};
use crate::ClientError;
use crate::async_api::Message;
use crate::driver::Rebalance;
use crate::group::TopicPartition;

pub(super) struct Inbox {
    news: mpsc::UnboundedReceiver<News>,
    signals: Arc<Signals>,
    /// The next message of each batch that has one.
    waiting: VecDeque<Message>,
    /// It comes after the waiting messages.
    failure: Option<ClientError>,
    paused: BTreeSet<TopicPartition>,
    has_demanded: bool,
    /// The application is working on this message.
    current: Option<Message>,
    /// The application is reacting to a rebalance, which waits for that.
    rebalance: Option<oneshot::Sender<()>>,
}

impl Inbox {
    pub fn new(news: mpsc::UnboundedReceiver<News>, signals: Arc<Signals>) -> Inbox {
        Inbox {
            news,
            signals,
            waiting: VecDeque::new(),
            failure: None,
            paused: BTreeSet::new(),
            has_demanded: false,
            current: None,
            rebalance: None,
        }
    }

    /// Lets commits pass the message that was returned last.
    pub fn finish_current(&mut self) {
        if let Some(message) = self.current.take() {
            message.finish();
        }
    }

    /// `None` once the feeder has ended.
    pub fn poll_event(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Event, ClientError>>> {
        self.finish_current();
        self.rebalance = None;
        self.signals.was_polled.store(true, Ordering::Relaxed);

        loop {
            // News come first, because they may take waiting messages away.
            let news = match self.news.try_recv() {
                Ok(news) => news,
                Err(_) => {
                    if let Some(message) = self.next_message() {
                        return Poll::Ready(Some(Ok(Event::Message(message))));
                    }
                    if let Some(failure) = self.failure.take() {
                        return Poll::Ready(Some(Err(failure)));
                    }

                    if !std::mem::replace(&mut self.has_demanded, true) {
                        self.signals.demand.notify_one();
                    }
                    match ready!(self.news.poll_recv(context)) {
                        Some(news) => news,
                        None => return Poll::Ready(None),
                    }
                }
            };
            if let Some(event) = self.apply(news) {
                return Poll::Ready(Some(Ok(event)));
            }
        }
    }

    fn next_message(&mut self) -> Option<Message> {
        let is_active = |message: &Message| !self.paused.contains(&message.batch.place);
        let at = self.waiting.iter().position(is_active)?;
        let message = self.waiting[at].clone();

        self.waiting[at].index += 1;
        if message.index + 1 == message.batch.len() {
            self.waiting.remove(at);
        }
        self.current = Some(message.clone());
        Some(message)
    }

    fn apply(&mut self, news: News) -> Option<Event> {
        match news {
            News::Fetched(batches, failure) => {
                let firsts = batches.into_iter().map(|batch| Message { batch, index: 0 });
                self.waiting.extend(firsts);
                self.failure = failure;
                self.has_demanded = false;
            }
            News::Moved(None) => self.waiting.clear(),
            News::Moved(Some(place)) => self.waiting.retain(|message| message.batch.place != place),
            News::Paused(place, true) => drop(self.paused.insert(place)),
            News::Paused(place, false) => drop(self.paused.remove(&place)),
            News::Rebalance(change, seen) => {
                self.rebalance = Some(seen);
                return Some(self.follow(change));
            }
        }
        None
    }

    fn follow(&mut self, change: Rebalance) -> Event {
        let (Rebalance::Assigned(places) | Rebalance::Revoked(places) | Rebalance::Lost(places)) =
            &change;
        self.waiting
            .retain(|message| !places.contains(&message.batch.place));
        self.paused.retain(|place| !places.contains(place));

        match change {
            Rebalance::Assigned(places) => Event::Assigned(places),
            Rebalance::Revoked(places) => Event::Revoked(places),
            Rebalance::Lost(places) => Event::Lost(places),
        }
    }
}
