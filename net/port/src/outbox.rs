//! What a service wants done; carried out at the end of the turn.

use std::net::SocketAddr;

use highwater_base::batch_verifier::{BatchVerifier, ExpectedBatches};
use highwater_base::buffer::memory::Pages;
use highwater_base::disk::{DiskRequest, FileId};
use highwater_base::{BufferSlice, CoreId, SharedSlice};

use crate::connection::{CloseReason, ConnectionId, Principal};

/// Empty byte vectors kept for reuse, at most.
const SPARE_BYTES_MAX: usize = 1024;
/// A vector larger than this is not kept.
const SPARE_CAPACITY_MAX: usize = 64 * 1024;

/// The longest datagram. With its headers it is smaller than any link that IPv6 runs on has to
/// carry, so it travels in one piece.
pub const DATAGRAM_BYTES_MAX: usize = 1200;

/// A run of bytes to send.
#[derive(Debug)]
pub enum SendPiece {
    /// Bytes made for this; their memory is used again.
    Bytes(Vec<u8>),
    /// A range of a buffer of this core.
    Memory(BufferSlice),
    /// A range of bytes that crossed cores.
    Shared(SharedSlice),
    /// A range of a file.
    File {
        file: FileId,
        offset: u64,
        len: usize,
        /// Up to where the file may be read ahead for what is sent next; at least the range's end.
        readable_end: u64,
        /// The batches that the range must hold. The host verifies each batch before it sends any byte of
        /// it. `None` when the receiver verifies them.
        head: Option<ExpectedBatches>,
    },
}

impl SendPiece {
    /// Its number of bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            SendPiece::Bytes(bytes) => bytes.len(),
            SendPiece::Memory(slice) => slice.len(),
            SendPiece::Shared(slice) => slice.len(),
            SendPiece::File { len, .. } => *len,
        }
    }

    /// Whether it is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Verifies the `bytes` of a file range, for a host that reads the range at once.
    ///
    /// # Errors
    /// The file position of the corrupt batch. The host must not send the range: it reports the position to
    /// [`crate::Service::on_bad_range`] and closes the connection.
    pub fn verify_file_bytes(&self, bytes: &[u8]) -> Result<(), u64> {
        let SendPiece::File {
            offset,
            head: Some(expected),
            ..
        } = self
        else {
            return Ok(());
        };
        let verified = BatchVerifier::new(*expected, bytes.len()).update(bytes);
        verified.map_err(|corrupt| offset + corrupt.at as u64)
    }

    /// Its bytes, unless they are in a file.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            SendPiece::Bytes(bytes) => Some(bytes),
            SendPiece::Memory(slice) => Some(slice.bytes()),
            SendPiece::Shared(slice) => Some(slice.bytes()),
            SendPiece::File { .. } => None,
        }
    }

    /// Whether a socket may refer to its pages instead of copying its bytes.
    #[must_use]
    pub fn pages(&self) -> Pages {
        match self {
            SendPiece::Memory(slice) => slice.pages(),
            SendPiece::Shared(slice) => slice.pages(),
            SendPiece::Bytes(_) | SendPiece::File { .. } => Pages::Reused,
        }
    }

    /// Keeps its bytes from ever changing. Panics if its pages are [`Pages::Reused`].
    pub fn mark_spliced(&self) {
        match self {
            SendPiece::Memory(slice) => slice.mark_spliced(),
            SendPiece::Shared(slice) => slice.mark_spliced(),
            SendPiece::Bytes(_) | SendPiece::File { .. } => panic!("reused pages are not spliced"),
        }
    }

    /// The file that it is a range of.
    #[must_use]
    pub fn file(&self) -> Option<FileId> {
        match self {
            SendPiece::File { file, .. } => Some(*file),
            SendPiece::Bytes(_) | SendPiece::Memory(_) | SendPiece::Shared(_) => None,
        }
    }
}

/// A computation that is too slow for a core.
pub struct Work<M>(pub Box<dyn FnOnce() -> M + Send>);

impl<M> std::fmt::Debug for Work<M> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Work")
    }
}

