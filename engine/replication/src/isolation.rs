//! A node may have been replaced as a leader when it is linked to no majority of its cluster, or when the
//! controller has not heard it for as long as a lease lasts. Its host has to know, for clients that can
//! still reach it would wait. When it is back, it knows nothing of what was decided meanwhile: for clients
//! it stays away until it does.
//!
//! Nothing is safe or unsafe because of it.

use highwater_base::Now;
use highwater_membership::LEASE_NS;

/// Connections that all break and come about again isolate nobody.
const LOOK_AGAIN_MS: u64 = 100;

/// What connectivity a node to its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connectivity {
    /// It is linked to a majority.
    pub has_majority: bool,
    /// When it spoke that the controller heard last, if it has joined.
    pub heard_ns: Option<u64>,
    /// It knows everything that was decided up to that moment.
    pub is_informed: bool,
    /// Its disk or a core does not keep up: what it has not applied it may not apply for long.
    pub is_unhealthy: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    /// When it was alone for the last time, and when to look again the first time.
    alone: Option<(u64, u64)>,
    is_isolated: bool,
}

impl Isolation {
    /// Whether clients had better ask others.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Whether the node is isolated now, if that has changed.
    pub fn look(&mut self, now: Now, connectivity: Connectivity) -> Option<bool> {
        let now_ns = now.monotonic_ns;
        let lease_ns = connectivity.heard_ns.map(|at_ns| at_ns + LEASE_NS);
        let is_forgotten = lease_ns.is_some_and(|until_ns| now.reached(until_ns));
        if !connectivity.has_majority
            || is_forgotten
            || connectivity.is_unhealthy && !connectivity.is_informed
        {
            let alone = self
                .alone
                .get_or_insert((now_ns, now.plus_ms(LOOK_AGAIN_MS)));
            alone.0 = now_ns;
            let is_new = !self.is_isolated && now.reached(alone.1);
            self.is_isolated |= is_new;
            return is_new.then_some(true);
        }
        let alone_ns = self.alone.map(|alone| alone.0);
        let is_informed = connectivity.is_informed && connectivity.heard_ns > alone_ns;
        if self.is_isolated && !is_informed {
            return None;
        }
        self.alone = None;
        std::mem::take(&mut self.is_isolated).then_some(false)
    }

    /// When [`Isolation::look`] may find that it is isolated.
    pub fn deadline_ns(&self) -> Option<u64> {
        let alone = self.alone.filter(|_| !self.is_isolated);
        alone.map(|alone| alone.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::at_ms;

    fn connectivity(has_majority: bool, heard_ms: Option<u64>) -> Connectivity {
        Connectivity {
            is_unhealthy: false,
            has_majority,
            heard_ns: heard_ms.map(|ms| at_ms(ms).monotonic_ns),
            is_informed: true,
        }
    }

    #[test]
    fn connections_that_come_about_again_isolate_nobody() {
        let mut isolation = Isolation::default();
        let mut look = |ms, has_majority| {
            let news = isolation.look(at_ms(ms), connectivity(has_majority, None));
            (news, isolation.deadline_ns())
        };
        assert_eq!(look(1, true), (None, None));
        assert_eq!(look(9_000, false), (None, Some(9_100_000_000)));
        assert_eq!(look(9_001, true).0, None);
        assert_eq!(look(9_600, false).0, None);
        assert_eq!(look(9_700, false).0, Some(true));
        assert_eq!(look(9_800, false), (None, None));
    }

    /// The others reach each other, and elect leaders in its place.
    #[test]
    fn a_node_that_only_the_controller_does_not_hear_is_isolated() {
        let mut isolation = Isolation::default();
        let mut look = |ms, heard_ms| isolation.look(at_ms(ms), connectivity(true, Some(heard_ms)));
        assert_eq!(look(1_599, 1_000), None);
        assert_eq!(look(1_600, 1_000), None);
        assert_eq!(look(1_700, 1_000), Some(true));
        assert_eq!(look(1_760, 1_750), Some(false));
    }

    /// Simulated cluster 8777: it answered clients for a second after others had taken its place.
    #[test]
    fn a_node_is_isolated_though_it_was_cut_off_in_front_of_the_last_decisions() {
        let mut isolation = Isolation::default();
        let uninformed = Connectivity {
            is_informed: false,
            ..connectivity(true, Some(1_000))
        };
        assert_eq!(isolation.look(at_ms(1_600), uninformed), None);
        assert_eq!(isolation.look(at_ms(1_700), uninformed), Some(true));
    }

    /// It may have been replaced in everything that it led, and would send clients to itself.
    #[test]
    fn a_node_is_isolated_until_it_knows_what_was_decided_meanwhile() {
        let mut isolation = Isolation::default();
        let mut look = |ms, connectivity| isolation.look(at_ms(ms), connectivity);
        assert_eq!(look(100, connectivity(false, Some(90))), None);
        assert_eq!(look(200, connectivity(false, Some(90))), Some(true));
        assert_eq!(look(300, connectivity(false, Some(90))), None);
        assert_eq!(look(301, connectivity(true, Some(90))), None);
        assert_eq!(look(302, connectivity(true, Some(300))), None);
        let uninformed = Connectivity {
            is_informed: false,
            ..connectivity(true, Some(301))
        };
        assert_eq!(look(303, uninformed), None);
        assert_eq!(look(304, connectivity(true, Some(301))), Some(false));
    }
}
