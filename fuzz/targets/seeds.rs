//! Writes what the fuzzer starts from, into the directory that CORPUS names: valid messages of every
//! version, batches of every codec; and a dictionary of whole batches, which the fuzzer puts where a
//! record's value, a request's records or a second batch may be. Fuzzes nothing itself, but is linked
//! like the targets.

#![no_main]

#[path = "../../net/wire/tests/support/mod.rs"]
mod support;

use std::io::Result;
use std::path::Path;

use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{DiskId, Epoch, NodeId, Offset, PartitionIndex, Position, TopicId};
use highwater_consensus::{Ballot, Fenced, Incarnation};
use highwater_membership::{Fence, Order, Registration, Report};
use highwater_meta::record::{MetadataRecord, encode_batch};
use highwater_peer::{Frame, HEADER_BYTES};
use highwater_wire::ApiKey;
use highwater_wire::compression::Codec;
use highwater_wire::header::{encode_request_header, encode_response_header};
use highwater_wire::records::RecordBatchBuilder;

fn messages(corpus: &Path) -> Result<()> {
    for (at, sample) in support::samples(2, 1).into_iter().enumerate() {
        for (place, api) in ApiKey::ALL.iter().enumerate() {
            let mut bytes = Vec::new();
            let side = if sample.name == format!("{api:?}Request") {
                let header = encode_request_header(*api, sample.version, 7, Some("c"), &mut bytes);
                header.expect("a short client id");
                "requests"
            } else if sample.name == format!("{api:?}Response") {
                bytes.push(place as u8);
                bytes.push((sample.version - api.version_min()) as u8);
                encode_response_header(*api, sample.version, 7, &mut bytes);
                "responses"
            } else {
                continue;
            };
            bytes.extend_from_slice(&sample.bytes);
            std::fs::write(corpus.join(side).join(format!("seed-{at}")), bytes)?;
        }
    }
    Ok(())
}

fn batches(corpus: &Path) -> Result<()> {
    for codec in Codec::ALL {
        let mut builder = RecordBatchBuilder::new();
        for at in 0..5 {
            builder.append(
                at,
                Some(b"key"),
                Some(&[7; 40]),
                &[("header", Some(b"value"))],
            );
        }
        let batch = builder.finish_compressed(codec).expect("it packs");
        std::fs::write(
            corpus
                .join("records")
                .join(format!("seed-{}", codec.name())),
            batch,
        )?;
    }
    let records = [
        MetadataRecord::Topic {
            topic_id: [7; 16],
            name: "orders".to_string(),
            partitions: 3,
            core_slot_base: 5,
            config: vec![("retention.ms".to_string(), "1000".to_string())],
        },
        MetadataRecord::ProducerIds { next: 2000 },
        MetadataRecord::TopicDeleted { topic_id: [7; 16] },
    ];
    for (at, record) in records.iter().enumerate() {
        let batch = encode_batch(std::slice::from_ref(record), 1);
        let directory = corpus.join("metadata_records");
        // The value alone: behind the batch's header, the record's own and the version byte.
        std::fs::write(directory.join(format!("seed-value-{at}")), &batch[70..])?;
        std::fs::write(directory.join(format!("seed-batch-{at}")), batch)?;
    }
    Ok(())
}

