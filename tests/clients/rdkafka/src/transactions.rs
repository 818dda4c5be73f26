//! The steps of transaction_checks.py.

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::checks::broker::{Broker, LIMIT, fails};
use crate::checks::client::Position;
use crate::checks::data::verify_transactions;
use crate::checks::groups::committed;
use crate::client::{Rdkafka, at, config};

pub fn check(broker: &Broker<Rdkafka>) {
    let topic = broker.create("transactions", 1, &[]);
    let with = |key| config(&broker.bootstrap, &[(key, &topic)]);
    let consumer: BaseConsumer = with("group.id").create().unwrap();
    let start = || {
        let producer: BaseProducer = with("transactional.id").create().unwrap();
        producer.init_transactions(LIMIT).unwrap();
        producer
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
                .send_offsets_to_transaction(&at(&topic, 0, Offset::Offset(offset)), &group, LIMIT)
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
        first.commit_transaction(LIMIT).map_err(Into::into),
        RDKafkaErrorCode::Fenced as i16,
        "the earlier producer",
    );
    write(&second, "last", None);
    second.commit_transaction(LIMIT).unwrap();
    verify_transactions(&broker.read(&topic, 1, Position::Beginning, 2));
    assert_eq!(committed(broker, &topic), Some(1));
}
