//! Accepts connections and deals them to cores.

use std::io::ErrorKind;
use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::CoreId;
use highwater_port::{ConnectionClass, ConnectionInfo, Service};
use monoio::net::{TcpListener, TcpStream};

use crate::admission;
use crate::config::{Deal, ListenerConfig};
use crate::core_state::Core;
use crate::driver::is_epoll;
use crate::handshake;
use crate::mailbox::{Envelope, Socket};
use crate::readiness::suspending;

/// How long accepting pauses when the process is out of descriptors.
const BACK_OFF: Duration = Duration::from_millis(100);

/// A socket on its way to the core that accepts on it.
#[derive(Debug)]
pub(crate) struct Bound {
    pub socket: socket2::Socket,
    /// Its place among the addresses of the node.
    pub index: usize,
    /// With the address that was bound.
    pub config: ListenerConfig,
}

/// Accepts on what has waited for the service of this core.
pub(crate) fn open_waiting<S: Service>(core: &Rc<Core<S>>) {
    for bound in core.waiting_listeners.take() {
        if let Err(error) = bound.listen() {
            // Another process has begun to listen there since it was bound here.
            (core.config.last_words)(&error.to_string());
            std::process::abort();
        }
        monoio::spawn(run(Rc::clone(core), bound));
    }
}

pub(crate) async fn run<S: Service>(core: Rc<Core<S>>, bound: Bound) {
    let socket = bound.socket.try_clone().expect("descriptors are set aside");
    // The watchdog and `Bound::listen` use the same open socket, and never wait on it.
    let prepared = socket.set_nonblocking(is_epoll());
    prepared.expect("an open socket can be made non-blocking");
    let listener = TcpListener::from_std(socket.into()).expect("the ring knows every descriptor");
    if bound.config.class == ConnectionClass::Client
        && let Some(pulse) = core.pulse
    {
        pulse.accepts_on(bound.index, &bound.socket);
    }
    let mut next_core = 0usize;
    loop {
        match suspending(listener.accept()).await {
            // The service has no use for a connection any more; it closes.
            Ok(_) if core.shutting_down.get() => {}
            Ok((stream, peer)) => {
                let info = ConnectionInfo {
                    class: bound.config.class,
                    peer,
                    local: bound.config.address,
                    listener: Some(bound.index),
                    certified_node: None,
                };
                let mut socket = Socket::new(released(stream), info, bound.config.frame_bytes_max);
                if !admission::accept(&core, &mut socket) {
                    continue;
                }
                let to = match bound.config.deal {
                    Deal::Own(core) => core,
                    Deal::RoundRobin => CoreId((next_core % core.config.cores) as u16),
                };
                next_core = next_core.wrapping_add(1);
                deal(&core, to, socket);
            }
            Err(_) if core.shutting_down.get() => return,
            // The watchdog has closed it: this core stood still.
            Err(error) if error.kind() == ErrorKind::InvalidInput && bound.listen().is_ok() => {}
            Err(error) => {
                tracing::warn!(%error, "accepting pauses");
                monoio::time::sleep(BACK_OFF).await;
            }
        }
    }
}

/// The plain descriptor, which can travel: monoio's stream would be closed by the ring it came
/// from.
fn released(stream: TcpStream) -> OwnedFd {
    // SAFETY: `into_raw_fd` gives the descriptor away.
    let fd = unsafe { OwnedFd::from_raw_fd(stream.into_raw_fd()) };
    if is_epoll() {
        // Fails only for a descriptor that is not open.
        let _ = socket2::SockRef::from(&fd).set_nonblocking(false);
    }
    fd
}

fn deal<S: Service>(core: &Rc<Core<S>>, to: CoreId, socket: Socket) {
    if to == core.id {
        handshake::accept(core, socket);
    } else {
        let mut post = core.post.borrow_mut();
        post.send(to, Envelope::Accepted(Box::new(socket)));
        post.flush();
    }
}
