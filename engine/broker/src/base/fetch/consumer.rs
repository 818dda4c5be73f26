//! The rack of a consumer, and the partitions for which it was sent to another replica.

use std::sync::Arc;

use highwater_base::Now;
use highwater_base::limits::FETCH_SESSION_PARTITIONS_MAX;
use highwater_meta::image::LookupMap;

use crate::base::fetch::session::{FetchTarget, PartitionName};

/// How long a consumer that has come back stays.
pub const STAY_MS: u64 = 10_000;

/// What a connection remembers of a consumer that says where it stands.
#[derive(Debug)]
pub struct PlacedConsumer {
    pub rack: Arc<str>,
    /// The partitions for which it was sent elsewhere.
    pub trips: LookupMap<PartitionName, Trip>,
}

#[derive(Debug)]
pub struct Trip {
    /// What it wanted to read there, until it comes back for it.
    offset: Option<i64>,
    stays_until_ns: u64,
}

impl PlacedConsumer {
    pub fn new(rack: &str) -> PlacedConsumer {
        PlacedConsumer {
            rack: Arc::from(rack),
            trips: LookupMap::default(),
        }
    }

    /// Whether it is not sent elsewhere for now.
    pub fn stays(&mut self, now: Now, target: &FetchTarget) -> bool {
        if self.trips.is_empty() {
            return false;
        }
        let Some(trip) = self.trips.get_mut(&target.name) else {
            return false;
        };
        if trip
            .offset
            .take_if(|it| *it == target.position.offset)
            .is_some()
        {
            trip.stays_until_ns = now.plus_ms(STAY_MS);
        }
        !now.reached(trip.stays_until_ns)
    }

    pub fn note_trip(&mut self, target: &FetchTarget) {
        if self.trips.len() >= FETCH_SESSION_PARTITIONS_MAX {
            self.trips.clear();
        }
        let trip = Trip {
            offset: Some(target.position.offset),
            stays_until_ns: 0,
        };
        self.trips.insert(target.name.clone(), trip);
    }
}
