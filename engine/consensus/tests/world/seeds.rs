//! Seeds of a world, one after the other. The number of one that fails is told.

use std::panic::{RefUnwindSafe, catch_unwind, resume_unwind};

/// Runs so many seeds, or as many as the variable `TEST_SEEDS` asks for.
pub fn run_seeds<T>(default: u64, run: impl Fn(u64) -> T + RefUnwindSafe, mut add: impl FnMut(T)) {
    let wanted = std::env::var("TEST_SEEDS").ok();
    let seeds = wanted.and_then(|text| text.parse().ok());
    for seed in 0..seeds.unwrap_or(default) {
        match catch_unwind(|| run(seed)) {
            Ok(done) => add(done),
            Err(panic) => {
                eprintln!("seed {seed} fails");
                resume_unwind(panic);
            }
        }
    }
}
