//! The consumer of the async API, with a group or without.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use highwater_client::async_api::{self, Event, Message, TopicPartition};

use crate::checks::client::{Called, Consumer, Rebalances};
use crate::checks::records::Record;
use crate::client::call;
use crate::wait;

pub struct Reader {
    /// `None` only while it is dropped.
    inner: Option<async_api::Consumer>,
    /// As the events have told.
    owned: BTreeSet<TopicPartition>,
    rebalances: Rebalances,
}

impl Reader {
    pub fn new(inner: async_api::Consumer) -> Reader {
        Reader {
            inner: Some(inner),
            owned: BTreeSet::new(),
            rebalances: Rebalances::default(),
        }
    }

    pub fn inner(&mut self) -> &mut async_api::Consumer {
        self.inner.as_mut().expect("open")
    }

    async fn next_message(&mut self) -> Called<Message> {
        loop {
            match self.inner().next_event().await? {
                Event::Message(message) => return Ok(message),
                Event::Assigned(places) => {
                    assert!(
                        self.owned.is_disjoint(&places),
                        "assigned twice: {places:?}"
                    );
                    self.rebalances.assignments += 1;
                    self.owned.extend(places);
                }
                Event::Revoked(places) | Event::Lost(places) => {
                    assert!(
                        self.owned.is_superset(&places),
                        "taken, but not owned: {places:?}"
                    );
                    self.rebalances
                        .revoked
                        .extend(places.iter().map(|it| it.partition));
                    self.owned.retain(|it| !places.contains(it));
                }
                other => panic!("no check expects {other:?}"),
            }
        }
    }
}

fn record_of(message: &Message) -> Record {
    let copy = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
    let since_epoch = message
        .timestamp()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    Record {
        partition: message.partition(),
        key: copy(message.key()),
        value: copy(message.value()),
        headers: message
            .headers()
            .map(|(name, value)| (name.to_owned(), copy(value)))
            .collect(),
        timestamp_ms: since_epoch.map(|it| it.as_millis() as i64),
    }
}

impl Consumer for Reader {
    fn poll(&mut self, limit: Duration) -> Called<Option<(i64, Record)>> {
        let next = wait(async { tokio::time::timeout(limit, self.next_message()).await });
        let message = next.ok().transpose()?;
        Ok(message.map(|it| (it.offset(), record_of(&it))))
    }

    fn commit(&mut self) -> Called<()> {
        call(self.inner().commit())
    }

    fn set_paused(&mut self, topic: &str, partition: i32, is_paused: bool) -> Called<()> {
        if is_paused {
            call(self.inner().pause(topic, partition))
        } else {
            call(self.inner().resume(topic, partition))
        }
    }

    fn owned(&self) -> Vec<(String, i32)> {
        self.owned
            .iter()
            .map(|it| (it.topic.clone(), it.partition))
            .collect()
    }

    fn rebalances(&self) -> Rebalances {
        self.rebalances.clone()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // After a failure, a second panic would end the program.
        if let Some(inner) = self.inner.take()
            && !std::thread::panicking()
        {
            call(inner.close()).expect("closed");
        }
    }
}
