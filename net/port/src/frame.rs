//! A frame that has arrived, and what becomes of its connection.

use highwater_base::{SharedBuffer, SharedSlice};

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

/// A whole frame as it lies in the receive buffer, without its length prefix.
#[derive(Debug)]
pub struct Frame<'a> {
    pub buffer: &'a SharedBuffer,
    /// Where it begins in the buffer.
    pub start: usize,
    pub len: usize,
}

impl Frame<'_> {
    /// Shows `bytes` as a frame that has arrived: one that was written again, or a test's.
    pub fn show<R>(bytes: Vec<u8>, step: impl FnOnce(&Frame<'_>) -> R) -> R {
        step(&Frame {
            start: 0,
            len: bytes.len(),
            buffer: &bytes.into(),
        })
    }

    /// The frame's bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[self.start..self.start + self.len]
    }

    /// Keeps a part of the frame's bytes alive beyond this call, without a copy. An empty part may lie
    /// anywhere; panics when any other lies outside the frame.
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
