//! The updater of the Helm chart: it applies a changed StatefulSet to the pods and to their volumes.
//!
//! Kubernetes' own rolling update ignores the disruption budget, and restarts a pod while another one is
//! down. So the chart sets the strategy `OnDelete`, and runs this program beside the nodes.
//!
//! The updater keeps no state. Each round reads the objects again and restarts at most one pod.
//!
//! | file | job |
//! |---|---|
//! | `objects` | the fields of Kubernetes' objects that the updater reads |
//! | `api` | requests to the API server |
//! | `restarts` | which pod may restart now, as a pure function |
//! | `volumes` | growing volume claims |
//! | `updater` | one round |

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

mod api;
mod objects;
mod restarts;
mod updater;
mod volumes;

use std::io::Write;
use std::time::Duration;

use clap::Args;
use highwater_cli_base::interrupt::{Interrupt, LOOK_EVERY};
use highwater_cli_base::printable;

use api::Api;
use updater::{Mode, Updater};

/// The pause between two rounds while there is work, and while there is none.
const BUSY_PAUSE: Duration = Duration::from_secs(2);
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// Flags of `highwater kubernetes-updater`.
#[derive(Debug, Args)]
pub struct UpdaterArgs {
    /// The StatefulSet of the nodes, in the namespace of this pod.
    #[arg(value_name = "NAME")]
    stateful_set: String,
    /// Change nothing. Exit with 0 if all pods are current and ready, and all claims request their size.
    #[arg(long)]
    check: bool,
}

/// Runs the updater until SIGTERM or Ctrl-C, or only checks.
///
/// # Errors
/// The process is not in a pod, or the check has found work.
pub fn run(args: &UpdaterArgs) -> Result<(), String> {
    let api = Api::in_pod().map_err(|error| error.to_string())?;
    let updater = Updater::new(api, &args.stateful_set);
    if args.check {
        let work = updater.round(Mode::Check);
        return match work.is_empty() {
            true => Ok(()),
            false => Err(printable::lines(&work.join("; ")).to_string()),
        };
    }

    let interrupt = Interrupt::catch().map_err(|error| error.to_string())?;
    let mut logged = None;
    while !interrupt.has_come() {
        let work = updater.round(Mode::Apply);
        let pause = if work.is_empty() {
            IDLE_PAUSE
        } else {
            BUSY_PAUSE
        };

        // A wait can take hours, so only a change is logged.
        if logged.as_ref() != Some(&work) {
            log(&work);
            logged = Some(work);
        }
        sleep(pause, &interrupt);
    }
    Ok(())
}

fn log(work: &[String]) {
    let text = match work {
        [] => "all pods and volume claims are current".to_owned(),
        _ => work.join("\n"),
    };
    // A closed log must not stop an update.
    let _ = writeln!(std::io::stderr(), "{}", printable::lines(&text));
}

#[expect(clippy::disallowed_methods, reason = "the updater polls")]
fn sleep(mut left: Duration, interrupt: &Interrupt) {
    while !left.is_zero() && !interrupt.has_come() {
        std::thread::sleep(LOOK_EVERY);
        left = left.saturating_sub(LOOK_EVERY);
    }
}
