//! The steps of transaction_checks.py.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::Outcome;
use crate::broker::{Broker, LIMIT, config, fails, is_disturbed};

pub fn check(broker: &Broker) -> Outcome {
    let topic = broker.create("transactions", 1, &[]);
    let with = |key| config(&broker.bootstrap, &[(key, &topic)]);
    let consumer: BaseConsumer = with("group.id").create().unwrap();
    let start = || {
        let producer: BaseProducer = with("transactional.id").create().unwrap();
        producer.init_transactions(LIMIT).unwrap();
        producer
    };
    let at = |offset| {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&topic, 0, Offset::Offset(offset))
            .unwrap();
        list
    };
    let write = |producer: &BaseProducer, value: &str, offset: Option<i64>| {
        producer.begin_transaction().unwrap();
        producer
            .send(BaseRecord::<(), str>::to(&topic).payload(value))
            .unwrap();
        producer.flush(LIMIT).unwrap();
        if let Some(offset) = offset {
            let group = consumer.group_metadata().unwrap();
            producer
                .send_offsets_to_transaction(&at(offset), &group, LIMIT)
                .unwrap();
        }
    };
    let first = start();
    write(&first, "first", Some(1));
    first.commit_transaction(LIMIT).unwrap();
    write(&first, "aborted", Some(2));
    first.abort_transaction(LIMIT).unwrap();
    write(&first, "fenced", Some(3));
    let second = start();
    fails(
        first.commit_transaction(LIMIT),
        RDKafkaErrorCode::Fenced,
        "the earlier producer",
    );
    write(&second, "last", None);
    second.commit_transaction(LIMIT).unwrap();
    let read = broker.read(&topic, 1, Offset::Beginning, 2).unwrap();
    let values: Vec<Option<&[u8]>> = read.iter().map(|record| record.payload()).collect();
    assert_eq!(values, [Some(&b"first"[..]), Some(&b"last"[..])]);
    if !is_disturbed() {
        assert_eq!(Vec::from_iter(read.iter().map(Message::offset)), [0, 6]);
    }
    let committed = consumer.committed_offsets(at(0), LIMIT).unwrap();
    assert_eq!(committed.elements()[0].offset(), Offset::Offset(1));
    Outcome::Shown
}
