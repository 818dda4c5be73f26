//! Frames between nodes: entries with the right CRC, whatever they say, behind a frame in
//! which the other node begins to lead a partition.

#![no_main]

use highwater_base::{Epoch, Offset, PartitionIndex, TopicId};
use highwater_consensus::{Lead, Message};
use highwater_peer::{Entry, Frame, HEADER_BYTES, Lane};
use libfuzzer_sys::fuzz_target;

fn lead() -> Vec<u8> {
    let (mut lane, mut frame, mut bytes) = (Lane::default(), Frame::default(), Vec::new());
    let lead = Lead {
        epoch: Epoch(3),
        epochs: vec![(Epoch(1), Offset(0)), (Epoch(3), Offset(70))],
        first: Offset(0),
        end: Offset(90),
        committed: Offset(80),
        version: 0,
    };
    let partition = (TopicId([7; 16]), PartitionIndex(0));
    lane.encode(&mut frame, partition, &Message::Lead(lead));
    frame.finish(&mut bytes);
    bytes
}

fn read(lane: &mut Lane, frame: &[u8]) {
    assert!(
        lane.sole_batches(frame, frame.len())
            .is_none_or(|it| it.1 <= frame.len())
    );
    let Ok(mut entries) = lane.decode(frame) else {
        return;
    };
    while let Ok(Some(entry)) = entries.take_next() {
        let mut again = Frame::default();
        match entry {
            Entry::Batches {
                committed,
                first,
                bytes,
                ..
            } => {
                assert!(bytes.len() <= frame.len() + 4 - HEADER_BYTES);
                // The base offset in the bytes has no effect on it.
                assert!(first.is_none_or(|first| first.0.abs_diff(committed.0) <= 1 << 31));
                continue;
            }
            Entry::Corrupt(partition, offset) => again.corrupt(partition, offset),
            Entry::ProducersRequest(partition, at) => again.request_producers(partition, at),
            Entry::Producers(partition, offset, state) => again.producers(partition, offset, state),
            _ => continue,
        }
        let (mut bytes, mut other_end) = (Vec::new(), Lane::default());
        again.finish(&mut bytes);
        let decoded = other_end.decode(&bytes[4..]);
        assert_eq!(decoded.and_then(|mut it| it.take_next()), Ok(Some(entry)));
    }
}

fuzz_target!(|bytes: &[u8]| {
    // The first byte says how much of the rest is entries, in 256ths; batches follow.
    let Some((share, rest)) = bytes.split_first() else {
        return;
    };
    let entries = rest.len() * (usize::from(*share) + 1) / 256;
    let mut frame = Vec::new();
    frame.extend(highwater_base::crc::crc32c(&rest[..entries]).to_le_bytes());
    frame.extend((entries as u32).to_le_bytes());
    frame.extend(rest);
    let mut lane = Lane::default();
    read(&mut lane, &lead()[4..]);
    read(&mut lane, &frame);
    read(&mut lane, bytes);
});
