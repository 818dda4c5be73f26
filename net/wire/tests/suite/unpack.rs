//! What Kafka's Java client unpacks is unpacked, and what it cannot read is refused.

use std::io::Write;

use highwater_wire::compression::{Codec, CompressionError, compress, decompress};
use highwater_wire::unpack::Unpacker;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

const UNPACKED_BYTES_MAX: usize = 8 << 20;

fn plain() -> Vec<u8> {
    (0..700_000u32)
        .flat_map(|at| (at / 3).to_le_bytes())
        .collect()
}

fn unpack(codec: Codec, packed: &[u8]) -> Result<Vec<u8>, CompressionError> {
    decompress(codec, packed, UNPACKED_BYTES_MAX)
}

fn lz4(info: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(&plain()).expect("in memory");
    encoder.finish().expect("in memory")
}

#[test]
fn one_unpacker_serves_batch_after_batch_of_every_codec() {
    let (plain, mut unpacker) = (plain(), Unpacker::default());
    for _ in 0..2 {
        for codec in Codec::ALL {
            let packed = compress(codec, &plain).expect("packs");
            // The first one is given up in the middle.
            for whole in [false, true] {
                unpacker.begin(codec, UNPACKED_BYTES_MAX);
                let mut unpacked = Vec::new();
                loop {
                    let piece = unpacker.next(&packed).expect("unpacks");
                    if piece.is_empty() {
                        break;
                    }
                    unpacked.extend_from_slice(piece);
                    if !whole {
                        break;
                    }
                }
                assert!(plain.starts_with(&unpacked), "{codec:?}");
                assert!(!whole || unpacked.len() == plain.len(), "{codec:?}");
                assert_eq!(unpacker.unpacked_bytes(), unpacked.len() as u64);
            }
        }
    }
}

#[test]
fn gzip_members_follow_each_other_and_what_is_none_is_left_alone() {
    let member = compress(Codec::Gzip, b"records").expect("packs");
    let two = [&member[..], &member].concat();
    assert_eq!(
        unpack(Codec::Gzip, &two).expect("unpacks"),
        b"recordsrecords"
    );
    let padded = [&member[..], &[0; 8]].concat();
    assert_eq!(unpack(Codec::Gzip, &padded).expect("unpacks"), b"records");
    let named = [
        &[0x1f, 0x8b, 8, 0x08, 0, 0, 0, 0, 0, 3],
        &b"name\0"[..],
        &member[10..],
    ]
    .concat();
    assert_eq!(unpack(Codec::Gzip, &named).expect("unpacks"), b"records");
    let mut wrong = member.clone();
    let at = wrong.len() - 5;
    wrong[at] ^= 1;
    assert!(
        unpack(Codec::Gzip, &wrong).is_err(),
        "its checksum is wrong"
    );
}

#[test]
fn lz4_blocks_must_be_independent() {
    let info = || FrameInfo::new().block_size(BlockSize::Max64KB);
    let sizes = [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max4MB];
    for info in sizes.map(|size| info().block_size(size)) {
        let checked = info.clone().block_checksums(true).content_checksum(true);
        for info in [info, checked] {
            let unpacked = unpack(Codec::Lz4, &lz4(info)).expect("unpacks");
            assert!(unpacked == plain());
        }
    }
    let linked = unpack(Codec::Lz4, &lz4(info().block_mode(BlockMode::Linked)));
    let refusal = linked.expect_err("refused").to_string();
    assert!(refusal.contains("depend on each other"), "{refusal}");
}

#[test]
fn what_ends_early_is_refused_wherever_it_ends() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let packed = compress(codec, b"a few records").expect("packs");
        for end in 0..packed.len() {
            let cut = unpack(codec, &packed[..end]);
            // Snappy's framing has no end of its own: in front of the first block it is empty.
            let is_empty = cut.as_ref().is_ok_and(Vec::is_empty);
            assert!(
                cut.is_err() || (codec == Codec::Snappy && is_empty),
                "{codec:?} {end}"
            );
        }
    }
}
