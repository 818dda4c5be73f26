//! The node's datagram address, for gossip between nodes about which of them are there.
//!
//! One socket is enough for the whole process, because one core decides about the other nodes: core
//! 0 has it, as it has the listeners that deal to all cores. Nothing is queued on either side
//! beyond what the kernel keeps for the socket; what does not fit is lost, as any datagram may be.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use std::time::Duration;

use highwater_port::{DATAGRAM_BYTES_MAX, Service};
use highwater_security::seal::OVERHEAD_BYTES;

use crate::core_state::Core;
use crate::counters::{self, Count};
use crate::readiness::suspending;
use crate::security::PeerSecurity;
use crate::signal::yield_now;

/// Datagrams received in a row before others get their turn.
const DATAGRAMS_IN_A_ROW_MAX: usize = 32;
/// How long receiving pauses after an error.
const BACK_OFF: Duration = Duration::from_millis(100);

/// Sends one datagram, or drops it.
pub(crate) fn send(socket: &UdpSocket, to: SocketAddr, bytes: &[u8]) {
    if socket.send_to(bytes, to).is_err() {
        counters::add(Count::DatagramsUnsent);
    }
}

/// Receives for the service, on the core that has the socket.
pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    let Some(socket) = &core.datagrams else {
        // The node has no datagram address, or another core has it.
        return;
    };
    let view = socket.try_clone().expect("a second descriptor");
    let view =
        monoio::net::udp::UdpSocket::from_std(view).expect("the ring knows every descriptor");
    loop {
        let readable = suspending(view.readable(false)).await;
        if let Err(error) = readable.and_then(|()| receive(&core, socket)) {
            tracing::warn!(%error, "receiving datagrams pauses");
            monoio::time::sleep(BACK_OFF).await;
        }
        yield_now().await;
    }
}

/// Steps the service with what has arrived, up to [`DATAGRAMS_IN_A_ROW_MAX`].
fn receive<S: Service>(core: &Core<S>, socket: &UdpSocket) -> io::Result<()> {
    // One byte more than allowed shows what is too long.
    let mut buffer = [0; DATAGRAM_BYTES_MAX + OVERHEAD_BYTES + 1];
    for _ in 0..DATAGRAMS_IN_A_ROW_MAX {
        match socket.recv_from(&mut buffer) {
            Ok((len, from)) => match PeerSecurity::open(
                core.config.security.peers.as_deref(),
                socket,
                from,
                &buffer[..len],
            ) {
                Some(message) if message.len() > DATAGRAM_BYTES_MAX => {
                    counters::add(Count::DatagramsOversized)
                }
                Some(message) => {
                    core.step(|service, now, out| service.on_datagram(now, from, &message, out))
                }
                None => {}
            },
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
