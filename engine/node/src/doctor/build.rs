//! Checks that this binary is an optimised build.

use super::{Check, advice, ok};

pub(super) fn check(is_optimised: bool) -> Check {
    let remedy = "for production and measurements, use a package or `cargo build --release`";
    match is_optimised {
        true => ok("build", "optimised"),
        false => advice("build", "not optimised", remedy),
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::doctor::Verdict;

    #[test]
    fn a_build_that_is_not_optimised_gets_advice() {
        assert_eq!(check(true).verdict, Verdict::Ok);
        assert_eq!(check(false).verdict, Verdict::Advice);
        assert_eq!(check(false).found, "not optimised");
    }
}
