//! Estimates the memory of responses that other cores are still putting together.
//!
//! A request is charged with the estimate while it waits. Otherwise a client could begin thousands of
//! listings before the first one counts.

use std::collections::BTreeMap;

use highwater_wire::ApiKey;

use crate::base::apis::{Api, ResponseSize};

const DESCRIPTION_BYTES_MIN: usize = 16 << 10;
const LISTING_BYTES_MIN: usize = 1 << 20;
/// The parts of a response take about this multiple of its encoded size.
const DECODED_FACTOR: usize = 4;
/// Another party's huge response must not use up a party's share with one request.
const ESTIMATE_BYTES_MAX: usize = 4 << 20;

/// The sizes of a core's recent responses, by API key.
#[derive(Debug, Default)]
pub struct ResponseSizes(BTreeMap<i16, usize>);

fn bytes_min(api: ApiKey) -> Option<usize> {
    match Api::of(api).response? {
        ResponseSize::Small => None,
        ResponseSize::Description => Some(DESCRIPTION_BYTES_MIN),
        ResponseSize::Listing => Some(LISTING_BYTES_MIN),
    }
}

impl ResponseSizes {
    #[inline]
    pub fn note(&mut self, api: ApiKey, bytes: usize) {
        if api != ApiKey::Produce && bytes_min(api).is_some() {
            let recent = self.0.entry(api as i16).or_default();
            *recent = bytes.max(*recent / 2);
        }
    }

    /// The memory of a request of `frame_bytes` until it has its response.
    #[inline]
    #[must_use]
    pub fn estimate(&self, api: ApiKey, frame_bytes: usize) -> usize {
        // The backlog of produces limits their batches, and a fetch that waits reports its own memory.
        if matches!(api, ApiKey::Produce | ApiKey::Fetch) {
            return 0;
        }
        let response = bytes_min(api).map_or(0, |min| {
            let recent = self.0.get(&(api as i16)).copied().unwrap_or(0);
            (DECODED_FACTOR * recent).clamp(min, ESTIMATE_BYTES_MAX)
        });
        // The body is kept, and decoded.
        2 * frame_bytes + response
    }
}
