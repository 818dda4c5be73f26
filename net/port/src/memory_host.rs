//! Runs the service of one core in memory, as the reactor does with io_uring: inputs are stepped, frames
//! are cut out of what has arrived, a paused connection waits, the turn ends. For tests and simulations.
//!
//! It carries nothing out: whoever runs the turn takes what the service wants done from the outbox.

use std::collections::{BTreeMap, VecDeque};

use highwater_base::disk::{DiskCompletion, FileId};
use highwater_base::{CoreId, Now};

use crate::connect::ConnectError;
use crate::connection::{CloseReason, ConnectionId, ConnectionInfo};
use crate::frame::{Diversion, Frame, FrameVerdict};
use crate::outbox::Outbox;
use crate::service::Service;

/// How much of a frame the service sees when it may divert the rest.
const HEAD_BYTES: usize = 512;

/// Something that has arrived for a core.
#[derive(Debug)]
pub enum Input<M> {
    Disk(DiskCompletion),
    Mail(CoreId, M),
    /// A listener has accepted it.
    Connected(ConnectionId, ConnectionInfo),
    /// A connection that the service has asked for, with the ticket.
    Dialled(u64, Result<(ConnectionId, ConnectionInfo), ConnectError>),
    Bytes(ConnectionId, Vec<u8>),
    Resolved(String, Vec<std::net::SocketAddr>),
    Datagram(std::net::SocketAddr, Vec<u8>),
    /// Everything sent so far is with the kernel.
    Drained(ConnectionId),
    Closed(ConnectionId, CloseReason),
    /// A file range was not sent, because it is corrupt at this position.
    BadRange(FileId, u64),
    /// From another core, with what was not read there.
    Adopted(ConnectionId, ConnectionInfo, Vec<u8>, M),
    Shutdown,
}

/// One connection as the core reads it.
#[derive(Debug)]
struct Socket {
    received: Vec<u8>,
    is_paused: bool,
    /// Of the first frame.
    diversion: Option<Diversion>,
}

impl Socket {
    fn new(received: Vec<u8>) -> Socket {
        Socket {
            received,
            is_paused: false,
            diversion: None,
        }
    }
}

/// See the module.
#[derive(Debug)]
pub struct MemoryHost<S: Service> {
    pub service: S,
    /// What the service wants done.
    pub out: Outbox<S::Message>,
    inputs: VecDeque<Input<S::Message>>,
    sockets: BTreeMap<ConnectionId, Socket>,
    is_shutting_down: bool,
}

impl<S: Service> MemoryHost<S> {
    /// The core begins to run.
    #[must_use]
    pub fn start(now: Now, mut service: S) -> MemoryHost<S> {
        let mut out = Outbox::default();
        service.on_start(now, &mut out);
        MemoryHost {
            service,
            out,
            inputs: VecDeque::new(),
            sockets: BTreeMap::new(),
            is_shutting_down: false,
        }
    }

    /// Something has arrived; the next turn takes it.
    pub fn arrive(&mut self, input: Input<S::Message>) {
        self.inputs.push_back(input);
    }

