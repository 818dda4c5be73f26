//! `highwater top`: a live view of a node or a cluster.
//!
//! The `sampler` asks, `view` works out the figures, `panels` makes tables of them and `screen` draws
//! those. Keys are taken while answers are awaited, so a node that hangs does not hold the screen.

mod breakdown;
pub(crate) mod endpoint;
mod graphs;
mod panels;
mod sampler;
mod screen;
mod view;

use std::cell::RefCell;
use std::io::{self, IsTerminal, stdin, stdout};
use std::time::Duration;

use clap::Args;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{Clear, ClearType};
use serde_json::json;

use self::panels::Panel;
use self::sampler::Sampler;
use self::screen::Screen;
use self::view::View;
use crate::CommandError;
use crate::arguments::{Common, duration};
use crate::interrupt::Interrupt;
use crate::output::{has_color, line, print_either};

const KEYS_EVERY: Duration = Duration::from_millis(40);
/// The first rates need two samples, and people should not wait for those.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater top -b broker1:9092
  highwater top --once                 all tables once, as in a pipe
  highwater top --json | jq .produce

The stages of a produce: queue until its batch is appended, disk until that is durable on the leader,
replication until enough other nodes have it, reply until the kernel has the response. total is that of
whole requests without the reply. Percentiles are as exact as the buckets of /metrics.

Nodes and groups are read over the Kafka protocol, the rest from each node's ops_listen. That is on
127.0.0.1 by default: run top on the node, let it listen on 0.0.0.0, or name a tunnel to it. If it needs
a login, top sends its credentials over HTTPS, to a node on this machine, or into a named tunnel.")]
pub struct TopArguments {
    /// Refresh interval.
    #[arg(short = 'd', long, value_name = "DURATION", value_parser = duration, default_value = "1s")]
    interval: Duration,
    /// Print all tables for one interval and exit (the default without a terminal, or with --json).
    #[arg(long)]
    once: bool,
    /// The operations endpoint of a node, if its advertised address is unreachable; may be repeated.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::http::ops_address)]
    ops_address: Vec<String>,
    #[command(flatten)]
    ops_login: crate::http::OpsLogin,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(arguments: TopArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let agent = arguments.ops_login.client(client.security())?;
    let mut sampler = Sampler::new(client, agent, arguments.ops_address).await?;
    let (interval, json) = (arguments.interval.max(INTERVAL_MIN), arguments.common.json);
    let first = sampler.view().await;
    if arguments.once || json || !stdout().is_terminal() || !stdin().is_terminal() {
        tokio::time::sleep(interval).await;
        let view = sampler.view().await;
        return Ok(print_either(json, &json!(view), &text_of(&view))?);
    }
    let interrupt = Interrupt::catch()?;
    let mut screen = Screen::default();
    screen.has_color = has_color(&stdout());
    let fresh = RefCell::new(Some(first));
    let sample = async {
        for pause in std::iter::once(INTERVAL_MIN).chain(std::iter::repeat(interval)) {
            tokio::time::sleep(pause).await;
            let view = sampler.view().await;
            fresh.replace(Some(view));
        }
    };
    let mut terminal = ratatui::try_init()?;
    let ended = tokio::select! {
        ended = show(&mut terminal, screen, &fresh, &interrupt) => ended,
        () = sample => Ok(()),
    };
    drop(terminal);
    ratatui::try_restore()?;
    Ok(ended?)
}

/// Draws whenever there is a new view, a key or another size, until the screen is closed.
async fn show(
    terminal: &mut DefaultTerminal,
    mut screen: Screen,
    fresh: &RefCell<Option<View>>,
    interrupt: &Interrupt,
) -> io::Result<()> {
    // A terminal without a second screen still shows what was there.
    execute!(stdout(), Clear(ClearType::All))?;
    while !screen.is_closed && !interrupt.has_come() {
        let mut has_changed = fresh.take().map(|view| screen.update(view)).is_some();
        while event::poll(Duration::ZERO)? {
            if let Event::Key(key) = event::read()? {
                screen.press(key);
            }
            has_changed = true;
        }
        if has_changed {
            terminal.draw(|frame| screen.draw(frame))?;
        }
        tokio::time::sleep(KEYS_EVERY).await;
    }
    Ok(())
}

fn text_of(view: &View) -> String {
    let conditions = view.conditions.iter().map(crate::health::styled_line);
    let problems = conditions.chain(view.problems.iter().map(|problem| line(problem)));
    let tables =
        Panel::ALL.map(|panel| format!("{}\n{}\n", panel.title(), panel.lines(view).join("\n")));
    problems.chain(tables).collect::<Vec<_>>().join("\n")
}
