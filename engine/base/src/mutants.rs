//! Rules that can be taken out, one at a time, to see that a test notices: `tests/source/mutants.tsv`.
//!
//! Only a build made with `HIGHWATER_MUTANTS=1` has them (`build.rs`). It takes out what
//! `HIGHWATER_MUTANT` names when it runs; in every other build [`mutant`] is the constant `false`.

/// Whether rules can be taken out of this build.
pub const POSSIBLE: bool = cfg!(mutants);

/// Whether the rule with this id is taken out.
#[cfg(not(mutants))]
#[inline(always)]
#[must_use]
pub const fn mutant(_id: &str) -> bool {
    false
}

/// Whether the rule with this id is taken out.
#[cfg(mutants)]
#[must_use]
pub fn mutant(id: &str) -> bool {
    static CHOSEN: std::sync::LazyLock<String> =
        std::sync::LazyLock::new(|| std::env::var("HIGHWATER_MUTANT").unwrap_or_default());
    CHOSEN.as_str() == id
}
