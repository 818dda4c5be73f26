//! A log as its replica sees it, and up to where two logs are the same.

use highwater_base::{Epoch, Offset, Position};

/// A log at this moment.
#[derive(Clone, Copy, Debug)]
pub struct Log<'a> {
    /// Where its first batch begins. Some of what is there may be deleted. In a compacted log it is the
    /// base, which lies after the start.
    pub first: Offset,
    /// Nothing in front of it is served.
    pub start: Offset,
    /// Nothing in front of it is ever given up.
    pub committed: Offset,
    /// What is in front of it survives a power loss.
    pub durable: Offset,
    /// The same, up to the first damage: this replica has all of it, and counts for no more.
    pub intact: Offset,
    pub end: Offset,
    /// Each epoch and its first offset, ascending; one that has no batch begins where the next one does.
    pub epochs: &'a [(Epoch, Offset)],
}

impl Log<'_> {
    /// The last epoch that has begun; 0 when none has.
    #[must_use]
    pub fn last_epoch(&self) -> Epoch {
        self.epochs.last().map_or(Epoch(0), |last| last.0)
    }

    /// Whether something is damaged that is not known to be committed. Nobody may have it, so it cannot be
    /// repaired; everybody may have counted on it, so it cannot be cut off.
    #[must_use]
    pub fn has_corrupt_tail(&self) -> bool {
        self.committed <= self.intact && self.intact < self.durable
    }

    /// How far it reaches, as elections compare it.
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            epoch: self.last_epoch(),
            end: self.end,
        }
    }
}

/// Up to where a follower's log is the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPoint {
    /// The newest epoch that both have.
    pub epoch: Option<Epoch>,
    pub end: Offset,
}

/// Finds the longest common beginning of two logs by their epochs alone: an epoch has one writer, which
/// only appends, so two logs that have the same epoch are the same up to where the shorter one leaves it.
///
/// Logs that have no epoch in common share none of the follower's batches. What was in front of its start
/// was committed once, so every leader has or had it.
#[must_use]
pub fn sync_point(follower: &Log<'_>, leader: &[(Epoch, Offset)], leader_end: Offset) -> SyncPoint {
    for (at, (epoch, _)) in follower.epochs.iter().enumerate().rev() {
        if let Ok(there) = leader.binary_search_by_key(epoch, |known| known.0) {
            let here = end_of(follower.epochs, at, follower.end);
            let end = here.min(end_of(leader, there, leader_end));
            let epoch = Some(*epoch);
            return SyncPoint { epoch, end };
        }
    }
    SyncPoint {
        epoch: None,
        end: follower.start.max(follower.first),
    }
}

/// Where the epoch at this place ends in a log that ends at `end`.
fn end_of(epochs: &[(Epoch, Offset)], at: usize, end: Offset) -> Offset {
    epochs.get(at + 1).map_or(end, |next| next.1)
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    fn log(epochs: &[(Epoch, Offset)], end: i64) -> Log<'_> {
        Log {
            first: Offset::ZERO,
            start: Offset::ZERO,
            committed: Offset::ZERO,
            durable: Offset(end),
            intact: Offset(end),
            end: Offset(end),
            epochs,
        }
    }

    /// A log as its entries: the epoch of each, and where epochs began.
    #[derive(Clone, Default)]
    struct History {
        entries: Vec<Epoch>,
        epochs: Vec<(Epoch, Offset)>,
    }

    impl History {
        fn end(&self) -> Offset {
            Offset(self.entries.len() as i64)
        }

        fn lead(&mut self, epoch: Epoch, appends: u64) {
            self.epochs.push((epoch, self.end()));
            self.entries.extend((0..appends).map(|_| epoch));
        }

        /// Follows another log as far as `upto`, which is behind what they share.
        fn follow(&mut self, leader: &History, prng: &mut Prng) {
            let point = sync_point(&self.log(), &leader.epochs, leader.end());
            let same = self.entries.iter().zip(&leader.entries);
            let same = same.take_while(|(one, other)| one == other).count();
            assert_eq!(
                point.end,
                Offset(same as i64),
                "the longest common beginning"
            );
            self.entries.truncate(same);
            let last = point.epoch.unwrap_or(Epoch(0));
            self.epochs.retain(|known| known.0 <= last);
            let upto = same + prng.below((leader.entries.len() - same) as u64 + 1) as usize;
            self.entries.extend(&leader.entries[same..upto]);
            let begun = leader.epochs.iter().filter(|it| it.0 > last);
            let begun = begun.take_while(|it| it.1 <= Offset(upto as i64));
            self.epochs.extend(begun);
        }

        fn log(&self) -> Log<'_> {
            log(&self.epochs, self.end().0)
        }
    }

    #[test]
    fn it_is_the_longest_common_beginning_whatever_happened_before() {
        for seed in 0..2_000 {
            let mut prng = Prng::new(seed);
            let mut replicas = vec![History::default(); 3];
            for epoch in 1..12 {
                let leader = prng.below(3) as usize;
                replicas[leader].lead(Epoch(epoch), prng.below(4));
                let led = replicas[leader].clone();
                for (at, replica) in replicas.iter_mut().enumerate() {
                    if at != leader && prng.below(3) > 0 {
                        replica.follow(&led, &mut prng);
                    }
                }
            }
        }
    }

    #[test]
    fn logs_without_a_common_epoch_share_nothing() {
        let mine = [(Epoch(1), Offset(0))];
        let theirs = [(Epoch(2), Offset(7))];
        let point = sync_point(&log(&mine, 5), &theirs, Offset(9));
        let nothing = SyncPoint {
            epoch: None,
            end: Offset::ZERO,
        };
        assert_eq!(point, nothing);
    }
}
