//! Makes the records of one producer.

use highwater_base::prng::Prng;
use highwater_client::RecordToSend;

use crate::payload::Values;
use crate::stamp::Stamp;
use crate::waiting::Sent;
use crate::workload::{Producers, Spread};

/// It chooses each record's partition itself, because the stamp counts by partition.
pub struct Maker<'a> {
    producers: &'a Producers,
    headers: Vec<(&'a str, Option<&'a [u8]>)>,
    pub topic: &'a str,
    /// Its `due_ns` is the start of the run, and its sequence is unused.
    stamp: Stamp,
    random: Prng,
    values: Values,
    key: Vec<u8>,
    /// By partition: the sequence of its next record.
    sequences: Vec<u64>,
    /// It begins with the producer's number, so that producers take different turns.
    made: u64,
    partition: i32,
}

impl<'a> Maker<'a> {
    pub fn new(
        producers: &'a Producers,
        (topic, partitions): (&'a str, usize),
        producer: u32,
        mark: u32,
    ) -> Maker<'a> {
        let headers = producers.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), Some(value.as_bytes())));
        let mut random = Prng::new(u64::from(mark) << 32 | u64::from(producer));
        Maker {
            producers,
            headers: headers.collect(),
            topic,
            stamp: Stamp {
                mark,
                producer,
                ..Stamp::default()
            },
            values: Values::new(&producers.payload, random.next_u64()),
            random,
            key: Vec::new(),
            sequences: vec![0; partitions],
            made: producer.into(),
            partition: 0,
        }
    }

    pub fn producer(&self) -> u32 {
        self.stamp.producer
    }

    pub fn start_at(&mut self, start_ns: u64) {
        self.stamp.due_ns = start_ns;
    }

    /// Makes the next record, which no run takes for its own. `sticky` chooses the partition for a record
    /// of so many bytes without a key.
    pub fn make_unmarked(&mut self, sticky: impl FnOnce(usize) -> i32) {
        let (producers, partitions) = (self.producers, self.sequences.len() as i32);
        if let Some(keys) = &producers.keys {
            keys.choose(self.made, &mut self.random, &mut self.key);
        }
        self.values.unmarked();

        let record = self.record();
        let partitioner = producers.config.producer.partitioner;
        self.partition = match (
            partitioner.partition_of(record.key, partitions),
            producers.spread,
        ) {
            (Some(partition), _) => partition,
            (None, Spread::Sticky) if partitions > 1 => {
                // The topic may have grown, but the consumers of the run do not know that.
                sticky(record.bytes_max()) % partitions
            }
            (None, _) => (self.made % partitions as u64) as i32,
        };
        self.made += 1;
    }

    /// Makes the record that is due then.
    pub fn make(&mut self, due_ns: u64, sticky: impl FnOnce(usize) -> i32) -> Sent {
        self.make_unmarked(sticky);

        let next = &mut self.sequences[self.partition as usize];
        let sequence = std::mem::replace(next, *next + 1);
        self.values.stamp(Stamp {
            due_ns: due_ns - self.stamp.due_ns,
            sequence,
            ..self.stamp
        });
        Sent {
            due_ns,
            bytes: (self.key.len() + self.values.current().len()) as u64,
            sequence,
        }
    }

    /// The partition of the record that was made last.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// The record that was made last.
    pub fn record(&self) -> RecordToSend<'_> {
        RecordToSend {
            key: self.producers.keys.as_ref().map(|_| &self.key[..]),
            value: Some(self.values.current()),
            headers: &self.headers,
            timestamp: None,
            partition: Some(self.partition),
        }
    }
}
