//! Validates the acknowledgements of one partition in a ShareFetch or ShareAcknowledge.

use highwater_base::ErrorCode;
use highwater_groups::{Acknowledgement, Disposition, Rejection};
use highwater_wire::Array;

/// The first offset, the last, and one type for all records or one for each.
pub(super) type AcknowledgedRange<'a> = (i64, i64, Array<'a, i8>);

/// `renewal` is the error for a renewal, if there is one.
pub(super) fn read_acknowledgements<'a>(
    ranges: impl Iterator<Item = AcknowledgedRange<'a>>,
    renewal: Option<(ErrorCode, &str)>,
) -> Result<Vec<Acknowledgement>, Rejection> {
    let mut all = Vec::<Acknowledgement>::new();
    for (first, last, types) in ranges {
        let reject = |code, why: &str| {
            Err(Rejection::new(
                code,
                format!("offsets {first} to {last}: {why}"),
            ))
        };
        let invalid = |why| reject(ErrorCode::InvalidRequest, why);
        if first < all.last().map_or(0, |it| it.offsets.end) || !(first..i64::MAX).contains(&last) {
            return invalid("ranges must ascend, and must not overlap");
        }
        let count = last - first + 1;
        if types.len() != 1 && types.len() as i64 != count {
            return invalid("send one acknowledge type, or one for each offset");
        }
        for (start, code) in (first..=last).zip(types) {
            let disposition = match (code, renewal) {
                // 0 is a gap: the batch has no such record.
                (0 | 1, _) => Disposition::Accept,
                (2, _) => Disposition::Release,
                (3, _) => Disposition::Reject,
                (4, None) => Disposition::Renew,
                (4, Some((code, why))) => return reject(code, why),
                _ => {
                    return reject(
                        ErrorCode::InvalidRequest,
                        &format!("the acknowledge type is {code}; allowed are 0 to 4"),
                    );
                }
            };
            let end = start + count / types.len() as i64;
            match all.last_mut() {
                Some(it) if (it.offsets.end, it.disposition) == (start, disposition) => {
                    it.offsets.end = end
                }
                _ => all.push(Acknowledgement {
                    offsets: start..end,
                    disposition,
                }),
            }
        }
    }
    Ok(all)
}