/// Entries of every kind between nodes, as they stand behind a frame's header.
fn peer_frames(corpus: &Path) -> Result<()> {
    let partition = (TopicId([7; 16]), PartitionIndex(0));
    let (epoch, promised) = (Epoch(3), Epoch(4));
    let me = Incarnation {
        node: NodeId(1),
        registration: 9,
    };
    let registration = Registration {
        node: NodeId(1),
        disk: DiskId([1; 16]),
        starts: 2,
        cores: 4,
        rack: Some("a".to_owned()),
        address: ([127, 0, 0, 1], 9093).into(),
        client_address: ("localhost".to_owned(), 9092),
    };
    let fenced = Fenced {
        epoch,
        replica: me,
        position: Position::default(),
        is_complete: true,
        has_corrupt_tail: false,
        is_tail_in_doubt: false,
    };
    let mut frames: [Frame; 7] = Default::default();
    frames[0].report(&Report::Register(registration));
    frames[1].report(&Report::Heartbeat {
        from: me,
        sent_at_ns: 5,
        is_healthy: true,
        unreachable: vec![me.node],
    });
    frames[1].detached(true);
    frames[1].sync_state(&highwater_membership::SyncState {
        behind: vec![partition],
        arrived: vec![partition],
    });
    frames[2].report(&Report::Fenced(partition, fenced));
    frames[3].report(&Report::Refused {
        partition,
        epoch,
        promised,
    });
    frames[4].order(&Order::Fence(vec![Fence {
        partition,
        epoch,
        version: 3,
    }]));
    frames[5].order(&Order::Heard {
        sent_at_ns: 5,
        upto: Offset(6),
    });
    frames[6].ballot(Ballot::Heartbeat {
        term: epoch,
        sent_at_ns: 5,
    });
    for (at, frame) in frames.iter_mut().enumerate() {
        let mut bytes = Vec::new();
        frame.finish(&mut bytes);
        // All of it is entries.
        bytes[HEADER_BYTES - 1] = 0xff;
        let path = corpus.join("peer_frames").join(format!("seed-{at}"));
        std::fs::write(path, &bytes[HEADER_BYTES - 1..])?;
    }
    Ok(())
}

/// Whole batches in libFuzzer's dictionary format: offsets and epochs below, at and far above those of
/// the seeds, with the right checksum, and one whose checksum is wrong.
fn dictionary(corpus: &Path) -> Result<()> {
    let mut builder = RecordBatchBuilder::new();
    builder.append(0, None, Some(b"inner"), &[]);
    let batch = builder.finish_compressed(Codec::None).expect("it packs");
    let mut text = String::new();
    for (at, (base, epoch)) in [(0, 0), (1, 0), (5, 1), (1_000_000_000_000, 0)]
        .iter()
        .enumerate()
    {
        let mut placed = batch.clone();
        patch_offset_and_epoch(&mut placed, Offset(*base), Epoch(*epoch));
        text += &entry(&format!("batch_{at}"), &placed);
    }
    let mut damaged = batch;
    *damaged.last_mut().expect("a batch has bytes") ^= 1;
    text += &entry("damaged_batch", &damaged);
    std::fs::write(corpus.join("batches.dict"), text)
}

fn entry(name: &str, bytes: &[u8]) -> String {
    let escaped: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("{name}=\"{escaped}\"\n")
}

fn input_files(corpus: &Path) -> Result<()> {
    let samples = [
        highwater_cli::fuzzing::SAMPLES,
        highwater_bench::fuzzing::SAMPLES,
    ];
    for (at, sample) in samples.as_flattened().iter().enumerate() {
        std::fs::write(corpus.join(format!("input_files/seed-{at}")), sample)?;
    }
    Ok(())
}

fn schemas(corpus: &Path) -> Result<()> {
    for (at, (choice, json)) in highwater_schemas::fuzzing::samples().iter().enumerate() {
        let record = highwater_schemas::Catalog::default().encode(json.as_bytes(), choice);
        let path = corpus.join(format!("schemas/seed-{at}"));
        std::fs::write(path.with_extension("json"), json)?;
        std::fs::write(path, record.expect("the sample is valid"))?;
    }
    Ok(())
}

fn seed() {
    let corpus = std::env::var("CORPUS").expect("CORPUS names a directory");
    let corpus = Path::new(&corpus);
    let written = messages(corpus).and_then(|()| batches(corpus));
    let written = written.and_then(|()| peer_frames(corpus));
    let written = written.and_then(|()| input_files(corpus));
    let written = written.and_then(|()| schemas(corpus));
    written.and_then(|()| dictionary(corpus)).expect("writable");
}

libfuzzer_sys::fuzz_target!(init: seed(), |_bytes| {});
