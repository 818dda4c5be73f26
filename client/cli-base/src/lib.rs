//! `highwater produce` and `highwater consume`, and what all client commands share.
//!
//! The console, `highwater bench` and the node's tools use these parts too.

#![deny(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

pub mod arguments;
pub mod confirmation;
pub mod consume;
pub mod coordinators;
pub mod deletions;
mod escapes;
pub mod group_listing;
pub mod interrupt;
pub mod moment;
pub mod names;
pub mod offsets;
pub mod open_transactions;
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
pub mod text_stream;
pub mod time_range;
pub mod timeline;
pub mod watch;

pub use highwater_http as http;

use std::io;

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
