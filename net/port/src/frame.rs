//! A frame that has arrived, and what becomes of its connection.

use highwater_base::buffer::Claim;
use highwater_base::{SharedBuffer, SharedSlice};
use std::ops::Range;

use crate::connection::CloseReason;

/// What becomes of a connection after a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameVerdict {
    /// The next frame is read.
    Continue,
    /// No further frame is read until `Outbox::resume`.
    Pause,
    /// The frame was not taken: it is delivered again after `Outbox::resume`.
    Defer,
    /// The connection closes once what is queued on it has been sent.
    Close(CloseReason),
}

/// Memory of a service into which its host receives the bulk of a frame: see [`crate::Service::divert`].
#[derive(Debug)]
pub struct Diversion {
    /// The bulk's place in the frame.
    pub bulk: Range<usize>,
    /// How much of the frame had arrived. The service has put that part of the bulk into the claim, and may
    /// have changed it there.
    pub arrived: usize,
    /// For the frame from the start of the bulk to its end.
    pub claim: Claim,
}

impl Diversion {
    /// The part of the frame that is not in the receive buffer, and its bytes.
    #[must_use]
    pub fn gap(&self) -> (Range<usize>, &[u8]) {
        (
            self.arrived..self.bulk.end,
            &self.claim.bytes()[self.arrived - self.bulk.start..self.bulk.len()],
        )
    }

    /// What follows the bulk. The host copies it to the receive buffer.
    #[must_use]
    pub fn trailer(&self) -> &[u8] {
        &self.claim.bytes()[self.bulk.len()..]
    }
}

/// A whole frame as it lies in the receive buffer, without its length prefix.
#[derive(Debug)]
pub struct Frame<'a> {
    pub buffer: &'a SharedBuffer,
    /// Where it begins in the buffer.
    pub start: usize,
    pub len: usize,
    pub diversion: Option<&'a Diversion>,
}

impl Frame<'_> {
    /// Shows `bytes` as a frame that has arrived: one that was written again, or a test's.
    pub fn show<R>(bytes: Vec<u8>, step: impl FnOnce(&Frame<'_>) -> R) -> R {
        step(&Frame {
            start: 0,
            diversion: None,
            len: bytes.len(),
            buffer: &bytes.into(),
        })
    }

    /// The bulk of a diverted frame.
    #[must_use]
    #[inline]
    pub fn diverted(&self) -> Option<&[u8]> {
        self.diversion.map(|it| &it.claim.bytes()[..it.bulk.len()])
    }

    /// The frame's bytes. Those in the gap of a diversion are arbitrary.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[self.start..self.start + self.len]
    }

    /// Keeps a part of the frame's bytes alive beyond this call, without a copy. An empty part may lie
    /// anywhere; panics when any other lies outside the frame. A diverted frame is copied as it was sent.
    #[must_use]
    pub fn share(&self, part: &[u8]) -> SharedSlice {
        let start = if part.is_empty() {
            0
        } else {
            (part.as_ptr() as usize).wrapping_sub(self.bytes().as_ptr() as usize)
        };
        let end = start.checked_add(part.len());
        let is_inside = end.is_some_and(|end| end <= self.len);
        assert!(is_inside, "what is shared lies in the frame");
        if let Some((gap, bytes)) = self.diversion.map(Diversion::gap) {
            let whole = [&self.bytes()[..gap.start], bytes, &self.bytes()[gap.end..]].concat();
            return SharedSlice::from(whole).slice(start, part.len());
        }
        self.buffer.share(self.start + start, part.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_frame_outlives_it_without_a_copy() {
        let kept = Frame::show(b"header, records".to_vec(), |frame| {
            assert!(!frame.buffer.is_lent());
            let part = frame.share(&frame.bytes()[8..]);
            assert!(frame.buffer.is_lent());
            assert_eq!(part.bytes().as_ptr(), frame.bytes()[8..].as_ptr());
            part
        });
        assert_eq!(kept.bytes(), b"records");
    }

    #[test]
    #[should_panic(expected = "lies in the frame")]
    fn nothing_from_outside_the_frame_is_shared() {
        let elsewhere = [1, 2, 3];
        Frame::show(b"frame".to_vec(), |frame| frame.share(&elsewhere));
    }
}
