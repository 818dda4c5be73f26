//! Names for the tab key: topics and groups from the broker that the line would talk to, and profiles.
//!
//! The shell runs this program at each press. A broker that does not answer within a second gives no
//! names, and no error either: that would be printed into the line.

use std::path::Path;
use std::time::Duration;

use clap::{Arg, Command};
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use highwater_client::driver::on_tokio::{self, Client};

use crate::CommandError;
use crate::arguments::Connect;
use crate::group::Listing;
use crate::names::{Names, Syntax};
use crate::printable;
use crate::profile::Profiles;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Gives every argument that takes a `TOPIC`, a `GROUP` or a `PROFILE` its names, in all commands below.
/// `shell` is the name or path of the shell that the names are quoted for.
#[must_use]
pub fn with_live_names(command: Command, shell: &Path) -> Command {
    command
        .mut_args(|argument| with_names(argument, shell))
        .mut_subcommands(|subcommand| with_live_names(subcommand, shell))
}

fn with_names(argument: Arg, shell: &Path) -> Arg {
    let value_name = argument.get_value_names().and_then(<[_]>::first);
    let names: fn() -> Vec<String> = match value_name.map(|name| name.as_str()) {
        Some(name) if name.starts_with("TOPIC") => topics,
        Some("GROUP") => groups,
        Some("PROFILE") => || Profiles::read().map(|it| it.names()).unwrap_or_default(),
        _ => return argument,
    };
    let shell = shell
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let candidates = move || {
        names()
            .iter()
            .filter_map(|name| printable::completion(name, &shell))
            .map(CompletionCandidate::new)
            .collect::<Vec<_>>()
    };
    argument.add(ArgValueCandidates::new(candidates))
}

fn topics() -> Vec<String> {
    ask(async |client| {
        Names::parse(&[], Syntax::default())?
            .matching_topics(client)
            .await
    })
}

fn groups() -> Vec<String> {
    ask(async |client| {
        Ok(Listing::fetch_once(client, &[])
            .await?
            .groups
            .into_keys()
            .collect())
    })
}

fn ask(names: impl AsyncFn(&Client) -> Result<Vec<String>, CommandError>) -> Vec<String> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let connect = connect_of(&words.collect::<Vec<_>>());
    let asked = on_tokio::block_on(async {
        let asked = async { names(&connect.connect().await?).await };
        tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()
    });
    asked.ok().flatten().unwrap_or_default()
}

/// What the unfinished line says of its broker. Bash hands over `:` and `=` as words of their own.
fn connect_of(words: &[String]) -> Connect {
    let line = words.join(" ").replace(" : ", ":").replace('=', " ");
    let behind = |flags: &[&str]| {
        let mut words = line
            .split_whitespace()
            .skip_while(|word| !flags.contains(word));
        words.nth(1).map(String::from)
    };
    Connect {
        command_config: None,
        bootstrap_server: behind(&["-b", "--bootstrap-server"]),
        profile: behind(&["--profile"]),
    }
}
