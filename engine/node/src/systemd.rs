//! What a node tells systemd (`sd_notify(3)`): that it is ready, and that it is alive.
//!
//! It is ready when its logs are recovered and its cores run. A node of a cluster may still wait for the
//! others then, which `/ready` shows: a start that waited for them would hang whoever starts nodes one by
//! one.
//!
//! With `WatchdogSec` it is alive as long as every core answers a question; systemd ends a node of which
//! one hangs. Without systemd nothing happens here.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use highwater_ops::{Cores, OpenQuestion, Question};

use crate::ops::Shards;

/// Signs of life within the time that systemd allows.
const SIGNS_PER_TIMEOUT: u64 = 4;

/// Signs of life end when this is dropped.
#[derive(Debug)]
pub struct Supervisor(Sender<Shards>);

/// `state` has lines of the form `KEY=value`.
fn notify(state: &str) {
    let socket = std::env::var_os("NOTIFY_SOCKET");
    if let Some(Err(error)) = socket.map(|socket| send(&socket, state)) {
        tracing::warn!(%error, "cannot notify systemd of this node's state; see NOTIFY_SOCKET");
    }
}

/// A leading `@` stands for the abstract namespace, which the sd-notify crate cannot reach.
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sent = UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address);
    sent.map(drop)
}

/// `WatchdogSec` in microseconds, if it applies to this process.
fn watchdog_timeout_us() -> Option<u64> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|timeout_us| is_ours && *timeout_us > 0)
}

impl Supervisor {
    /// Begins before the cores do: a node that has started itself again is watched during its recovery.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub fn start() -> io::Result<Supervisor> {
        notify("STATUS=recovering its logs\n");
        let (sender, receiver) = mpsc::channel();
        if let Some(timeout_us) = watchdog_timeout_us() {
            let every = Duration::from_micros(timeout_us / SIGNS_PER_TIMEOUT);
            let named = std::thread::Builder::new().name("systemd".to_owned());
            named.spawn(move || give_signs_of_life(&receiver, every))?;
        }
        Ok(Supervisor(sender))
    }

    /// The node waits for other nodes. An operator may start those only once this one has started.
    pub fn waits(&self, status: &str) {
        notify(&format!("READY=1\nSTATUS={status}\n"));
    }

    /// The cores run.
    pub fn serves(&self, shards: Shards, status: &str) {
        // Without a watchdog nobody takes them.
        let _ = self.0.send(shards);
        notify(&format!("READY=1\nSTATUS={status}\n"));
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
            notify("WATCHDOG=1\n");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_reaches_an_abstract_socket() {
        let name = format!("highwater-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("it is short");
        let systemd = UnixDatagram::bind_addr(&address).expect("it is free");
        send(format!("@{name}").as_ref(), "READY=1\n").expect("it is sent");
        let mut received = [0; 16];
        let len = systemd.recv(&mut received).expect("it has arrived");
        assert_eq!(&received[..len], b"READY=1\n");
    }
}
