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
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let parsed =
        T::from_arg_matches_mut(&mut matches.unwrap_or_else(|message| exit_with(&message)));
    parsed.unwrap_or_else(|error| error.format(&mut command).exit())
}

/// As `clap::Error::exit`, but a help or version that cannot be written is a failure.
fn exit_with(message: &clap::Error) -> ! {
    let mut code = message.exit_code();
    if let Err(error) = message.print()
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        crate::output::complain(&crate::CommandError::Output(error));
        code = code.max(1);
    }
    std::process::exit(code)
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
