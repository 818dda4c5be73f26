//! What Kafka's Java client unpacks is unpacked, and what it cannot read is refused.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use highwater_base::prng::Prng;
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

/// The reference is flate2, which has another implementation.
#[test]
fn gzip_gives_the_same_as_another_decoder_also_for_corrupt_streams() {
    let mut random = Prng::new(1);
    for round in 0..300 {
        let mut plain =
            vec![0; random.below(if round % 10 == 0 { 600_000 } else { 3000 }) as usize];
        let symbols = 1 + random.below(256);
        plain.fill_with(|| random.below(symbols) as u8);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(round % 7));
        encoder.write_all(&plain).expect("in memory");
        let mut packed = encoder.finish().expect("in memory");
        assert!(unpack(Codec::Gzip, &packed).expect("unpacks") == plain);

        let at = 10 + random.below(packed.len() as u64 - 10) as usize;
        packed[at] ^= 1 << random.below(8);
        let is_valid = GzDecoder::new(&packed[..])
            .read_to_end(&mut Vec::new())
            .is_ok();
        let unpacked = unpack(Codec::Gzip, &packed).ok();
        assert!(unpacked == is_valid.then_some(plain), "round {round}");
    }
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
