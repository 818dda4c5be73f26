//! Feeds the records of the queue to a producer on the client's thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use highwater_base::mutants::mutant;

use super::queue::{Command, Queue, Records};
use super::results::{Results, Runs};
use crate::async_api::thread::Thread;
use crate::driver::on_tokio;
use crate::error::{ClientError, ErrorKind};
use crate::producer::ProducerSettings;
use crate::record::RecordToSend;

/// One end of the queue, which tells the other when it is dropped.
#[derive(Debug)]
pub(super) struct End {
    pub queue: Arc<Queue>,
    on_drop: fn(&Queue),
}

impl Drop for End {
    fn drop(&mut self) {
        (self.on_drop)(&self.queue);
    }
}

/// Starts a producer with connections of its own, and returns the sending end of its queue.
pub(super) async fn start(thread: &Thread, settings: ProducerSettings) -> Result<End, ClientError> {
    let queue = Arc::new(Queue::default());
    let end = |on_drop| End {
        queue: Arc::clone(&queue),
        on_drop,
    };
    let (sender, receiver) = (end(Queue::close), end(Queue::abandon));

    let run = async move |client: on_tokio::Client| {
        pump(client.sibling(), settings, &receiver.queue).await;
    };
    thread.begin(run).await?;
    Ok(sender)
}

async fn pump(client: on_tokio::Client, settings: ProducerSettings, queue: &Queue) {
    let runs = Rc::new(RefCell::new(Runs::default()));
    let settled = Rc::clone(&runs);
    let producer = on_tokio::ProducerHandle::start(&client, settings, move |delivery| {
        settled.borrow_mut().settle(delivery)
    });

    let mut commands = Vec::new();
    loop {
        queue.take_all(&mut commands).await;
        if commands.is_empty() {
            return producer.flush().await;
        }
        for command in commands.drain(..) {
            match command {
                Command::Send(records, results) => {
                    send(&producer, &records, Rc::new(results), &runs).await;
                    queue.recycle(records);
                }
                Command::Expect {
                    topic,
                    partition,
                    offset,
                    done,
                } => {
                    let _ = done.send(producer.expect_offset(&topic, partition, offset).await);
                }
                Command::Flush(done) => {
                    producer.flush().await;
                    let _ = done.send(());
                }
            }
        }
        // Callers that keep the queue filled must not keep the sender from running. With an empty queue
        // this task waits anyway, and a yield would cost one more poll of the sockets.
        if !queue.is_empty() {
            tokio::task::yield_now().await;
        }
    }
}

/// A look-up that has failed. The records that came together share it, so that their waits do not add up.
struct Failure<'a> {
    topic: &'a str,
    /// `None` if it concerns the whole topic.
    partition: Option<i32>,
    error: ClientError,
}

impl<'a> Failure<'a> {
    /// `None` if the error concerns only its record.
    fn of(topic: &'a str, error: &ClientError) -> Option<Failure<'a>> {
        let partition = match error {
            _ if error.kind() == ErrorKind::Retriable => None,
            _ if mutant("U73") => return None,
            ClientError::UnknownPartition { partition, .. } => Some(*partition),
            ClientError::UnknownTopic { .. }
            | ClientError::Broker { .. }
            | ClientError::UnknownCode { .. } => None,
            _ => return None,
        };
        Some(Failure {
            topic,
            partition,
            error: error.clone(),
        })
    }

    fn covers(&self, topic: &str, partition: Option<i32>) -> bool {
        self.topic == topic && (self.partition.is_none() || self.partition == partition)
    }
}

async fn send(
    producer: &on_tokio::ProducerHandle,
    records: &Records,
    results: Rc<Results>,
    runs: &RefCell<Runs>,
) {
    let mut failures: Vec<Failure<'_>> = Vec::new();
    for index in 0..records.len() {
        let (topic, record, headers) = records.get(index);
        let record = RecordToSend {
            headers: &headers,
            ..record
        };
        let sent = match failures
            .iter()
            .find(|it| it.covers(topic, record.partition))
        {
            Some(failure) => Err(failure.error.clone()),
            None => {
                let sent = producer.send(topic, &record).await;
                sent.inspect_err(|error| failures.extend(Failure::of(topic, error)))
            }
        };

        match sent {
            Ok(token) => runs.borrow_mut().add(token, &results, index),
            Err(error) => {
                let waiting = results.set(index, Err(error));
                waiting.into_iter().for_each(Waker::wake);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_look_up_covers_the_records_that_would_repeat_it() {
        let covered = |error: ClientError| {
            let failure = Failure::of("t", &error);
            [("t", Some(7)), ("t", None), ("other", Some(7))].map(|(topic, partition)| {
                failure
                    .as_ref()
                    .is_some_and(|it| it.covers(topic, partition))
            })
        };
        let topic = || "t".to_owned();
        let denial = highwater_base::ErrorCode::TopicAuthorizationFailed.code();

        assert_eq!(
            covered(ClientError::UnknownTopic { topic: topic() }),
            [true, true, false]
        );
        let denial = ClientError::from_code("t", denial, None).expect("an error");
        assert_eq!(covered(denial), [true, true, false]);
        let missing = ClientError::UnknownPartition {
            topic: topic(),
            partition: 7,
            last: 0,
        };
        assert_eq!(covered(missing), [true, false, false]);
        assert_eq!(
            covered(ClientError::Usage("too large".to_owned())),
            [false; 3]
        );
    }
}
