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
    is_suspended: bool,
    has_demanded: bool,
    /// The application is working on this message.
    current: Option<Message>,
    /// The application is reacting to a rebalance, which waits for that.
    rebalance: Option<oneshot::Sender<()>>,
    /// The partitions that go with that rebalance.
    leaving: BTreeSet<TopicPartition>,
    /// The partitions with messages that the application has not committed or added to a transaction.
    uncommitted: BTreeSet<TopicPartition>,
    /// One of those was given up, so its next owner repeats the messages.
    has_given_up_messages: bool,
}

impl Inbox {
    pub fn new(news: mpsc::UnboundedReceiver<News>, signals: Arc<Signals>) -> Inbox {
        Inbox {
            news,
            signals,
            waiting: VecDeque::new(),
            failure: None,
            paused: BTreeSet::new(),
            is_suspended: false,
            has_demanded: false,
            current: None,
            rebalance: None,
            leaving: BTreeSet::new(),
            uncommitted: BTreeSet::new(),
            has_given_up_messages: false,
        }
    }

    /// Lets commits pass the message that was returned last.
    pub fn finish_current(&mut self) {
        if let Some(message) = self.current.take() {
            message.finish();
        }
    }

    /// Whether a commit now would leave out messages that were returned.
    pub fn has_given_up_messages(&self) -> bool {
        self.has_given_up_messages
    }

    /// The application has dealt with all messages so far, by a commit or a rewind.
    pub fn settle(&mut self) {
        self.uncommitted.clear();
        self.has_given_up_messages = false;
    }

    fn let_rebalance_go_on(&mut self) {
        if self.rebalance.take().is_some() {
            for place in std::mem::take(&mut self.leaving) {
                self.has_given_up_messages |= self.uncommitted.remove(&place);
            }
        }
    }

    /// `None` once the feeder has ended.
    pub fn poll_event(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Event, ClientError>>> {
        self.finish_current();
        self.let_rebalance_go_on();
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
        let is_active =
            |message: &Message| !self.is_suspended && !self.paused.contains(&message.batch.place);
        let at = self.waiting.iter().position(is_active)?;
        let message = self.waiting[at].clone();

        self.waiting[at].index += 1;
        if message.index + 1 == message.batch.len() {
            self.waiting.remove(at);
        }
        if !self.uncommitted.contains(&message.batch.place) {
            self.uncommitted.insert(message.batch.place.clone());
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
            News::Suspended(is_suspended) => self.is_suspended = is_suspended,
            News::Reset(reset) => return Some(Event::Reset(reset)),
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

        if !matches!(change, Rebalance::Assigned(_)) {
            self.leaving.clone_from(places);
        }

        match change {
            Rebalance::Assigned(places) => Event::Assigned(places),
            Rebalance::Revoked(places) => Event::Revoked(places),
            Rebalance::Lost(places) => Event::Lost(places),
        }
    }
}
