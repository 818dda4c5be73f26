//! The records that the checks send, and how they are compared.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// A record as it is sent and as it must come back. Without a timestamp, the client chooses one.
#[derive(Clone, Default)]
pub struct Record {
    pub partition: i32,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub timestamp_ms: Option<i64>,
}

pub fn numbered(count: usize, partition: i32, prefix: &str) -> Vec<Record> {
    let one = |number| Record {
        partition,
        key: Some(format!("key-{number}").into_bytes()),
        value: Some(format!("{prefix}-{partition}-{number}").into_bytes()),
        ..Record::default()
    };
    (0..count).map(one).collect()
}

/// The time as records carry it.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("after 1970").as_millis() as i64
}

/// Text that every codec shrinks at least fivefold.
pub fn compressible(size: usize) -> Vec<u8> {
    let line = b"the high-water mark is the offset below which all is committed\n";
    line.iter().copied().cycle().take(size).collect()
}

/// Bytes without visible pattern, the same on every run.
pub fn incompressible(size: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..size).map(|_| next()).collect()
}

/// Checks count, offset continuity from `first_offset` in every partition, and all content.
pub fn verify(read: &[(i64, Record)], expected: &[Record], first_offset: i64) {
    assert_eq!(read.len(), expected.len(), "records read");
    let mut wanted: BTreeMap<i32, Vec<&Record>> = BTreeMap::new();
    for record in expected {
        wanted.entry(record.partition).or_default().push(record);
    }

    for (partition, wanted) in wanted {
        let got: Vec<_> = read
            .iter()
            .filter(|it| it.1.partition == partition)
            .collect();
        assert_eq!(got.len(), wanted.len(), "records of partition {partition}");
        for (((offset, actual), want), due) in got.into_iter().zip(wanted).zip(first_offset..) {
            let at = format!("partition {partition} offset {due}");
            assert_eq!(*offset, due, "{at}: offset");
            assert_eq!(actual.key, want.key, "{at}: key");
            assert!(actual.value == want.value, "{at}: value differs");
            assert_eq!(actual.headers, want.headers, "{at}: headers");
            assert!(actual.timestamp_ms > Some(0), "{at}: no timestamp");
            if want.timestamp_ms.is_some() {
                assert_eq!(actual.timestamp_ms, want.timestamp_ms, "{at}: timestamp");
            }
        }
    }
}
