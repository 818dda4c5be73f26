//! The output of a node: its log on standard error, human on a terminal and JSON otherwise, and the
//! few lines that programs wait for on standard output.
//!
//! Nothing here ever keeps a core waiting or ends the process: both streams have a bounded queue and a
//! thread (`line_queue`). Code that ends the process calls [`drain`] first, or [`last_words`].

mod fields;
pub(crate) mod line_queue;

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::time::Duration;

use fields::EscapedFields;
use highwater_cli::printable;
use highwater_meta::config::{LogFormat, log_level};
use line_queue::LineQueue;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

/// How long the end of the process waits for what is still to be written.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);

static LOG: OnceLock<LineQueue> = OnceLock::new();
static OUTPUT: OnceLock<LineQueue> = OnceLock::new();
/// Replaces the filter of the installed log.
static REFILTER: OnceLock<Box<dyn Fn(Targets) + Send + Sync>> = OnceLock::new();
/// Set if the audit log has a file.
pub(crate) static AUDIT: OnceLock<LineQueue> = OnceLock::new();

/// A writer of one log line.
struct Line<'a> {
    queue: &'a LineQueue,
    is_json: bool,
}

impl Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.is_json {
            true => self
                .queue
                .push(printable::json(&String::from_utf8_lossy(bytes)).as_bytes()),
            false => self.queue.push(bytes),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream of the process under a descriptor of our own: the standard library's would be locked by a
/// thread that waits for the reader, and with it every other thread that writes to the stream.
fn stream(descriptor: &impl AsFd) -> io::Result<File> {
    Ok(File::from(descriptor.as_fd().try_clone_to_owned()?))
}

fn start(name: &str, descriptor: &impl AsFd, report_lost: fn(u64)) -> io::Result<LineQueue> {
    // Signals are the reactor's: the thread must not be the one that they end the process by.
    highwater_reactor::hold_signals();
    LineQueue::start(name, stream(descriptor)?, report_lost)
}

fn log_queue() -> io::Result<&'static LineQueue> {
    if let Some(queue) = LOG.get() {
        return Ok(queue);
    }
    let queue = start("log", &io::stderr(), |lines| {
        tracing::warn!(
            lines,
            "log lines were lost: they came faster than they could be written, or the pipe or \
             disk rejected them"
        );
    })?;
    Ok(LOG.get_or_init(|| queue))
}

fn replaceable<S: 'static>(filter: Targets) -> reload::Layer<Targets, S> {
    let (layer, handle) = reload::Layer::new(filter);
    // It fails only after the log has been dropped.
    REFILTER.get_or_init(|| Box::new(move |filter| drop(handle.reload(filter))));
    layer
}

/// The levels of this process's log, which an operator can change.
pub(crate) fn levels() -> log_level::LogLevels {
    log_level::LogLevels::new(|directives| {
        if let Some((refilter, filter)) = REFILTER.get().zip(directives.parse().ok()) {
            tracing::info!(directives, "the log levels change");
            refilter(filter);
        }
    })
}

/// Installs the process-wide log, and a hook that logs every panic.
///
/// # Errors
/// A level that does not parse, or no thread.
pub fn install(level: &str, format: LogFormat) -> Result<(), String> {
    let filter = log_level::directives(level)
        .and_then(|directives| {
            directives
                .parse::<Targets>()
                .map_err(|error| error.to_string())
        })
        .map_err(|error| {
            let allowed = log_level::ALLOWED;
            format!("log_level is {level:?}: {error}; allowed is {allowed}")
        })?;
    let queue = log_queue().map_err(|error| format!("the log cannot be started: {error}"))?;
    let is_terminal = io::stderr().is_terminal();
    let is_json = match format {
        LogFormat::Json => true,
        LogFormat::Human => false,
        LogFormat::Auto => !is_terminal,
    };
    let has_color = highwater_cli::has_color(&io::stderr());
    let builder = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_target(false)
        .log_internal_errors(false)
        .with_writer(move || Line { queue, is_json });
    let installed = match is_json {
        true => builder
            .json()
            .flatten_event(true)
            .finish()
            .with(replaceable(filter))
            .try_init(),
        false => builder
            .with_ansi(has_color)
            .fmt_fields(EscapedFields)
            .finish()
            .with(replaceable(filter))
            .try_init(),
    };
    installed.map_err(|error| error.to_string())?;
    std::panic::set_hook(Box::new(move |info| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("?");
        let backtrace = std::backtrace::Backtrace::capture();
        let trace = match backtrace.status() {
            std::backtrace::BacktraceStatus::Captured => format!("\n{backtrace}"),
            _ => String::new(),
        };
        if is_json {
            tracing::error!(thread = name, "{info}{trace}");
        } else {
            // The message may contain names, so it is escaped. The backtrace keeps its lines.
            tracing::error!(thread = name, "{info}");
            if !trace.is_empty() {
                queue.push(trace.trim_start_matches('\n').as_bytes());
            }
        }
        drain();
    }));
    Ok(())
}

/// Writes text for programs to standard output, after what was written before.
pub fn print(text: &str) {
    let queue = match OUTPUT.get() {
        Some(queue) => queue,
        None => match start("output", &io::stdout(), |_| {}) {
            Ok(queue) => OUTPUT.get_or_init(|| queue),
            Err(error) => {
                tracing::warn!(%error, text, "standard output cannot be written");
                return;
            }
        },
    };
    queue.push(text.as_bytes());
}

/// Lines of the log that were lost so far.
#[must_use]
pub fn lost_lines() -> u64 {
    LOG.get().map_or(0, LineQueue::lost)
}

/// Waits, not for long, until everything logged and printed is written: for the end of the process.
pub fn drain() {
    for queue in [AUDIT.get(), LOG.get(), OUTPUT.get()].into_iter().flatten() {
        queue.drain(DRAIN_WITHIN);
    }
}

/// Writes why the process ends, behind everything that was logged.
pub fn last_words(text: &str) {
    let text = printable::lines(text);
    match LOG.get() {
        Some(queue) => queue.push(format!("{text}\n").as_bytes()),
        // No other thread writes yet. A closed stream is no reason for another way to end.
        None => drop(writeln!(io::stderr(), "{text}")),
    }
    drain();
}