/// One thing to do, in the order of the calls.
#[derive(Debug)]
pub enum Command<M> {
    Send(ConnectionId, SendPiece),
    Close(ConnectionId, CloseReason),
    Resume(ConnectionId),
    LoggedIn(ConnectionId, Option<Principal>),
    Offload(Work<M>),
    Hold(FileId),
    Release(FileId),
    HandOver(ConnectionId, CoreId, M),
    /// Connect to an address; the number is the service's ticket.
    Connect(SocketAddr, u64),
    /// Look up `HOST:PORT`.
    Resolve(String),
    Datagram(SocketAddr, Vec<u8>),
    Mail(CoreId, M),
    /// Mail to the sender's own core, which first serves the inputs that are ready.
    Continue(CoreId, M),
    Listen,
    Report(String),
    Stop,
    StartAgain,
}

/// Collects what a service wants done in a turn.
#[derive(Debug)]
pub struct Outbox<M> {
    commands: Vec<Command<M>>,
    requests: Vec<DiskRequest>,
    spares: Vec<Vec<u8>>,
    fatal: Option<String>,
}

impl<M> Default for Outbox<M> {
    fn default() -> Outbox<M> {
        Outbox {
            commands: Vec::new(),
            requests: Vec::new(),
            spares: Vec::new(),
            fatal: None,
        }
    }
}

impl<M> Outbox<M> {
    /// Queues a piece on a connection. Pieces of one connection leave in the order of the calls.
    pub fn send(&mut self, connection: ConnectionId, piece: SendPiece) {
        self.commands.push(Command::Send(connection, piece));
    }

    /// Keeps a file open, though it may be detached and removed, for an answer that names it and cannot be
    /// sent yet. Ends with [`Outbox::release`].
    pub fn hold(&mut self, file: FileId) {
        self.commands.push(Command::Hold(file));
    }

    /// An answer that a file was held for was sent, or never will be.
    pub fn release(&mut self, file: FileId) {
        self.commands.push(Command::Release(file));
    }

