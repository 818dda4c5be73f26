//! Feeds the records of the queue to a producer on the client's thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use super::queue::{Command, Queue, Records};
use super::results::{Results, Runs};
use crate::async_api::thread::Thread;
use crate::driver::on_tokio;
use crate::error::ClientError;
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

async fn send(
    producer: &on_tokio::ProducerHandle,
    records: &Records,
    results: Rc<Results>,
    runs: &RefCell<Runs>,
) {
    for index in 0..records.len() {
        let (topic, record, headers) = records.get(index);
        let record = RecordToSend {
            headers: &headers,
            ..record
        };
        match producer.send(topic, &record).await {
            Ok(token) => runs.borrow_mut().add(token, &results, index),
            Err(error) => results
                .set(index, Err(error))
                .into_iter()
                .for_each(Waker::wake),
        }
    }
}
