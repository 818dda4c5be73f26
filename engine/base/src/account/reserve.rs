//! The rule that keeps the last part of a limit for the parties that hold little.
//!
//! Outside the reserve every party may grow. Within it, the part of the limit that a party may hold is
//! the cube of the part of the reserve that is free. So a lone party stops just inside the reserve, and
//! each further one that takes all it can leaves most of the rest.

use crate::mutants::mutant;

/// What a party wants room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Another group, producer or session. The reserve is a tenth of the limit.
    New,
    /// More for one that exists. The reserve is half as large, so running clients outlast new ones.
    Growth,
}

impl Need {
    /// Whether a party may take more of a limit, of which it has `held` and all parties have `used`.
    #[must_use]
    pub fn is_admitted(self, held: usize, used: usize, max: usize) -> bool {
        let free = max.saturating_sub(used);
        let reserve = match self {
            Need::New => max / 10,
            Need::Growth => max / 20,
        };
        if free >= reserve || mutant("M10") {
            return free > 0;
        }

        let part = free as f64 / reserve as f64;
        (held as f64) < max as f64 * part * part * part
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100_000;

    fn take_all(need: Need, used: usize) -> usize {
        (0..=MAX)
            .find(|held| !need.is_admitted(*held, used + held, MAX))
            .unwrap()
    }

    #[test]
    fn a_lone_party_gets_nine_tenths_and_a_tiny_limit_has_no_reserve() {
        assert_eq!(take_all(Need::New, 0) * 100 / MAX, 90);
        assert_eq!(take_all(Need::Growth, 0) * 100 / MAX, 95);
        assert!(Need::New.is_admitted(4, 4, 5) && !Need::New.is_admitted(0, 5, 5));
    }

    #[test]
    fn a_hundred_parties_that_take_all_they_can_leave_room_for_another() {
        let used = (0..100).fold(0, |used, _| used + take_all(Need::New, used));
        assert!(Need::New.is_admitted(0, used, MAX), "{used} are used");
    }
}
