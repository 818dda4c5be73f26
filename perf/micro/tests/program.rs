//! The program that `perf/count` runs. Because of this file, cargo builds it with the tests.

use std::process::Command;

#[test]
fn without_an_argument_it_lists_the_pieces() {
    let mut program = Command::new(env!("CARGO_BIN_EXE_highwater-perf-micro"));
    let output = program.output().expect("the program starts");
    let listed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(Vec::from_iter(listed.lines()), highwater_perf_micro::NAMES);
}
