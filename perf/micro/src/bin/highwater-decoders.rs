//! Times the broker's decompression beside the fastest libraries in C, and prints the ratios as Markdown.

#![allow(clippy::disallowed_methods)] // It reads the clock.

use std::error::Error;
use std::fmt::Write;
use std::hint::black_box;
use std::time::Instant;

use highwater_base::prng::Prng;
use highwater_wire::compression::Codec;
use highwater_wire::pack::Packer;
use highwater_wire::unpack::Unpacker;

const BATCH_KIB: [usize; 3] = [1, 16, 1000];
/// One sample decodes so many bytes of different batches, so that no branch predictor learns them.
const SAMPLE_BYTES: usize = 8 << 20;
const ROUNDS: usize = 15;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Trades as JSON.
fn records(prng: &mut Prng, bytes: usize) -> Outcome<Vec<u8>> {
    let mut text = String::new();
    while text.len() < bytes {
        let [id, symbol, price, size] = [1 << 40, 500, 100_000, 900].map(|it| prng.below(it));
        write!(text, r#"{{"id":{id},"symbol":"SYM{symbol}","#)?;
        write!(text, r#""price":{price},"size":{size},"venue":"XNAS"}}"#)?;
    }
    text.truncate(bytes);
    Ok(text.into_bytes())
}

fn pack(codec: Codec, records: &[u8]) -> Outcome<Vec<u8>> {
    let (mut packer, mut packed) = (Packer::default(), Vec::new());
    packer.begin(codec, None, &mut packed)?;
    packer.write(records, &mut packed)?;
    packer.finish(&mut packed)?;
    Ok(packed)
}

/// Returns the length of the records.
fn unpack(unpacker: &mut Unpacker, codec: Codec, packed: &[u8]) -> Outcome<usize> {
    unpacker.begin(codec, SAMPLE_BYTES);
    while !black_box(unpacker.next(packed)?).is_empty() {}
    Ok(unpacker.unpacked_bytes() as usize)
}

/// Decodes the blocks of a frame that [`pack`] has made. It spares liblz4 all other work on the frame.
fn unpack_with_liblz4(frame: &[u8], out: &mut [u8]) -> Outcome<usize> {
    const HEADER_BYTES: usize = 7;
    let (mut rest, mut len) = (&frame[HEADER_BYTES..], 0);
    while let Some((size, tail)) = rest.split_first_chunk()
        && let size @ 1.. = u32::from_le_bytes(*size)
    {
        let block;
        (block, rest) = tail
            .split_at_checked(size as usize)
            .ok_or("a block is not compressed")?;
        let room = Some(out.len() as i32);
        len += black_box(lz4::block::decompress_to_buffer(block, room, out)?);
    }
    Ok(len)
}

fn seconds(
    batches: &[Vec<u8>],
    bytes: usize,
    mut decode: impl FnMut(&[u8]) -> Outcome<usize>,
) -> Outcome<f64> {
    let began = Instant::now();
    for batch in batches {
        if decode(batch)? != bytes {
            return Err("a batch has changed its length".into());
        }
    }
    Ok(began.elapsed().as_secs_f64())
}

/// The median of our time over the library's, in alternating rounds.
fn ratio(codec: Codec, bytes: usize) -> Outcome<f64> {
    let mut prng = Prng::new(1);
    let batches = (0..SAMPLE_BYTES / bytes).map(|_| pack(codec, &records(&mut prng, bytes)?));
    let batches = batches.collect::<Outcome<Vec<_>>>()?;
    let (mut unpacker, mut libdeflate) = (Unpacker::default(), libdeflater::Decompressor::new());
    let mut out = vec![0; SAMPLE_BYTES];

    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let ours = seconds(&batches, bytes, |it| unpack(&mut unpacker, codec, it))?;
        let theirs = seconds(&batches, bytes, |it| match codec {
            Codec::Gzip => Ok(libdeflate.gzip_decompress(it, &mut out)?),
            _ => unpack_with_liblz4(it, &mut out),
        })?;
        ratios.push(ours / theirs);
    }
    ratios.sort_by(f64::total_cmp);
    Ok(ratios[ROUNDS / 2])
}

fn main() -> Outcome<()> {
    println!(
        "| time to decompress a batch of | over liblz4; target ≤ 1.3 | over libdeflate; target ≤ 1.4 |"
    );
    println!("|---|--:|--:|");
    for kib in BATCH_KIB {
        let (lz4, gzip) = (
            ratio(Codec::Lz4, kib << 10)?,
            ratio(Codec::Gzip, kib << 10)?,
        );
        println!("| {kib} KiB | {lz4:.2} | {gzip:.2} |");
    }
    Ok(())
}
