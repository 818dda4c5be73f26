//! The limits on connections that have not finished their handshake and their login.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use highwater_port::{CloseKind, CloseReason, ConnectionClass, ConnectionInfo};

use crate::class::Full;
use crate::clock::now;
use crate::connection::Connection;
use crate::security::TransportSecurity;

/// The largest frame, with its length prefix.
pub(crate) const FRAME_BYTES_MAX: usize = 64 * 1024;
const TIMEOUT_MS: u64 = 10_000;

/// By whether they are peers, and by address. `None` has the total.
type Counts = BTreeMap<(bool, Option<IpAddr>), usize>;

/// Those of the process. It is locked only at the start and the end of a login.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingLogins(Arc<Mutex<Counts>>);

/// One of them. It counts until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingLogin {
    all: PendingLogins,
    info: ConnectionInfo,
    deadline_ns: u64,
}

impl PendingLogins {
    fn count(&self, info: &ConnectionInfo, change: isize) -> [usize; 2] {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        [None, Some(info.peer.ip().to_canonical())].map(|address| {
            let key = (info.class == ConnectionClass::Peer, address);
            let count = counts.remove(&key).unwrap_or(0).strict_add_signed(change);
            counts.extend((count > 0).then_some((key, count)));
            count
        })
    }

    /// `None` for a connection to an open listener.
    pub fn admit(
        &self,
        security: &TransportSecurity,
        info: &ConnectionInfo,
    ) -> Result<Option<Box<PendingLogin>>, Full> {
        let is_open = match info.class {
            ConnectionClass::Peer => security.peers.is_none(),
            ConnectionClass::Client => info
                .listener
                .is_none_or(|it| !security.listeners.contains_key(&it)),
        };
        if is_open {
            return Ok(None);
        }
        let [total, of_address] = self.count(info, 1);
        let pending = PendingLogin {
            all: self.clone(),
            info: *info,
            deadline_ns: now().plus_ms(TIMEOUT_MS),
        };
        if total > security.pending_max {
            Err(Full("logins_pending_max", security.pending_max))
        } else if of_address > security.pending_per_address_max {
            Err(Full(
                "logins_pending_per_address_max",
                security.pending_per_address_max,
            ))
        } else {
            Ok(Some(Box::new(pending)))
        }
    }
}

impl PendingLogin {
    pub fn time_left(&self) -> Duration {
        Duration::from_nanos(self.deadline_ns.saturating_sub(now().monotonic_ns))
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.all.count(&self.info, -1);
    }
}

/// Restricts a connection until it has logged in, and closes it if that takes too long.
pub(crate) fn restrict<M: 'static>(connection: &Rc<Connection<M>>, pending: Box<PendingLogin>) {
    let (left, watched) = (pending.time_left(), Rc::downgrade(connection));
    connection.pending_login.replace(Some(pending));
    connection
        .next_frame_bytes_max
        .set(connection.frame_limit());
    monoio::spawn(async move {
        monoio::time::sleep(left).await;
        if let Some(connection) = watched.upgrade().filter(|it| it.awaits_login()) {
            connection.close(CloseReason::of(
                CloseKind::Login,
                format!("no login within {TIMEOUT_MS} ms"),
            ));
            connection.shut_down();
        }
    });
}