    /// An empty vector, with the memory of an earlier one where there is any.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        self.spares.pop().unwrap_or_default()
    }

    /// Takes a vector's memory back.
    pub fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.spares.len() < SPARE_BYTES_MAX && bytes.capacity() <= SPARE_CAPACITY_MAX {
            bytes.clear();
            self.spares.push(bytes);
        }
    }

    /// Where disk requests go.
    pub fn disk(&mut self) -> &mut Vec<DiskRequest> {
        &mut self.requests
    }

    /// Sends a message to another core.
    pub fn mail(&mut self, to: CoreId, message: M) {
        self.commands.push(Command::Mail(to, message));
    }

    /// Sends a message to the service's own core, which then takes another turn. Inputs that are ready
    /// come first, so long work can proceed in steps without delaying them. A service has one such message
    /// under way at a time.
    pub fn continue_later(&mut self, own: CoreId, message: M) {
        self.commands.push(Command::Continue(own, message));
    }

    /// Closes a connection once what is queued on it has been sent; at once when the reason is
    /// [`crate::CloseKind::Network`]. A client has a few seconds to read it.
    pub fn close(&mut self, connection: ConnectionId, reason: CloseReason) {
        self.commands.push(Command::Close(connection, reason));
    }

    /// Lifts the limits of a connection that had not logged in, and counts it for its principal, or for its
    /// address if it has none. A full node may close it instead.
    pub fn logged_in(&mut self, connection: ConnectionId, principal: Option<Principal>) {
        self.commands.push(Command::LoggedIn(connection, principal));
    }

    /// Runs `work` on a thread of low priority. The result arrives as a message from this core. The service
    /// bounds how much is outstanding.
    pub fn offload(&mut self, work: impl FnOnce() -> M + Send + 'static) {
        self.commands.push(Command::Offload(Work(Box::new(work))));
    }

    /// Reads frames of a paused connection again.
    pub fn resume(&mut self, connection: ConnectionId) {
        self.commands.push(Command::Resume(connection));
    }

    /// Moves a connection that is paused and drained to another core, with its unread bytes and a
    /// message that `on_adopted` gets there. `on_closed` is not called here.
    pub fn hand_over(&mut self, connection: ConnectionId, to: CoreId, message: M) {
        self.commands
            .push(Command::HandOver(connection, to, message));
    }

    /// Connects to another node. `Service::on_connected` is called with the ticket, which the
    /// service chooses, and with the connection or the reason why there is none; never before this
    /// turn has ended. Only a core that stops first leaves it at that.
    pub fn connect(&mut self, address: SocketAddr, ticket: u64) {
        self.commands.push(Command::Connect(address, ticket));
    }

    /// Looks up `HOST:PORT` away from the core. `Service::on_resolved` follows, however long that takes.
    pub fn resolve(&mut self, name: String) {
        self.commands.push(Command::Resolve(name));
    }

    /// Sends a datagram from the node's datagram address, which core 0 has. It may be lost, be
    /// late, or arrive twice; one that the system does not take at once is dropped. Panics when
    /// there are more than [`DATAGRAM_BYTES_MAX`] bytes.
    pub fn send_datagram(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        assert!(
            bytes.len() <= DATAGRAM_BYTES_MAX,
            "a datagram of {} bytes would be sent in pieces",
            bytes.len()
        );
        self.commands.push(Command::Datagram(to, bytes));
    }

    /// Listens on the addresses of this core that wait for its service: until now whoever connected there
    /// was refused.
    pub fn listen(&mut self) {
        self.commands.push(Command::Listen);
    }

    /// Writes a line for the programs that watch the node, to standard output.
    pub fn report(&mut self, line: String) {
        self.commands.push(Command::Report(line));
    }

    /// The process stops as at SIGTERM, and another one takes its place.
    pub fn start_again(&mut self) {
        self.commands.push(Command::StartAgain);
    }

    /// This core is finished.
    pub fn stop(&mut self) {
        self.commands.push(Command::Stop);
    }

    /// The process ends when this input has been stepped, before anything else is carried out:
    /// going on would rest on what is not known. The first reason counts.
    pub fn fatal(&mut self, reason: String) {
        self.fatal.get_or_insert(reason);
    }

    /// For whoever steps the service: why the process has to end.
    pub fn take_fatal(&mut self) -> Option<String> {
        self.fatal.take()
    }

    /// For whoever carries it out: what was wanted since the last call, but for disk requests.
    pub fn take_commands(&mut self) -> Vec<Command<M>> {
        std::mem::take(&mut self.commands)
    }

    /// The same, and disk requests, against vectors that were carried out: all keep their memory.
    pub fn swap(&mut self, commands: &mut Vec<Command<M>>, requests: &mut Vec<DiskRequest>) {
        std::mem::swap(&mut self.commands, commands);
        std::mem::swap(&mut self.requests, requests);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_come_out_in_the_order_of_the_calls() {
        let mut out = Outbox::<u8>::default();
        out.mail(CoreId(1), 7);
        out.report("line".to_string());
        out.stop();
        let commands = out.take_commands();
        let [
            Command::Mail(CoreId(1), 7),
            Command::Report(line),
            Command::Stop,
        ] = &commands[..]
        else {
            panic!("{commands:?}");
        };
        assert_eq!(line, "line");
        assert!(out.take_commands().is_empty());
    }

    #[test]
    fn the_first_reason_to_end_the_process_is_the_one_that_counts() {
        let mut out = Outbox::<u8>::default();
        assert_eq!(out.take_fatal(), None);
        out.fatal("the disk is gone".to_string());
        out.fatal("and so is everything else".to_string());
        assert_eq!(out.take_fatal().as_deref(), Some("the disk is gone"));
    }

    #[test]
    fn connects_and_datagrams_keep_their_address() {
        let address: SocketAddr = "127.0.0.1:9092".parse().expect("an address");
        let mut out = Outbox::<u8>::default();
        out.connect(address, 7);
        out.send_datagram(address, vec![1; DATAGRAM_BYTES_MAX]);
        let commands = out.take_commands();
        let [Command::Connect(dialled, 7), Command::Datagram(to, bytes)] = &commands[..] else {
            panic!("{commands:?}");
        };
        assert_eq!((*dialled, *to), (address, address));
        assert_eq!(bytes.len(), DATAGRAM_BYTES_MAX);
    }

    #[test]
    #[should_panic(expected = "a datagram of 1201 bytes")]
    fn a_datagram_that_would_be_sent_in_pieces_is_a_bug() {
        let address = "127.0.0.1:9092".parse().expect("an address");
        let bytes = vec![1; DATAGRAM_BYTES_MAX + 1];
        Outbox::<u8>::default().send_datagram(address, bytes);
    }

    #[test]
    fn memory_is_used_again_up_to_a_size() {
        let mut out = Outbox::<u8>::default();
        out.recycle(Vec::with_capacity(SPARE_CAPACITY_MAX + 1));
        assert_eq!(out.take_bytes().capacity(), 0);
        out.recycle(b"old".to_vec());
        let bytes = out.take_bytes();
        assert!(bytes.is_empty() && bytes.capacity() >= 3);
    }
}
