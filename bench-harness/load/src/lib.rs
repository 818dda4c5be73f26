//! `highwater bench`: load for any broker that speaks the Kafka protocol, and a verdict on it.
//!
//! ```text
//! presets, file_command -> workload -> session -> measure -> hosts -> crew -> worker
//!                                         ^          ^                          | producers
//!                                      verdict <- gather <- recorder, ledger <- | consumers
//! ```
//!
//! Records are due at the moments of a `schedule`, and each latency counts from that moment. So a broker
//! that stalls cannot make the load leave out just what matters (coordinated omission). Each value has a
//! `stamp`, by which the `ledger` finds lost, repeated and reordered records. The crate
//! `highwater-bench-report` shows the result. docs/bench.md is the manual.

mod arguments;
mod audit;
mod clock;
mod consumers;
mod crew;
mod file_command;
mod gather;
mod groups;
mod hosts;
mod intervals;
mod keys;
mod ladder;
mod ledger;
mod measure;
mod pace;
mod payload;
mod presets;
mod producers;
mod progress;
mod recorder;
mod replay;
mod reporting;
mod schedule;
mod sequences;
mod session;
mod stages;
mod stamp;
mod timetable;
mod topic;
mod verdict;
mod waiting;
mod worker;
mod workload;

use std::process::ExitCode;

pub use arguments::{BenchCommand, HELP};
pub use clock::now_ns;
use rustix::process::{Resource, getrlimit, setrlimit};
#[doc(hidden)]
pub use workload::fuzzing;

/// Runs a command to its end. Prints its own errors.
pub fn run(command: BenchCommand) -> ExitCode {
    // Each client has its own connections. If the limit stays, a connection fails with the reason.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    let _ = setrlimit(Resource::Nofile, files);

    highwater_cli::end(Ok(match command {
        BenchCommand::Run(arguments) => arguments.run(),
        BenchCommand::Preset(preset) => preset.run(),
        BenchCommand::Replay(arguments) => replay::run(&arguments),
    }))
}
