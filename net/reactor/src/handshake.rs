//! TLS handshakes. The core moves the bytes, and the session goes to `offload` for each flight.

use std::io;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_port::{CloseKind, CloseReason, ConnectionClass, Service};
use highwater_tls::Session;
use highwater_tls::certificate::Certificate;
use highwater_tls::keys::Keys;
use monoio::net::TcpStream;
use monoio::time::{Instant, timeout_at};

use crate::core_state::Core;
use crate::encrypted::send_output;
use crate::mailbox::Socket;
use crate::reader::Origin;
use crate::security::PeerStep;
use crate::{admission, closings, reader, readiness};

/// The first byte of a handshake. A frame that began with it would exceed every limit.
const HANDSHAKE_RECORD: u8 = 0x16;
const READ_BYTES: usize = 16 * 1024;

/// The result of a handshake, beside the session in the socket.
pub(crate) struct Established {
    /// Plaintext that came with the last flight.
    pub unread: Vec<u8>,
    pub certificate: Option<Certificate>,
}

fn of_network(error: io::Error) -> CloseReason {
    CloseReason::of(
        CloseKind::Network,
        format!("during the TLS handshake: {error}"),
    )
}

fn of_tls(why: String) -> CloseReason {
    CloseReason::of(CloseKind::Tls, format!("the TLS handshake failed: {why}"))
}

/// A socket with a deadline.
struct Wire {
    stream: TcpStream,
    deadline: Instant,
}

impl Wire {
    async fn wait<T>(
        &self,
        operation: impl Future<Output = io::Result<T>>,
    ) -> Result<T, CloseReason> {
        let result = timeout_at(self.deadline, operation)
            .await
            .ok()
            .filter(|_| Instant::now() < self.deadline);
        result
            .ok_or_else(|| CloseReason::of(CloseKind::Login, "the TLS handshake timed out"))?
            .map_err(of_network)
    }

    async fn read(&self) -> Result<Vec<u8>, CloseReason> {
        let mut bytes = vec![0; READ_BYTES];
        let count = self
            .wait(readiness::receive(&self.stream, &mut bytes))
            .await?;
        bytes.truncate(count);
        (count > 0)
            .then_some(bytes)
            .ok_or_else(|| of_network(io::ErrorKind::UnexpectedEof.into()))
    }

    async fn flush(&self, session: &mut Session) -> Result<(), CloseReason> {
        while !send_output(self.stream.as_raw_fd(), session).map_err(of_network)? {
            self.wait(readiness::writable(&self.stream)).await?;
        }
        Ok(())
    }
}

async fn exchange<S: Service>(
    core: &Core<S>,
    socket: &mut Socket,
    port: &Arc<Keys>,
    limit: Duration,
) -> Result<Established, CloseReason> {
    let stream = socket
        .fd
        .try_clone()
        .and_then(|it| TcpStream::from_std(it.into()))
        .map_err(of_network)?;
    let (wire, keys, class) = (
        Wire {
            stream,
            deadline: Instant::now() + limit,
        },
        port.current(),
        socket.info.class,
    );
    let (is_dialled, is_peer) = (
        socket.info.listener.is_none(),
        class == ConnectionClass::Peer,
    );
    let mut session = match is_dialled.then(|| Arc::clone(&keys)) {
        Some(keys) => core.offload.run(class, move || keys.connect()).await,
        None => keys.accept(),
    }
    .map_err(of_tls)?;
    wire.flush(&mut session).await?;
    let mut bytes = wire.read().await?;
    let is_optional = core
        .config
        .security
        .peers
        .as_ref()
        .is_some_and(|it| it.step != PeerStep::Require || mutant("A11"));
    if is_peer && !is_dialled && is_optional && bytes[0] != HANDSHAKE_RECORD {
        return Ok(Established {
            unread: bytes,
            certificate: None,
        });
    }
    let established = loop {
        let port = Arc::clone(port);
        let result;
        (session, result) = core
            .offload
            .run(class, move || {
                let result = receive_flight(&port, &mut session, &mut bytes);
                (session, result)
            })
            .await;
        let flushed = wire.flush(&mut session).await;
        let established = result.map_err(of_tls)?;
        flushed?;
        if !session.is_handshaking() {
            break established;
        }
        bytes = wire.read().await?;
    };
    if is_peer {
        let node = keys.node_of(established.certificate.as_ref()).map(NodeId);
        socket.info.certified_node = Some(node.map_err(of_tls)?);
    }
    socket.tls = Some(Box::new(session));
    Ok(established)
}

/// Gives the socket its session, unless a peer may and does use plaintext.
pub(crate) async fn run<S: Service>(
    core: &Core<S>,
    socket: &mut Socket,
    keys: &Arc<Keys>,
    limit: Duration,
) -> Result<Established, CloseReason> {
    exchange(core, socket, keys, limit)
        .await
        .inspect_err(|reason| {
            // The ring keeps a socket open for a wait that has timed out.
            let _ = socket2::SockRef::from(&socket.fd).shutdown(std::net::Shutdown::Both);
            closings::closed(&socket.info, reason);
        })
}

/// Starts an accepted connection, after its handshake if it needs one.
pub(crate) fn accept<S: Service>(core: &Rc<Core<S>>, mut socket: Socket) {
    let security = &core.config.security;
    let listener = socket
        .info
        .listener
        .and_then(|it| security.listeners.get(&it));
    let needs_login =
        socket.info.class == ConnectionClass::Client && listener.is_some_and(|it| it.needs_login);
    let Some(keys) = security.keys_of(&socket.info).cloned() else {
        return reader::start(core, socket, &[], Origin::Accepted { certificate: None });
    };
    let (core, limit) = (
        Rc::clone(core),
        socket
            .pending_login
            .as_ref()
            .expect("a listener with keys is not open")
            .time_left(),
    );
    monoio::spawn(async move {
        let id = core.new_connection_id();
        core.handshakes
            .borrow_mut()
            .insert(id, socket.fd.as_raw_fd());
        admission::arrive(&core, id, socket.place.as_ref());
        let result = run(&core, &mut socket, &keys, limit).await;
        core.handshakes.borrow_mut().remove(&id);
        match result {
            Ok(Established {
                unread,
                certificate,
            }) if !core.shutting_down.get() => {
                if !needs_login
                    && !admission::end_handshake(&core, &mut socket, certificate.is_some())
                {
                    return core.classes.leave(&socket.info);
                }
                let certificate = certificate
                    .filter(|_| socket.info.class == ConnectionClass::Client)
                    .map(Box::new);
                return reader::start(&core, socket, &unread, Origin::Accepted { certificate });
            }
            Err(reason) if reason.kind() == CloseKind::Tls => core.step(|service, _, _| {
                service.on_failed_handshake(&socket.info, &reason.to_string())
            }),
            Ok(_) | Err(_) => {}
        }
        core.classes.leave(&socket.info);
    });
}

fn receive_flight(
    keys: &Keys,
    session: &mut Session,
    bytes: &mut [u8],
) -> Result<Established, String> {
    let mut unread = Vec::new();
    session.receive(bytes, &mut |plaintext| unread.extend_from_slice(plaintext))?;
    let certificate = session
        .peer_certificate()
        .map(|it| Certificate::parse(it).ok_or("its certificate is malformed"))
        .transpose()?;

    // The files may have changed during the handshake, and the verifier of a dialling end has no lists.
    if certificate.is_some() {
        session.approval.handshake_s = crate::clock::now().wall_ms / 1000;
        session.approval = keys
            .current()
            .review(session.peer_chain(), session.approval)?;
    }
    Ok(Established {
        unread,
        certificate,
    })
}