    /// Connections of this core.
    pub fn connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.sockets.keys().copied()
    }

    /// A connection goes to another core, with what was not read here.
    ///
    /// # Panics
    /// When it is not here.
    pub fn give_away(&mut self, id: ConnectionId) -> Vec<u8> {
        let socket = self.sockets.remove(&id);
        let socket = socket.expect("a connection moves from where it is");
        socket.received
    }

    /// The connection is not read any more; whether it was here.
    pub fn close(&mut self, id: ConnectionId) -> bool {
        self.sockets.remove(&id).is_some()
    }

    /// Reads a paused connection again.
    pub fn resume(&mut self, id: ConnectionId) {
        // It may have closed in the same turn.
        if let Some(socket) = self.sockets.get_mut(&id) {
            socket.is_paused = false;
        }
    }

    /// A turn: what has arrived is stepped, frames are read, a timer that is due fires.
    pub fn turn(&mut self, now: Now) {
        while let Some(input) = self.inputs.pop_front() {
            self.step(now, input);
        }
        let ids: Vec<ConnectionId> = self.connections().collect();
        for id in ids {
            self.read_frames(now, id);
        }
        let deadline_ns = self.service.next_deadline_ns();
        if deadline_ns.is_some_and(|at_ns| now.reached(at_ns)) {
            self.service.on_timer(now, &mut self.out);
        }
        self.service.end_turn(now, &mut self.out);
    }

    /// Hands one input to the service at once.
    pub fn step(&mut self, now: Now, input: Input<S::Message>) {
        let (service, out) = (&mut self.service, &mut self.out);
        match input {
            Input::Disk(completion) => service.on_disk(now, completion, out),
            Input::Resolved(name, addresses) => service.on_resolved(now, &name, &addresses, out),
            Input::Datagram(from, bytes) => service.on_datagram(now, from, &bytes, out),
            Input::Mail(from, message) => service.on_message(now, from, message, out),
            Input::Connected(id, info) => {
                self.sockets.insert(id, Socket::new(Vec::new()));
                service.on_connection(now, id, &info, out);
            }
            Input::Dialled(ticket, dialled) => {
                if let Ok((id, _)) = &dialled {
                    self.sockets.insert(*id, Socket::new(Vec::new()));
                }
                service.on_connected(now, ticket, dialled, out);
            }
            Input::Bytes(id, bytes) => {
                if let Some(socket) = self.sockets.get_mut(&id) {
                    socket.received.extend_from_slice(&bytes);
                    service.on_partial_frame(now, id);
                }
            }
            Input::Drained(id) => {
                if self.sockets.contains_key(&id) {
                    service.on_drained(now, id, out);
                }
            }
            Input::Closed(id, reason) => {
                self.sockets.remove(&id);
                service.on_closed(now, id, &reason, out);
            }
            Input::BadRange(file, position) => service.on_bad_range(now, file, position, out),
            Input::Adopted(id, info, received, message) => {
                self.sockets.insert(id, Socket::new(received));
                service.on_adopted(now, id, &info, message, out);
            }
            Input::Shutdown => {
                if !std::mem::replace(&mut self.is_shutting_down, true) {
                    service.on_shutdown(now, out);
                }
            }
        }
    }

    /// Hands one whole frame to the service at once, whatever waits on its connection.
    pub fn step_frame(&mut self, now: Now, id: ConnectionId, frame: Vec<u8>) -> FrameVerdict {
        let (service, out) = (&mut self.service, &mut self.out);
        Frame::show(frame, |frame| service.on_frame(now, id, frame, out))
    }

    /// Hands over whole frames until the service wants no more of them.
    fn read_frames(&mut self, now: Now, id: ConnectionId) {
        while let Some(socket) = self.sockets.get_mut(&id)
            && !socket.is_paused
        {
            let Some((length, rest)) = socket.received.split_first_chunk::<4>() else {
                return;
            };
            let length = u32::from_be_bytes(*length) as usize;
            if socket.diversion.is_none() && rest.len() >= HEAD_BYTES && length >= 4 * HEAD_BYTES {
                socket.diversion = self.service.divert(now, id, &rest[..HEAD_BYTES], length);
            }
            let Some(mut bytes) = rest.get(..length).map(<[u8]>::to_vec) else {
                return;
            };
            if let Some(diversion) = &mut socket.diversion {
                diversion
                    .claim
                    .append(&bytes[length - diversion.claim.missing()..]);
                bytes[diversion.gap().0].fill(0xaa);
            }
            let frame = Frame {
                buffer: &bytes.into(),
                start: 0,
                len: length,
                diversion: socket.diversion.as_ref(),
            };
            let verdict = self.service.on_frame(now, id, &frame, &mut self.out);
            match verdict {
                FrameVerdict::Continue => {}
                FrameVerdict::Pause => socket.is_paused = true,
                FrameVerdict::Defer => {
                    socket.is_paused = true;
                    return;
                }
                FrameVerdict::Close(reason) => {
                    socket.is_paused = true;
                    self.out.close(id, reason);
                    return;
                }
            }
            socket.received.drain(..4 + length);
            socket.diversion = None;
        }
    }
}
