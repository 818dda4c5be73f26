//! A sequencer with a standby. Start two or more: one numbers the events, and the others follow its log.
//! When the log falls silent, a standby takes over with the next number.
//!
//! No lock service is needed. Each event is appended only at the offset after the last one that its writer
//! has seen, so the broker rejects a writer that has missed one.
//!
//! ```sh
//! highwater topic create events --partitions 1
//! cargo run -p highwater-client --features polling --example sequencer -- 127.0.0.1:9092 events first
//! ```

#![allow(
    clippy::disallowed_methods,
    reason = "an application reads its own clock"
)]

use std::error::Error;
use std::time::{Duration, Instant};

use highwater_client::consumer::Start;
use highwater_client::polling::{Consumer, Producer, SendError};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The active sequencer writes at least this often, so that silence means failure.
const INTERVAL: Duration = Duration::from_millis(2);
const TAKE_OVER_AFTER: Duration = Duration::from_millis(200);
/// On a CPU of its own, a sequencer would not wait.
const WAIT: Duration = Duration::from_millis(1);

struct Sequencer {
    topic: String,
    name: String,
    consumer: Consumer,
    producer: Producer,
    /// The application's state, as of the consumer's position.
    next_number: u64,
}

impl Sequencer {
    /// Applies the log's events until it has been silent for a while. Returns the offset of the next one.
    fn stand_by(&mut self) -> Outcome<i64> {
        let (mut last_event, mut last_trouble) = (Instant::now(), None);
        loop {
            if let Some(batch) = self.consumer.poll_waiting(WAIT)? {
                for record in batch.records() {
                    let event = str::from_utf8(record.value.unwrap_or_default())?;
                    let (number, _writer) = event.split_once(' ').ok_or("not an event")?;
                    self.next_number = number.parse::<u64>()? + 1;
                }
                last_event = Instant::now();
            }

            let trouble = self.consumer.trouble();
            if trouble != last_trouble {
                trouble
                    .iter()
                    .for_each(|error| eprintln!("retrying: {error}"));
                last_trouble = trouble;
            }

            // The producer looks the topic up beforehand, so that taking over does not have to.
            self.producer.poll();
            if self.producer.partitions(&self.topic).is_ok()
                && self.consumer.reached_end()
                && last_event.elapsed() >= TAKE_OVER_AFTER
                && let Some(end) = self.consumer.position(&self.topic, 0)
            {
                return Ok(end);
            }
        }
    }

    /// Writes events from `offset` on, until one fails and the results of all are known.
    fn lead(&mut self, offset: i64) -> Outcome {
        self.producer.expect_offset(&self.topic, 0, offset)?;
        let (mut sent, mut stored) = (self.next_number, self.next_number);
        let (mut due, mut has_failed) = (Instant::now(), false);

        while !has_failed || self.producer.outstanding() > 0 {
            if !has_failed && Instant::now() >= due && self.append(sent)? {
                sent += 1;
                due = Instant::now() + INTERVAL;
            }
            for delivery in self.producer.poll_waiting(WAIT) {
                has_failed |= delivery.offset.is_err();
                if !has_failed {
                    // Only now may anybody act on the event.
                    println!("{stored} {}", self.name);
                    stored += 1;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the buffer had room.
    fn append(&mut self, number: u64) -> Outcome<bool> {
        let event = format!("{number} {}", self.name);
        match self.producer.claim(&self.topic, event.len()) {
            Ok(mut claim) => {
                claim.value().copy_from_slice(event.as_bytes());
                claim.commit();
                Ok(true)
            }
            Err(SendError::Full | SendError::NotReady) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn main() -> Outcome {
    let [_, address, topic, name] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: sequencer HOST:PORT TOPIC NAME; the topic has one partition".into());
    };
    let mut sequencer = Sequencer {
        topic: topic.clone(),
        name: name.clone(),
        consumer: Consumer::new(address)?,
        producer: Producer::new(address)?,
        next_number: 0,
    };
    sequencer.consumer.assign(topic, 0, Start::BEGINNING);

    loop {
        let offset = sequencer.stand_by()?;
        eprintln!("taking over with number {}", sequencer.next_number);
        sequencer.lead(offset)?;
        eprintln!("standing by");
    }
}
