//! With `HIGHWATER_MUTANTS=1` rules can be taken out of what is built, see `src/mutants.rs`. The variable
//! is unset in every build that anybody runs for its own sake: cargo warns of any other, and
//! `highwater --version` says what it is.
//!
//! It also passes on the optimisation level, which only a build script can see.

fn main() {
    println!("cargo::rustc-check-cfg=cfg(optimised)");
    if matches!(std::env::var("OPT_LEVEL").as_deref(), Ok("2" | "3")) {
        println!("cargo::rustc-cfg=optimised");
    }

    println!("cargo::rerun-if-env-changed=HIGHWATER_MUTANTS");
    println!("cargo::rustc-check-cfg=cfg(mutants)");
    match std::env::var("HIGHWATER_MUTANTS").as_deref() {
        Err(_) | Ok("") => {}
        Ok("1") => {
            println!("cargo::rustc-cfg=mutants");
            println!("cargo::warning=this build can lack rules that keep records safe");
        }
        Ok(other) => panic!("HIGHWATER_MUTANTS is {other:?}; allowed is 1, or nothing"),
    }
}
