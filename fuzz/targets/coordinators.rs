//! Records of transactions and consumer groups, markers, calls between nodes, and patterns.

#![no_main]

use highwater_base::BatchHeader;
use highwater_base::transaction::Marker;
use highwater_broker::envelope::Envelope;
use highwater_groups::{QueueCall, Window};
use highwater_transactions::{Record, decode_key};
use highwater_wire::pattern::Pattern;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = (decode_key(bytes), highwater_groups::decode_log_key(bytes));
    let _ = BatchHeader::parse(bytes).map(|header| Marker::parse(&header, bytes));
    if let Ok(record) = Record::decode(bytes) {
        assert_eq!(Record::decode(&record.encode()).ok(), Some(record));
    }
    if let Ok(envelope) = Envelope::decode(bytes) {
        let mut again = Vec::new();
        envelope.encode(&mut again);
        assert_eq!(Envelope::decode(&again).ok(), Some(envelope));
    }
    if let Ok(QueueCall::Save { state, .. }) = QueueCall::decode(bytes) {
        let _ = Window::restore(&state, 1000).map(|it| it.state());
    }
    let _ = highwater_meta::config::group::by_duration_ms(&String::from_utf8_lossy(bytes));
    match bytes {
        [0, text @ ..] => drop(Pattern::new(&String::from_utf8_lossy(text))),
        [kind, value @ ..] => {
            for base in [0, 10_000, 10_100] {
                let _ = highwater_groups::describe_consumer_record(base + i16::from(*kind), value);
            }
        }
        [] => {}
    }
});
