//! The consumer, with a group or without.

mod builder;
mod feeder;
mod inbox;

pub use builder::ConsumerBuilder;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::sync::{mpsc, oneshot};

use self::feeder::{Feeder, Signals, Source};
use self::inbox::Inbox;
use super::remote::{self, Remote};
use super::{Client, Message};
use crate::ClientError;
use crate::calls::OffsetCommit;
use crate::consumer::Reset;
use crate::driver::on_tokio;
use crate::group::TopicPartition;

/// What [`Consumer::next_event`] returns. A rebalance waits until the next event is requested.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The next record.
    Message(Message),
    /// The member has got these partitions. It has returned none of their records, and can seek or pause.
    Assigned(BTreeSet<TopicPartition>),
    /// The member is about to give up these partitions, and can still commit their offsets.
    Revoked(BTreeSet<TopicPartition>),
    /// Other members may already have these partitions, so their offsets cannot be committed.
    Lost(BTreeSet<TopicPartition>),
    /// The position in a partition was no longer valid. The next messages come from another offset.
    Reset(Reset),
}

/// A consumer, which is a [`Stream`] of messages. It comes from [`Client::consumer`].
///
/// A message counts as processed when the next one is requested, or at [`commit`](Self::commit) or
/// [`close`](Self::close). Only processed messages are committed, so each is processed at least once.
/// Dropping a member leaves its group in the background, without counting the last message.
pub struct Consumer {
    remote: Remote<Rc<Feeder>>,
    inbox: Inbox,
    closed: oneshot::Receiver<Result<(), ClientError>>,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Consumer {
    async fn start(
        client: &Client,
        open: impl AsyncFnOnce(on_tokio::Client) -> Result<Source, ClientError> + Send + 'static,
    ) -> Result<Consumer, ClientError> {
        let (remote, steps) = remote::channel();
        let (news, received) = mpsc::unbounded_channel();
        let signals = Arc::new(Signals::default());
        let (on_start, started) = oneshot::channel();
        let (on_close, closed) = oneshot::channel();
        let inbox = Inbox::new(received, Arc::clone(&signals));

        let serve = async move |client: on_tokio::Client| match open(client.sibling()).await {
            Err(error) => drop(on_start.send(Err(error))),
            Ok(source) => {
                drop(on_start.send(Ok(())));
                drop(on_close.send(Feeder::new(source, news).run(steps, &signals).await));
            }
        };
        client.thread.begin(serve).await?;
        started.await.map_err(|_| ClientError::Ended)??;
        Ok(Consumer {
            remote,
            inbox,
            closed,
        })
    }

    /// Waits for the next message, and follows rebalances meanwhile. Safe to cancel, as is the stream.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut consumer: Consumer) -> Result<(), ClientError> {
    /// let message = consumer.recv().await?;
    /// println!("{}: {:?}", message.offset(), message.value());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// A partition cannot go on, which is returned once, or the member is fenced. Or a broker keeps
    /// rejecting the consumer, as for a missing right: that comes every ten seconds, and is not final.
    pub async fn recv(&mut self) -> Result<Message, ClientError> {
        let next = poll_fn(|context| Pin::new(&mut *self).poll_next(context));
        next.await.unwrap_or(Err(ClientError::Ended))
    }

    /// Waits for the next message or change of the assignment. Safe to cancel.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut consumer: Consumer) -> Result<(), ClientError> {
    /// match consumer.next_event().await? {
    ///     Event::Message(message) => println!("{:?}", message.value()),
    ///     Event::Reset(reset) => eprintln!("{reset}"),
    ///     _ => {}
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Consumer::recv`].
    pub async fn next_event(&mut self) -> Result<Event, ClientError> {
        let next = poll_fn(|context| self.inbox.poll_event(context));
        next.await.unwrap_or(Err(ClientError::Ended))
    }

    /// Commits the offsets after all messages that were returned. If this is cancelled, they may be
    /// committed all the same.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut consumer: Consumer) -> Result<(), ClientError> {
    /// println!("{:?}", consumer.recv().await?.value());
    /// consumer.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The consumer has no group. Or `NotMember`: it has given up a partition before its messages were
    /// committed, so the next owner repeats them. The consumer goes on.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.inbox.finish_current();
        let is_incomplete = self.inbox.has_given_up_messages();
        let step = async move |feeder: &mut Rc<Feeder>| {
            let member = feeder.member()?;
            member.commit().await?;
            // Automatic commits include one before each revocation.
            Ok((is_incomplete && !member.commits_by_itself()).then(|| member.not_member()))
        };

        let left_out = self.remote.run(step).await?;
        self.inbox.settle();
        left_out.map_or(Ok(()), Err)
    }

    pub(super) async fn offsets_for_transaction(&mut self) -> Result<OffsetCommit, ClientError> {
        self.inbox.finish_current();
        let is_incomplete = self.inbox.has_given_up_messages();
        let step = async move |feeder: &mut Rc<Feeder>| {
            let member = feeder.member()?;
            if member.commits_by_itself() {
                return Err(ClientError::Usage(
                    "the consumer also commits outside of transactions; build it with \
                     `manual_commit`"
                        .to_owned(),
                ));
            }
            if is_incomplete {
                return Err(member.not_member());
            }
            member.offsets_for_transaction()
        };
        self.remote.run(step).await
    }

    /// A transaction has taken the result of [`Consumer::offsets_for_transaction`].
    pub(super) fn offsets_were_sent(&mut self) {
        self.inbox.settle();
    }

    /// Goes on at `offset` in an assigned partition. If this is cancelled, it may still take effect.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut consumer: Consumer) -> Result<(), ClientError> {
    /// consumer.seek("orders", 0, 1_000).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The partition is not assigned to this consumer, or the offset is negative.
    pub async fn seek(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        check_offset(offset)?;
        let place = TopicPartition::new(topic, partition);
        let step = async move |feeder: &mut Rc<Feeder>| feeder.seek(place, offset);
        self.remote.run(step).await
    }

    /// Returns each partition to its committed offset, or else to its first message, as after an aborted
    /// transaction. If this is cancelled, repeat it before the next message.
    ///
    /// # Errors
    /// The consumer has no group, or the offsets cannot be looked up. Nothing has moved then.
    pub async fn rewind(&mut self) -> Result<(), ClientError> {
        let step = async |feeder: &mut Rc<Feeder>| feeder.rewind().await;
        self.remote.run(step).await?;
        self.inbox.settle();
        Ok(())
    }

    /// Returns no messages of a partition until it is resumed or assigned anew. If this is cancelled, it
    /// may still take effect.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub async fn pause(&mut self, topic: &str, partition: i32) -> Result<(), ClientError> {
        self.set_paused(TopicPartition::new(topic, partition), true)
            .await
    }

    /// Goes on where the partition was paused. If this is cancelled, it may still take effect.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub async fn resume(&mut self, topic: &str, partition: i32) -> Result<(), ClientError> {
        self.set_paused(TopicPartition::new(topic, partition), false)
            .await
    }

    async fn set_paused(
        &mut self,
        place: TopicPartition,
        is_paused: bool,
    ) -> Result<(), ClientError> {
        let step = async move |feeder: &mut Rc<Feeder>| feeder.set_paused(place, is_paused);
        self.remote.run(step).await
    }

    /// What delays messages at the moment and is being retried, such as a missing topic. It may ask a
    /// broker. Safe to cancel.
    pub async fn trouble(&self) -> Option<ClientError> {
        let step = async |feeder: &mut Rc<Feeder>| Ok(feeder.trouble().await);
        self.remote.run(step).await.unwrap_or_else(Some)
    }

    /// Commits, unless commits are manual, and leaves the group. Once polled it is safe to cancel: it goes
    /// on in the background.
    ///
    /// # Errors
    /// The commit has failed.
    pub async fn close(mut self) -> Result<(), ClientError> {
        self.inbox.finish_current();
        drop(self.remote);
        self.closed.await.map_err(|_| ClientError::Ended)?
    }
}

fn check_offset(offset: i64) -> Result<(), ClientError> {
    if offset < 0 {
        return Err(ClientError::Usage(format!(
            "the offset is {offset}; allowed is 0 or more"
        )));
    }
    Ok(())
}

impl Stream for Consumer {
    type Item = Result<Message, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(self.inbox.poll_event(context)) {
                Some(Ok(Event::Message(message))) => Some(Ok(message)),
                Some(Ok(_)) => continue,
                Some(Err(error)) => Some(Err(error)),
                None => None,
            });
        }
    }
}
