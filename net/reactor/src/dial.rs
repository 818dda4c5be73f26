//! Connects to other nodes, each in a task of its own: a core never waits for the other end.
//!
//! The socket is non-blocking while it connects, so that connect(2) returns at once; the ring
//! reports when it can be written to, which is when it is connected or has failed.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use highwater_port::{ConnectError, ConnectFailure, ConnectionClass, ConnectionInfo, Service};
use monoio::net::TcpStream;
use socket2::{Domain, Protocol, Type};

use crate::core_state::Core;
use crate::handshake;
use crate::mailbox::Socket;
use crate::reader::{self, Origin};
use crate::readiness;
use crate::security::PeerStep;

/// Connects that one core has under way at once.
pub(crate) const CONNECTS_MAX: usize = 64;

/// Begins to connect, or reports at once that there are too many connections.
pub(crate) fn start<S: Service>(core: &Rc<Core<S>>, address: SocketAddr, ticket: u64) {
    let peers = core.classes.of(ConnectionClass::Peer);
    let under_way = core.connects_under_way.get();
    if under_way >= CONNECTS_MAX {
        peers.count(|counts| counts.connections_refused += 1);
        let limit = CONNECTS_MAX;
        return fail(core, address, ticket, ConnectFailure::TooMany { limit });
    }
    if !peers.admit() {
        let limit = peers.connections_max();
        return fail(core, address, ticket, ConnectFailure::TooMany { limit });
    }
    core.connects_under_way.set(under_way + 1);
    let core = Rc::clone(core);
    monoio::spawn(async move {
        let dialled = connect(&core, address).await;
        core.connects_under_way
            .set(core.connects_under_way.get() - 1);
        match dialled {
            // The service has finished and expects nothing more.
            _ if core.stopped.get() => core.classes.of(ConnectionClass::Peer).leave(),
            Ok((socket, unread)) => {
                reader::start(&core, socket, &unread, Origin::Connected { ticket })
            }
            Err(cause) => {
                core.classes.of(ConnectionClass::Peer).leave();
                fail(&core, address, ticket, cause);
            }
        }
    });
}

/// Returns the socket, and the plaintext that came with its handshake.
async fn connect<S: Service>(
    core: &Core<S>,
    address: SocketAddr,
) -> Result<(Socket, Vec<u8>), ConnectFailure> {
    let limit = core.config.peer_connect_timeout;
    let (socket, local) = dial(address, limit)
        .await
        .map_err(|error| failure(&error, limit))?;
    let info = ConnectionInfo {
        class: ConnectionClass::Peer,
        peer: address,
        local,
        listener: None,
        certified_node: None,
    };
    let mut socket = Socket::new(socket.into(), info, core.config.peer_frame_bytes_max);
    let Some(peers) = core
        .config
        .security
        .peers
        .as_ref()
        .filter(|it| it.step != PeerStep::Accept)
    else {
        return Ok((socket, Vec::new()));
    };
    match handshake::run(core, &mut socket, &peers.keys, limit).await {
        Ok(established) => Ok((socket, established.unread)),
        // Not `Refused`: that means that the node's process has ended, and starts elections.
        Err(reason) => Err(ConnectFailure::System(reason.to_string())),
    }
}

pub(crate) fn fail<S: Service>(
    core: &Core<S>,
    address: SocketAddr,
    ticket: u64,
    cause: ConnectFailure,
) {
    let error = ConnectError { address, cause };
    core.step(|service, now, out| service.on_connected(now, ticket, Err(error), out));
}

/// A connected socket, blocking like all of them, and its own address.
async fn dial(address: SocketAddr, limit: Duration) -> io::Result<(socket2::Socket, SocketAddr)> {
    let domain = Domain::for_address(address);
    let socket = socket2::Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
        _ => {}
    }
    let view = TcpStream::from_std(socket.try_clone()?.into())?;
    match monoio::time::timeout(limit, readiness::writable(&view)).await {
        Ok(writable) => writable?,
        Err(_) => {
            // The kernel would go on for two minutes, and the ring would keep the socket open for
            // it.
            let _ = socket.shutdown(Shutdown::Both);
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }
    socket.set_nonblocking(false)?;
    let local = own_address(&socket, address)?;
    Ok((socket, local))
}

/// Where the socket is bound. A port of this machine at which nobody listens may be the very one
/// that the kernel chose for the socket, which then is connected to itself.
fn own_address(socket: &socket2::Socket, address: SocketAddr) -> io::Result<SocketAddr> {
    let local = socket.local_addr()?.as_socket();
    let local = local.expect("a TCP socket has an internet address");
    if local == address {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(local)
}

fn failure(error: &io::Error, limit: Duration) -> ConnectFailure {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => ConnectFailure::Refused,
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
            ConnectFailure::Unreachable
        }
        io::ErrorKind::TimedOut => ConnectFailure::TimedOut {
            limit_ms: limit.as_millis() as u64,
        },
        _ => ConnectFailure::System(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_that_met_itself_is_refused() {
        let any: SocketAddr = "127.0.0.1:0".parse().expect("an address");
        let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&any.into()).expect("a free port");
        let address = socket.local_addr().expect("bound").as_socket();
        let address = address.expect("an internet address");
        socket.connect(&address.into()).expect("it meets itself");
        let error = own_address(&socket, address).expect_err("nobody listens there");
        assert_eq!(failure(&error, Duration::ZERO), ConnectFailure::Refused);
    }
}
