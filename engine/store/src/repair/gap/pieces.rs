//! Divides the offsets and the bytes of a gap among its batches.

use std::ops::Range;

use highwater_base::gap::{FILLER_BYTES_ENOUGH, FILLER_BYTES_MIN};
use highwater_base::transaction::MARKER_BYTES;

/// The size that a filler aims at. One of a single offset is as large as the lost batch.
const PIECE_BYTES: u64 = 256 << 10;
const SPAN_MAX: i64 = i32::MAX as i64;

/// The end and the size of the first batch of a gap that has markers at some offsets, and `bytes` in all if
/// that is prescribed. `None` if the batches cannot have that size together.
pub(super) fn first_piece(
    offsets: Range<i64>,
    markers: &[i64],
    bytes: Option<u64>,
) -> Option<(i64, u64)> {
    let starts = std::iter::once(offsets.start).chain(markers.iter().map(|marker| marker + 1));
    let ends = markers.iter().copied().chain([offsets.end]);
    let stretches: Vec<i64> = starts.zip(ends).map(|(start, end)| end - start).collect();
    let count = stretches.iter().filter(|length| **length > 0).count() as u64;
    let first = stretches[0].min(SPAN_MAX);

    let Some(bytes) = bytes else {
        return Some((offsets.start + first.max(1), FILLER_BYTES_ENOUGH as u64));
    };
    let filler_bytes = bytes.checked_sub((markers.len() * MARKER_BYTES) as u64)?;
    let least = filler_bytes
        .checked_div(count)
        .map_or(0, |each| each.min(FILLER_BYTES_ENOUGH as u64));
    let fits = if count == 0 {
        filler_bytes == 0
    } else {
        least >= FILLER_BYTES_MIN as u64
    };
    if !fits {
        return None;
    }
    if first == 0 {
        return Some((offsets.start + 1, MARKER_BYTES as u64));
    }

    // Each stretch gets the least size, and all offsets share the rest equally.
    let rest = u128::from(filler_bytes - least * count);
    let sharers = stretches.iter().sum::<i64>() as u128;
    let span = (sharers * u128::from(PIECE_BYTES) / rest.max(1)).clamp(1, first as u128);
    let share = (rest * span / sharers) as u64;
    let is_whole_stretch = span as i64 == stretches[0];
    let size = if is_whole_stretch {
        least + share
    } else {
        share.max(least)
    };
    Some((offsets.start + span as i64, size))
}

#[cfg(test)]
mod tests {
    use highwater_base::gap::filler;
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn the_batches_of_a_gap_take_exactly_the_bytes_of_those_that_are_lost() {
        for seed in 0..2000 {
            let mut prng = Prng::new(seed);
            let (mut end, mut bytes, mut markers) = (0, 0, Vec::new());
            for _ in 0..=prng.below(20) {
                if prng.below(3) == 0 {
                    markers.push(end);
                    (end, bytes) = (end + 1, bytes + MARKER_BYTES as u64);
                } else {
                    let [records, value] = [10, 14].map(|bits| {
                        let limit = 1 << prng.below(bits);
                        prng.below(limit)
                    });
                    (end, bytes) = (
                        end + 1 + records as i64,
                        bytes + 61 + (1 + records) * (7 + value),
                    );
                }
            }

            let mut from = 0;
            while from < end {
                markers.retain(|marker| *marker >= from);
                let piece = first_piece(from..end, &markers, Some(bytes));
                let (to, size) =
                    piece.unwrap_or_else(|| panic!("seed {seed}: nothing fits at {from}"));
                let is_made = markers.contains(&from) || filler(from..to, size as usize).is_some();
                assert!(is_made, "seed {seed}: {size} bytes for {from}..{to}");
                (from, bytes) = (to, bytes - size);
            }
            assert_eq!((from, bytes), (end, 0), "seed {seed}");
        }
    }
}
