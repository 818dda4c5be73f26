//! The broker under test as a client sees it: the steps and waits that many checks take.

use std::time::{Duration, Instant};

use super::client::{Called, Client, Consumer, Position, Sending};
use super::records::Record;

/// Longest wait for any single response; a healthy broker on loopback needs milliseconds.
pub const LIMIT: Duration = Duration::from_secs(20);

pub struct Broker<C> {
    pub client: C,
    pub bootstrap: String,
    /// Begins the name of every topic and group.
    pub prefix: String,
}

impl<C: Client> Broker<C> {
    pub fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Creates a topic and returns its full name once every partition has a leader.
    pub fn create(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> String {
        let topic = self.name(name);
        self.client
            .create_topic(&topic, partitions, configs)
            .expect("created");
        eventually("described after its creation", || {
            self.leaders(&topic) == partitions as usize
        });
        topic
    }

    /// How many partitions of the topic have a leader.
    pub fn leaders(&self, topic: &str) -> usize {
        match self.client.describe_topic(topic) {
            // The node that was asked may not know a new topic yet.
            Err(failure) if failure.code == Some(UNKNOWN_TOPIC) => 0,
            described => described
                .expect("described")
                .iter()
                .filter(|it| it.leader.is_some())
                .count(),
        }
    }

    pub fn send(&self, topic: &str, records: &[Record]) {
        self.client
            .produce(topic, records, Sending::USUAL)
            .expect("produced");
    }

    /// Reads `count` records of the first partitions by assignment.
    pub fn read(
        &self,
        topic: &str,
        partitions: i32,
        from: Position,
        count: usize,
    ) -> Vec<(i64, Record)> {
        let mut consumer = self
            .client
            .assign(topic, partitions, from)
            .expect("assigned");
        read_all(&mut consumer, count)
    }

    /// Leaves the broker as it was found. A topic that cannot be deleted is no failure here.
    pub fn delete_own_topics(&self) {
        for topic in self.client.list_topics().unwrap_or_default() {
            if topic.starts_with(&self.prefix)
                && let Err(failure) = self.client.delete_topic(&topic)
            {
                eprintln!("the topic {topic} stays: {}", failure.text);
            }
        }
    }
}

/// Polls until that many records have come, and no further.
pub fn read_next(consumer: &mut impl Consumer, count: usize) -> Vec<(i64, Record)> {
    let mut read = Vec::new();
    let deadline = Instant::now() + LIMIT;
    while read.len() < count {
        assert!(
            Instant::now() < deadline,
            "only {} of {count} records",
            read.len()
        );
        read.extend(consumer.poll(Duration::from_millis(100)).expect("read"));
    }
    read
}

/// Polls until that many records have come, and a little longer to see that no more do.
pub fn read_all(consumer: &mut impl Consumer, count: usize) -> Vec<(i64, Record)> {
    let mut read = read_next(consumer, count);
    while let Some(record) = consumer.poll(Duration::from_millis(50)).expect("read") {
        read.push(record);
    }
    read
}

/// Waits for a condition; it may poll.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "still not so: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Whether nodes come and go.
pub fn is_disturbed() -> bool {
    std::env::var_os("DISTURBED").is_some()
}

/// Expects a failure with that error code. Any other error is a failed call.
pub fn fails<T>(result: Called<T>, expected: i16, what: &str) {
    match result {
        Ok(_) => panic!("{what}: no error, expected the code {expected}"),
        Err(failure) if failure.code == Some(expected) => {}
        Err(failure) => panic!("{what}: {failure:?}"),
    }
}

// The protocol's error codes.
pub const OFFSET_OUT_OF_RANGE: i16 = 1;
pub const UNKNOWN_TOPIC: i16 = 3;
pub const LEADER_NOT_AVAILABLE: i16 = 5;
pub const MESSAGE_TOO_LARGE: i16 = 10;
pub const INVALID_TOPIC: i16 = 17;
pub const UNKNOWN_MEMBER_ID: i16 = 25;
pub const TOPIC_ALREADY_EXISTS: i16 = 36;
pub const INVALID_PARTITIONS: i16 = 37;
pub const NON_EMPTY_GROUP: i16 = 68;
pub const GROUP_ID_NOT_FOUND: i16 = 69;
