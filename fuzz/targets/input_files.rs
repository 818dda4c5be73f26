//! The files that commands read: offsets, reassignments, records in JSON and workloads.

#![no_main]

use highwater_cli::fuzzing::read_as_every_file;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    read_as_every_file(bytes);
    highwater_bench::fuzzing::read_as_every_file(bytes);
});
