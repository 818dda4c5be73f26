//! `highwater produce` and `highwater consume`, and what all client commands share.
//!
//! The code that runs for each record is here, so that release builds need not optimise `highwater-cli`.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

pub mod arguments;
pub mod confirmation;
pub mod consume;
pub mod deletions;
mod escapes;
pub mod group_listing;
pub mod interrupt;
pub mod moment;
pub mod names;
pub mod offsets;
pub mod output;
pub mod position;
pub mod printable;
pub mod produce;
pub mod profile;
pub mod progress;
mod raw;
pub mod record_json;
pub mod schemas;
mod settings;
pub mod text_file;
pub mod timeline;
pub mod watch;

pub use highwater_http as http;

use std::io;
use std::pin::Pin;

use highwater_client::ClientError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Arguments that contradict each other or make no sense.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Failed(String),
    /// What is wrong was the output.
    #[error("the check failed")]
    Shown,
    /// Nothing went wrong, but no record or name was found.
    #[error("{0}")]
    Nothing(String),
    /// Ctrl-C came before the work was done.
    #[error("{0}")]
    Interrupted(String),
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

/// A command in progress. A future without the box would be compiled in the crate that awaits it.
pub type Running<'a> = Pin<Box<dyn Future<Output = Result<(), CommandError>> + 'a>>;

/// Runs `highwater produce`.
#[inline(never)]
pub fn run_produce(arguments: produce::ProduceArguments) -> Running<'static> {
    Box::pin(produce::run(arguments))
}

/// Runs `highwater consume`.
#[inline(never)]
pub fn run_consume(arguments: &consume::ConsumeArguments) -> Running<'_> {
    Box::pin(consume::run(arguments))
}
