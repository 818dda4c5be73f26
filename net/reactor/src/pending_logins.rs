//! The limits on size and time of a connection that has not finished its handshake and its login.

use std::rc::Rc;
use std::time::Duration;

use highwater_port::{CloseKind, CloseReason, ConnectionClass, ConnectionInfo};

use crate::clock::now;
use crate::connection::Connection;
use crate::security::TransportSecurity;

/// The largest frame, with its length prefix.
pub(crate) const FRAME_BYTES_MAX: usize = 64 * 1024;
const TIMEOUT_MS: u64 = 10_000;

/// A login that is not complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingLogin {
    deadline_ns: u64,
}

impl PendingLogin {
    /// `None` for a connection to an open listener.
    pub fn required(security: &TransportSecurity, info: &ConnectionInfo) -> Option<PendingLogin> {
        let is_open = match info.class {
            ConnectionClass::Peer => security.peers.is_none(),
            ConnectionClass::Client => info
                .listener
                .is_none_or(|it| !security.listeners.contains_key(&it)),
        };
        (!is_open).then(|| PendingLogin {
            deadline_ns: now().plus_ms(TIMEOUT_MS),
        })
    }

    pub fn time_left(&self) -> Duration {
        Duration::from_nanos(self.deadline_ns.saturating_sub(now().monotonic_ns))
    }
}

/// Restricts a connection until it has logged in, and closes it if that takes too long.
pub(crate) fn restrict<M: 'static>(connection: &Rc<Connection<M>>, pending: PendingLogin) {
    let (left, watched) = (pending.time_left(), Rc::downgrade(connection));
    connection.pending_login.set(Some(pending));
    connection
        .next_frame_bytes_max
        .set(connection.frame_limit());
    monoio::spawn(async move {
        monoio::time::sleep(left).await;
        if let Some(connection) = watched.upgrade().filter(|it| it.awaits_login()) {
            connection.abort(CloseReason::of(
                CloseKind::Login,
                format!("no login within {TIMEOUT_MS} ms"),
            ));
        }
    });
}
