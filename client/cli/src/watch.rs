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
pub(crate) struct Report {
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
}

/// The arguments of a command that only looks.
#[derive(Clone, Debug, Args)]
pub struct Watched {
    #[command(flatten)]
    common: Common,
    /// Repeat every two seconds, or as in --watch=500ms, until Ctrl-C. JSON is printed one line each
    /// time.
    #[arg(short, long, value_name = "EVERY", value_parser = duration,
        num_args = 0..=1, require_equals = true, default_missing_value = "2s")]
    watch: Option<Duration>,
}

impl Watched {
    /// Connects and prints what `look` finds. A broker that goes away does not end the watching.
    pub(crate) async fn show(
        &self,
        look: impl AsyncFn(&Client) -> Result<Report, CommandError>,
    ) -> Result<(), CommandError> {
        let client = self.common.connect.connect().await?;
        let Some(every) = self.watch else {
            let report = look(&client).await?;
            match self.common.json {
                true => report.documents.iter().try_for_each(print_json)?,
                false => print(&report.text)?,
            }
            return report.failure.map_or(Ok(()), Err);
        };
        loop {
            let looked = look(&client).await;
            if !self.common.json {
                let begin = if stdout().is_terminal() { CLEAR } else { "\n" };
                writeln!(stdout(), "{begin}{}", time_of_day(client.now().wall_ms))?;
            }
            match looked.and_then(|report| self.print_once_more(report)) {
                Ok(()) | Err(CommandError::Shown) => {}
                Err(error @ (CommandError::Output(_) | CommandError::Usage(_))) => {
                    return Err(error);
                }
                Err(error) => complain(&error),
            }
            tokio::time::sleep(every.max(INTERVAL_MIN)).await;
        }
    }

    fn print_once_more(&self, report: Report) -> Result<(), CommandError> {
        let lines = report
            .documents
            .iter()
            .map(|it| format!("{}\n", printable::json(&it.to_string())));
        match self.common.json {
            true => print(&lines.collect::<String>())?,
            false => print(&report.text)?,
        }
        report.failure.map_or(Ok(()), Err)
    }
}
