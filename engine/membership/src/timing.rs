//! The controller's timeouts.

/// How long things take, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// A node that was not heard for so long is taken for gone.
    pub lease_ns: u64,
    /// The same for a controller that has just begun: every node speaks to it at once.
    pub first_lease_ns: u64,
    /// An election that does not end is begun anew after this time, and after twice the time each time...
    pub retry_ns: u64,
    /// ...up to this.
    pub retry_ns_max: u64,
    /// Preferred replicas get to lead again this often, where others do.
    pub rebalance_ns: u64,
    /// The controller checks at most so many partitions in one turn, and fewer if they need leaders.
    pub partitions_per_turn: usize,
}

impl Timing {
    /// The other timeouts follow from the lease.
    #[must_use]
    pub fn of_lease(lease_ns: u64) -> Timing {
        Timing {
            lease_ns,
            first_lease_ns: lease_ns / 4,
            retry_ns: lease_ns / 6,
            retry_ns_max: (lease_ns / 3).max(1_000_000_000),
            // As Kafka's leader.imbalance.check.interval.seconds.
            rebalance_ns: 300_000_000_000,
            partitions_per_turn: 2048,
        }
    }
}

impl Default for Timing {
    fn default() -> Timing {
        Timing::of_lease(600_000_000)
    }
}
