//! What commands print: a closed stream is never a panic.

pub mod config_template;

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

use highwater_cli::printable;

/// Prints text on standard output. A reader that has seen enough (`| head`) is not an error.
pub fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            complain(&format!("cannot write the output: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints an error on standard error. A closed stream is ignored: there is no other place for it.
pub fn complain(what: &str) {
    let _ = writeln!(io::stderr(), "highwater: {}", printable::lines(what));
}
