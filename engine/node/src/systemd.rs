//! What a node tells systemd (`sd_notify(3)`): that it is ready, and that it is alive.
//!
//! It is ready when its logs are recovered and its cores run. A node of a cluster may still wait for the
//! others then, which `/ready` shows: a start that waited for them would hang whoever starts nodes one by
//! one.
//!
//! With `WatchdogSec` it is alive as long as every core answers a question; systemd ends a node of which
//! one hangs. Without systemd nothing happens here.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use highwater_ops::{Cores, OpenQuestion, Question};
use sd_notify::NotifyState;

use crate::ops::Shards;

/// Signs of life within the time that systemd allows.
const SIGNS_PER_TIMEOUT: u64 = 4;

/// Signs of life end when this is dropped.
#[derive(Debug)]
pub struct Supervisor(Sender<Shards>);

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(false, states) {
        tracing::warn!(%error, "systemd cannot be told how this node is; see NOTIFY_SOCKET");
    }
}

impl Supervisor {
    /// Begins before the cores do: a node that has started itself again is watched during its recovery.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub fn start() -> std::io::Result<Supervisor> {
        notify(&[NotifyState::Status("recovering its logs")]);
        let (sender, receiver) = mpsc::channel();
        let mut timeout_us = 0;
        if sd_notify::watchdog_enabled(false, &mut timeout_us) {
            let every = Duration::from_micros(timeout_us / SIGNS_PER_TIMEOUT);
            let named = std::thread::Builder::new().name("systemd".to_owned());
            named.spawn(move || give_signs_of_life(&receiver, every))?;
        }
        Ok(Supervisor(sender))
    }

    /// The cores run.
    pub fn serves(&self, shards: Shards, status: &str) {
        // Without a watchdog nobody takes them.
        let _ = self.0.send(shards);
        notify(&[NotifyState::Ready, NotifyState::Status(status)]);
    }
}

fn give_signs_of_life(receiver: &Receiver<Shards>, every: Duration) {
    let mut cores = None;
    loop {
        match receiver.recv_timeout(every) {
            Ok(shards) => cores = Some(shards),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if cores.as_ref().is_none_or(all_answer) {
            notify(&[NotifyState::Watchdog]);
        }
    }
}

/// Waits as long as a core hangs.
fn all_answer(shards: &Shards) -> bool {
    (0..shards.count()).all(|core| {
        let partitions = Vec::new().into();
        let (question, answer) = OpenQuestion::new(Question::Marks { partitions });
        shards.send(core, question) && answer.blocking_recv().is_ok()
    })
}
