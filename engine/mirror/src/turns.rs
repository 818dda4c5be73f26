//! Decides which partitions a fetch asks for, so that a backlog holds up no live partition.
//!
//! A source fills its response in an order of its own, and one backlog can take all of it. So a fetch after
//! one that has passed over a live partition leaves the backlogs out. Such fetches never follow each other.

/// A partition that is further behind at its first fetch has a backlog.
const FIRST_LAG_MAX: i64 = 1000;

/// The place of a partition in the order of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Turn {
    /// It had caught up, and the last response has left some of its records out.
    PassedOver,
    #[default]
    New,
    Live,
    /// With the number of the fetch that last served it.
    Backlog(u64),
}

impl Turn {
    pub fn is_backlog(self) -> bool {
        matches!(self, Turn::Backlog(_))
    }
}

/// The turns of one lane.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    fetches: u64,
    skips_backlogs: bool,
}

impl Turns {
    /// Returns the partitions of the next fetch, in their order.
    pub fn choose<T>(&mut self, mut all: Vec<T>, turn_of: impl Fn(&T) -> Turn) -> Vec<T> {
        self.fetches += 1;
        self.skips_backlogs =
            !self.skips_backlogs && all.iter().any(|it| turn_of(it) == Turn::PassedOver);
        all.retain(|it| !self.skips_backlogs || !turn_of(it).is_backlog());
        all.sort_by_key(turn_of);
        all
    }

    /// The turn of a partition after the response. `lag` is the offsets that could still be fetched.
    pub fn after(&self, former: Turn, is_served: bool, lag: i64) -> Turn {
        match former {
            _ if lag <= 0 => Turn::Live,
            Turn::New if lag > FIRST_LAG_MAX => {
                Turn::Backlog(if is_served { self.fetches } else { 0 })
            }
            Turn::New | Turn::Live => Turn::PassedOver,
            Turn::PassedOver if is_served && self.skips_backlogs => Turn::Backlog(self.fetches),
            Turn::Backlog(_) if is_served => Turn::Backlog(self.fetches),
            Turn::PassedOver | Turn::Backlog(_) => former,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOGS: usize = 20;
    const LIVE: usize = 300;
    const WINDOW: i64 = 1000;

    /// The source is as unfair as it can be: any backlog comes first, and fills the response.
    #[test]
    fn beside_backlogs_each_live_partition_is_served_within_two_fetches() {
        let mut lags = [vec![1_000_000; BACKLOGS], vec![0; LIVE]].concat();
        let (mut turns, mut places) = (Turns::default(), vec![Turn::New; lags.len()]);
        for _ in 0..4 * BACKLOGS {
            lags[BACKLOGS..].iter_mut().for_each(|lag| *lag += 1);
            let mut chosen = turns.choose(Vec::from_iter(0..lags.len()), |at| places[*at]);
            chosen.sort_by_key(|at| *at >= BACKLOGS);

            let mut room = WINDOW;
            for at in chosen {
                let served = lags[at].min(room);
                (lags[at], room) = (lags[at] - served, room - served);
                places[at] = turns.after(places[at], served > 0, lags[at]);
            }
            assert!(
                lags[BACKLOGS..].iter().all(|lag| *lag <= 1),
                "a record waits for a third fetch"
            );
        }
        assert_eq!(lags[..BACKLOGS], [1_000_000 - 2 * WINDOW; BACKLOGS]);
    }
}
