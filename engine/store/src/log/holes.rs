//! What is known to be missing of a log.

use highwater_base::Offset;
use highwater_base::mutants::mutant;

use super::Quorum;

/// A range known to be lost or corrupt: it is declared, never truncated, and not readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Hole {
    /// First offset in it.
    pub from: i64,
    /// First offset behind it.
    pub to: i64,
}

/// The holes of a log: ascending, and no two of them meet.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    declared: Vec<Hole>,
    /// Whether the log takes appends in spite of them.
    appends_go_on: bool,
    /// An operator has accepted the loss of the holes before this offset.
    accepted_upto: Offset,
    /// No other replica has some of what is missing.
    are_lost: bool,
    /// Holes in front of this offset hide batches that the table of producers has never seen.
    unseen_upto: Offset,
    /// Exactly the offsets that recovery had to replay and did not find. They may hide markers.
    unreplayed: Vec<Hole>,
    /// The end of the last hole that was forgotten because its records are deleted.
    forgotten_upto: Offset,
    /// Some other replica has no batches before this offset.
    peer_start: Offset,
    /// Where the last batch ends that this process has made for a gap.
    pub gap_end: Option<Offset>,
}

impl Holes {
    pub fn as_slice(&self) -> &[Hole] {
        &self.declared
    }

    pub fn is_empty(&self) -> bool {
        self.declared.is_empty()
    }

    /// The log takes appends behind its holes, also behind those to come.
    pub fn let_appends_go_on(&mut self) {
        self.appends_go_on = true;
    }

    /// Appends are refused while data is missing, unless whoever reads it tells by offsets what is
    /// newer than the damage, or other replicas may still have it.
    pub fn refuse_appends(&self, quorum: Quorum) -> bool {
        !self.declared.is_empty() && !self.appends_go_on && !self.may_be_had(quorum)
    }

    /// An operator accepts the loss of the present holes. False if there is no new one.
    pub fn accept(&mut self) -> bool {
        let end = self
            .declared
            .last()
            .map_or(Offset::ZERO, |it| Offset(it.to));
        std::mem::replace(&mut self.accepted_upto, end) < end
    }

    /// The end of the last hole, if its loss is accepted.
    pub fn accepted_end(&self) -> Option<Offset> {
        let end = Offset(self.declared.last()?.to);
        (end <= self.accepted_upto).then_some(end)
    }

    /// Whether other replicas may still have what is missing.
    pub fn may_be_had(&self, quorum: Quorum) -> bool {
        quorum == Quorum::OfSeveral && !self.are_lost
    }

    /// No other replica has some of what is missing, or one may have it after all. Whether that is news.
    pub fn set_lost(&mut self, are_lost: bool) -> bool {
        std::mem::replace(&mut self.are_lost, are_lost) != are_lost
    }

    /// Recovery has not seen what producers did in the holes up to there, and a repair will tell.
    pub fn note_unseen(&mut self, upto: Offset) {
        self.unseen_upto = upto;
    }

    /// Recovery has not found these offsets, which follow the producer snapshot.
    pub fn note_unreplayed(&mut self, from: Offset, to: Offset) {
        self.unreplayed.push(Hole {
            from: from.0,
            to: to.0,
        });
    }

    pub fn unreplayed(&self) -> &[Hole] {
        &self.unreplayed
    }

    pub fn take_unreplayed(&mut self) -> Vec<Hole> {
        std::mem::take(&mut self.unreplayed)
    }

    /// The first such offset, or `end` if that comes before.
    pub fn replayed_upto(&self, end: Offset) -> Offset {
        self.unreplayed
            .first()
            .map_or(end, |it| end.min(Offset(it.from)))
    }

    /// Whether a producer snapshot would lack batches, and be believed after their repair.
    pub fn forbid_snapshots(&self) -> bool {
        !self.unseen().is_empty() || !self.unreplayed.is_empty()
    }

    /// Those holes, as far as they are left.
    pub fn unseen(&self) -> &[Hole] {
        &self.declared[..self
            .declared
            .partition_point(|hole| hole.from < self.unseen_upto.0)]
    }

    /// The hole that an offset lies in.
    pub fn at(&self, offset: Offset) -> Option<Hole> {
        let inside = |hole: &&Hole| hole.from <= offset.0 && offset.0 < hole.to;
        self.declared.iter().find(inside).copied()
    }

    /// The first hole that begins at an offset or behind it.
    pub fn next_from(&self, offset: Offset) -> Option<Hole> {
        let mut holes = self.declared.iter();
        holes.find(|hole| hole.from >= offset.0).copied()
    }

