//! `~` in flags. A shell leaves it alone in `--data-dir=~/data`, and so do unit files and containers.

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Command, Parser};
use highwater_client::file::expand_home;

/// Parses the command line as `T::parse` does, and expands `~` in every argument that is a path.
#[must_use]
pub fn parse_arguments<T: Parser>() -> T {
    let mut command = expanding_home(T::command());
    let parsed = T::from_arg_matches_mut(&mut command.get_matches_mut());
    parsed.unwrap_or_else(|error| error.format(&mut command).exit())
}

fn expanding_home(command: Command) -> Command {
    let expanding = |argument: clap::Arg| {
        if argument.get_value_parser().type_id() != TypeId::of::<PathBuf>() {
            return argument;
        }
        argument.value_parser(PathBufValueParser::new().try_map(|path| expand_home(&path)))
    };
    command.mut_args(expanding).mut_subcommands(expanding_home)
}
