//! `--watch`: a command that only looks is run again and again, until Ctrl-C.

use std::io::{IsTerminal, Write, stdout};
use std::time::Duration;

use clap::Args;
use highwater_client::driver::on_tokio::Client;
use serde_json::Value;

use crate::CommandError;
use crate::arguments::{Common, duration};
use crate::output::{complain, print, print_json, time_of_day};
use crate::printable;

/// Moves to the upper left corner and erases the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// What a command has found.
#[derive(Debug)]
pub struct Report {
    pub text: String,
    pub documents: Vec<Value>,
    /// What is wrong though there is something to show.
    pub failure: Option<CommandError>,
}

impl Report {
    pub fn new(document: Value, text: String) -> Report {
        Report {
            text,
            documents: vec![document],
            failure: None,
        }
    }

    /// Prints it once, and returns its failure.
    pub fn print(self, json: bool) -> Result<(), CommandError> {
        match json {
            true => self.documents.iter().try_for_each(print_json)?,
            false => print(&self.text)?,
        }
        self.failure.map_or(Ok(()), Err)
    }

    /// The same with each JSON document on one line.
    fn print_once_more(self, json: bool) -> Result<(), CommandError> {
        let lines = self
            .documents
            .iter()
            .map(|it| format!("{}\n", printable::json(&it.to_string())));
        match json {
            true => print(&lines.collect::<String>())?,
            false => print(&self.text)?,
        }
        self.failure.map_or(Ok(()), Err)
    }
}

/// The flag of every listing.
#[derive(Clone, Copy, Debug, Args)]
pub struct Watch {
    /// Repeat every two seconds, or as in --watch=500ms, until Ctrl-C. JSON is printed one line each
    /// time.
    #[arg(short, long, value_name = "EVERY", value_parser = duration,
        num_args = 0..=1, require_equals = true, default_missing_value = "2s")]
    watch: Option<Duration>,
}

impl Watch {
    /// The pause between two listings; `None` without the flag.
    #[must_use]
    pub fn interval(self) -> Option<Duration> {
        self.watch.map(|every| every.max(INTERVAL_MIN))
    }

    /// What comes before each listing that is not JSON: the time, on a cleared screen.
    #[must_use]
    pub fn heading() -> String {
        let begin = if stdout().is_terminal() { CLEAR } else { "\n" };
        format!(
            "{begin}{}\n",
            time_of_day(jiff::Timestamp::now().as_millisecond())
        )
    }

    /// Prints what `look` finds. A broker that goes away does not end the watching.
    pub async fn show(
        self,
        json: bool,
        look: impl AsyncFn() -> Result<Report, CommandError>,
    ) -> Result<(), CommandError> {
        let Some(interval) = self.interval() else {
            return look().await?.print(json);
        };
        loop {
            let looked = look().await;
            if !json {
                stdout().write_all(Watch::heading().as_bytes())?;
            }
            match looked.and_then(|report| report.print_once_more(json)) {
                Ok(()) | Err(CommandError::Shown) => {}
                Err(error @ (CommandError::Output(_) | CommandError::Usage(_))) => {
                    return Err(error);
                }
                Err(error) => complain(&error),
            }
            tokio::time::sleep(interval).await;
        }
    }
}

/// The arguments of a command that only looks at a cluster.
#[derive(Clone, Debug, Args)]
pub struct Watched {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    watch: Watch,
}

impl Watched {
    /// Connects and prints what `look` finds.
    pub async fn show(
        &self,
        look: impl AsyncFn(&Client) -> Result<Report, CommandError>,
    ) -> Result<(), CommandError> {
        let client = self.common.connect.connect().await?;
        self.watch
            .show(self.common.json, async || look(&client).await)
            .await
    }
}
