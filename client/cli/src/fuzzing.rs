//! Properties of the readers of input files that hold for any bytes.

use std::collections::BTreeSet;
use std::io::Read;

use highwater_client::file;

use crate::group::offsets_file;
use crate::partition::moves_file;
use crate::produce::json_stream::{JsonStream, Part};
use highwater_cli_base::{record_json, text_stream};

/// A valid file for each reader.
pub const SAMPLES: [&str; 3] = [
    "group,topic,partition,offset\r\ng,\"orders\",0,1000\r\ng,orders,1,7\r\n",
    r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any"]}]}"#,
    r#"[{"key":"k","value":[-1.5e3],"headers":{"a":"b"},"timestamp":1700000000,"partition":1}]"#,
];

/// Reads the bytes as offsets, as a reassignment and as records. Returns which readers accept them.
///
/// # Panics
/// If a reader accepts an invalid value, or its result depends on how the input arrives.
pub fn read_as_every_file(bytes: &[u8]) -> [bool; 3] {
    let text = file::decode(bytes).unwrap_or_default();
    let offsets = offsets_file::parse(&text, "g");
    assert!(offsets.iter().all(|it| !it.offsets.is_empty()));
    let moves = moves_file::parse(&text);
    for place in moves.iter().flatten() {
        let distinct = BTreeSet::from_iter(&place.brokers).len();
        assert!(distinct > 0 && distinct == place.brokers.len(), "{place:?}");
    }
    let whole = records(bytes, usize::MAX);
    assert_eq!(records(bytes, 1 + bytes.len() % 9), whole);
    [offsets.is_ok(), moves.is_ok(), whole.is_ok()]
}

/// The text of each record, or the line of the first error.
fn records(bytes: &[u8], piece_bytes: usize) -> Result<Vec<Vec<u8>>, u64> {
    let mut stream = JsonStream::new();
    let mut found = Vec::new();
    let mut text = Vec::new();
    let decoded = text_stream::as_utf8(bytes).and_then(|mut it| it.read_to_end(&mut text));
    let end = decoded.is_ok().then_some(None);
    for piece in text.chunks(piece_bytes).map(Some).chain(end) {
        stream.push(piece);
        while let Some(Part { line, object }) = stream.next_object() {
            let object = object.map_err(|_| line)?;
            record_json::parse(object).map_err(|_| line)?;
            found.push(object.to_vec());
        }
    }
    decoded.map(|_| found).map_err(|_| stream.line())
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn edited_files_are_rejected_or_read_as_valid_values() {
        let mut prng = Prng::new(1);
        let mut below = |count: usize| prng.below(count as u64) as usize;
        for (reader, sample) in SAMPLES.map(str::as_bytes).into_iter().enumerate() {
            assert!(read_as_every_file(sample)[reader], "sample {reader}");
            let mut verdicts = BTreeSet::new();
            for _ in 0..1_000 {
                let mut edited = sample.to_vec();
                for _ in 0..=below(3) {
                    edited[below(sample.len())] = sample[below(sample.len())];
                }
                verdicts.insert(read_as_every_file(&edited)[reader]);
            }
            assert_eq!(verdicts.len(), 2, "reader {reader} gave only {verdicts:?}");
        }
    }
}