    /// Declares a hole, joined with those it meets. False when it was known.
    pub fn declare(&mut self, from: Offset, to: Offset) -> bool {
        let (mut from, mut to) = (from.0, to.0);
        assert!(from < to, "a hole has an extent");
        if self.unseen().is_empty() {
            self.unseen_upto = Offset::ZERO;
        }
        let known = |hole: &Hole| hole.from <= from && to <= hole.to;
        if self.declared.iter().any(known) {
            return false;
        }
        self.declared.retain(|hole| {
            let apart = hole.to < from || to < hole.from;
            if !apart {
                (from, to) = (from.min(hole.from), to.max(hole.to));
            }
            apart
        });
        let at = self.declared.partition_point(|hole| hole.from < from);
        self.declared.insert(at, Hole { from, to });
        true
    }

    /// What was missing between two offsets is there again.
    pub fn fill(&mut self, from: Offset, to: Offset) {
        remove(&mut self.declared, from, to);
        remove(&mut self.unreplayed, from, to);
    }

    /// The log was cut at `end`.
    pub fn cut(&mut self, end: Offset) {
        remove(&mut self.unreplayed, end, Offset(i64::MAX));
        self.declared.retain(|hole| hole.from < end.0);
        if let Some(last) = self.declared.last_mut() {
            last.to = last.to.min(end.0);
        }
    }

    /// Deleted batches before this offset may be corrupt. Nobody repairs them, so no replica may get them.
    pub fn forgotten_upto(&self) -> Offset {
        match mutant("S99") {
            true => Offset::ZERO,
            false => self.forgotten_upto,
        }
    }

    /// Deleted batches before this offset stay corrupt.
    pub fn forget_upto(&mut self, offset: Offset) {
        self.forgotten_upto = self.forgotten_upto.max(offset);
    }

    pub fn peer_start(&self) -> Offset {
        self.peer_start
    }

    pub fn note_peer_start(&mut self, offset: Offset) {
        self.peer_start = self.peer_start.max(offset);
    }

    /// Holes below the log start are of nothing that exists.
    pub fn forget_below(&mut self, log_start: Offset) {
        remove(&mut self.unreplayed, Offset::ZERO, log_start);
        let below = self.declared.partition_point(|it| it.to <= log_start.0);
        let last = self.declared.drain(..below).next_back();
        self.forget_upto(last.map_or(Offset::ZERO, |last| Offset(last.to)));
        if let Some(first) = self.declared.first_mut() {
            first.from = first.from.max(log_start.0);
        }
    }

    /// Bytes of memory held.
    pub fn memory_bytes(&self) -> usize {
        self.declared.capacity() * size_of::<Hole>()
    }
}

/// Takes the offsets `from..to` out of holes.
fn remove(holes: &mut Vec<Hole>, from: Offset, to: Offset) {
    let parts = holes
        .iter()
        .flat_map(|it| [(it.from, it.to.min(from.0)), (it.from.max(to.0), it.to)]);
    *holes = parts
        .filter(|(from, to)| from < to)
        .map(|(from, to)| Hole { from, to })
        .collect();
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_that_meet_become_one_and_end_at_the_log_start() {
        let mut holes = Holes::default();
        let mut declare = |from, to| holes.declare(Offset(from), Offset(to));
        assert!(declare(30, 40) && declare(10, 20) && declare(20, 25));
        assert!(!declare(12, 25), "it was known");
        assert!(declare(5, 31));
        assert_eq!(holes.as_slice(), [Hole { from: 5, to: 40 }]);
        assert_eq!(holes.at(Offset(40)), None);
        holes.forget_below(Offset(39));
        assert_eq!(holes.next_from(Offset(0)), Some(Hole { from: 39, to: 40 }));
        holes.forget_below(Offset(40));
        assert!(holes.is_empty());
    }

    #[test]
    fn what_is_filled_is_no_hole_and_what_is_left_of_one_stays() {
        let mut holes = Holes::default();
        holes.declare(Offset(10), Offset(20));
        holes.declare(Offset(30), Offset(40));
        holes.fill(Offset(10), Offset(12));
        holes.fill(Offset(35), Offset(36));
        holes.fill(Offset(20), Offset(30));
        let left = [(12, 20), (30, 35), (36, 40)].map(|(from, to)| Hole { from, to });
        assert_eq!(holes.as_slice(), left);
        holes.fill(Offset(0), Offset(50));
        assert!(holes.is_empty());
    }
}
