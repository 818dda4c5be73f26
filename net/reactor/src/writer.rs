//! Sends what is queued on a connection: memory pieces gathered into one system call, large pieces of the
//! cache by `splice`, and ranges of files by `send_file`.
//!
//! A turn with little else to do sends at once ([`flush`]). Otherwise small responses go through the ring,
//! behind the turn's disk writes and in the same system call. Those, what does not fit the socket, and
//! everything from files is the writer task's, which is started when a connection first needs one.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::rc::Rc;

use highwater_base::disk::FileId;
use highwater_port::{CloseKind, CloseReason, ConnectionClass, Outbox, SendPiece, Service};
use highwater_tls::{KeyWear, Session};
use monoio::net::TcpStream;

use crate::connection::Connection;
use crate::core_state::Core;
use crate::driver::is_epoll;
use crate::file_io::checked;
use crate::file_table::Usage;
use crate::send_file::{self, Socket};
use crate::signal::Signal;
use crate::slices::SLICE_BYTES;
use crate::socket::{Sent, or_none_sent};
use crate::stream::View;
use crate::{encrypted, opening, readiness, slices};

/// Pieces gathered into one call.
const PIECES_PER_CALL_MAX: usize = 64;

/// Plaintext that one connection encrypts before the others get their turn.
const ENCRYPTED_PER_TURN_MAX: usize = 128 * 1024;
/// Splicing so many bytes takes as long as copying one.
const SPLICED_PER_COPIED: usize = 4;

/// Bytes that are gathered for one send in the ring.
const RING_BYTES_MAX: usize = 1024;
/// So many sends of a turn share a system call even without a disk request.
const RING_CONNECTIONS_MIN: usize = 4;
/// A send of this size would delay the turn's disk writes, so its first piece goes through the ring.
const SLOW_SEND_BYTES_MIN: usize = 64 * 1024;

/// What else a turn has to submit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Company {
    pub has_disk_requests: bool,
    pub connections: usize,
}

impl Company {
    fn prefers_ring<M>(self, connection: &Connection<M>) -> bool {
        let pays = match connection.queued_bytes.get() {
            1..=RING_BYTES_MAX => {
                self.has_disk_requests || self.connections >= RING_CONNECTIONS_MIN
            }
            bytes => self.has_disk_requests && bytes >= SLOW_SEND_BYTES_MIN,
        };
        pays && !is_epoll() && connection.tls.borrow().is_none() && !connection.is_closing()
    }
}

/// How far sending got.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    /// Nothing is queued any more.
    Empty,
    /// The socket's buffer is full.
    Full,
    /// The connection has had its turn.
    Paused,
    /// The next piece is a file.
    File,
}

/// Sends as much as possible without waiting; the rest goes to the writer task.
pub(crate) fn flush<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Rc<Connection<S::Message>>,
    company: Company,
) {
    if connection.ended.get() {
        return;
    }
    if !connection.writer_busy.get() && company.prefers_ring(connection) {
        connection.sends_in_ring.set(true);
        wake_writer(core, connection);
    } else if !connection.writer_busy.get() && sends_bulk(core, connection) {
        wake_writer(core, connection);
    } else if !connection.writer_busy.get() {
        match send_memory(core, connection) {
            Ok(Progress::Empty) => {
                let needs_turn = core.turn.is_set()
                    || core.service(|service| service.needs_turn_after_drain(connection.id));
                return drained(core, connection, needs_turn);
            }
            Ok(Progress::Full | Progress::Paused | Progress::File) => wake_writer(core, connection),
            Err(error) => return fail(core, connection, &error),
        }
    }
    if connection.info.class == ConnectionClass::Client {
        count_backlog(connection);
    }
}

fn sends_bulk<S: Service>(core: &Core<S>, connection: &Connection<S::Message>) -> bool {
    slices::is_bulk(core, connection.info.class, connection.queued_bytes.get())
}

/// Charges the connection's party for the pieces that have to wait.
fn count_backlog<M>(connection: &Connection<M>) {
    let (backlog, queue) = (&connection.backlog, connection.queue.borrow());
    let counted = backlog.pieces.get();
    if counted == 0 {
        connection.send_pace.reset();
        if connection.tls.borrow().is_some() && !queue.is_empty() {
            backlog.add_ciphertext();
        }
    }
    for piece in queue.range(counted..) {
        backlog.add(piece);
    }
}

fn fail<S: Service>(core: &Core<S>, connection: &Connection<S::Message>, error: &io::Error) {
    connection.close(CloseReason::of(
        CloseKind::Network,
        format!("sending failed: {error}"),
    ));
    let_go(core, connection);
    connection.shut_down();
}

/// Makes the sends of a connection fail, without waking its reader.
pub(crate) fn abandon<M>(connection: &Connection<M>) {
    // SAFETY: the caller is the reader, which keeps the descriptor open.
    unsafe { libc::shutdown(connection.fd, libc::SHUT_RDWR) };
}

/// Forgets what is queued; files that were kept for it may be closed.
pub(crate) fn let_go<S: Service>(core: &Core<S>, connection: &Connection<S::Message>) {
    for piece in connection.queue.borrow_mut().drain(..) {
        connection.backlog.remove(&piece);
        if let SendPiece::File { file, .. } = piece {
            core.files.borrow_mut().release(file);
        }
    }
    connection.queued_bytes.set(0);
    connection.encrypted.set(0);
    connection.sent.set(0);
}

fn drained<S: Service>(core: &Rc<Core<S>>, connection: &Connection<S::Message>, needs_turn: bool) {
    core.step(|service, now, out| service.on_drained(now, connection.id, out));
    if !needs_turn {
        core.turn.clear();
    }

    let wear = connection.tls.borrow().as_deref().map(Session::key_wear);
    if connection.closing.borrow().is_some() {
        connection.shut_down();
    } else if let Some(wear @ (KeyWear::High | KeyWear::Critical)) = wear {
        close_if_quiet(core, connection, wear);
    }
    connection.reader.set();
}

#[cold]
fn close_if_quiet<S: Service>(core: &Core<S>, connection: &Connection<S::Message>, wear: KeyWear) {
    core.step(|service, _, out| {
        if service.quiesce(connection.id, wear == KeyWear::Critical) {
            let why =
                "its TLS 1.2 key has encrypted nearly 2^24 records; TLS 1.3 has no such limit";
            connection.paused.set(true);
            out.close(connection.id, CloseReason::of(CloseKind::Tls, why));
        }
    });
}

fn wake_writer<S: Service>(core: &Rc<Core<S>>, connection: &Rc<Connection<S::Message>>) {
    if !connection.writer_started.replace(true) {
        let (core, connection) = (Rc::clone(core), Rc::clone(connection));
        monoio::spawn(async move { run(core, connection).await });
        return;
    }
    connection.writer.set();
}

/// Sends memory pieces from the front of the queue until a file, a full socket or the end.
fn send_memory<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Connection<S::Message>,
) -> io::Result<Progress> {
    let mut queue = connection.queue.borrow_mut();
    let mut held_pages = connection.held_pages.borrow_mut();
    held_pages.release_acknowledged(connection.fd);

    // A replica's records are not committed yet, and it waits for each of them.
    let is_client = connection.info.class == ConnectionClass::Client;
    let is_spliced = |piece: &SendPiece| is_client && core.splicer.takes(piece);
    let bytes_max = slices::transfer_bytes_max(core, connection.info.class);
    let mut cost_bytes = 0;
    loop {
        let front = match queue.front() {
            None => return Ok(Progress::Empty),
            Some(SendPiece::File { .. }) => return Ok(Progress::File),
            Some(front) => front,
        };
        let (fd, skip) = (connection.fd, connection.sent.get());
        let (sent, bytes_per_cost) = match connection.tls.borrow_mut().as_mut() {
            Some(_) if cost_bytes >= ENCRYPTED_PER_TURN_MAX => return Ok(Progress::Paused),
            Some(session) => (send_encrypted(connection, session, &queue)?, 1),
            // A full pipe holds a little less than its size.
            None if cost_bytes >= SLICE_BYTES / 8 * 7 => return Ok(Progress::Paused),
            None if is_spliced(front) => {
                connection.make_non_blocking()?;
                let sent = core.splicer.send(fd, &mut held_pages, &queue, skip)?;
                core.splicer.holders.watch(connection, &held_pages);
                (sent, SPLICED_PER_COPIED)
            }
            None => {
                let room = bytes_max - cost_bytes;
                (send_gathered(fd, &queue, skip, room, is_spliced)?, 1)
            }
        };

        cost_bytes += sent.bytes / bytes_per_cost;
        advance(core, connection, &mut queue, sent.bytes);
        if sent.is_full {
            return Ok(Progress::Full);
        }
    }
}

/// Like [`send_gathered`]. Plaintext stays queued until all of its ciphertext is with the kernel.
fn send_encrypted<M>(
    connection: &Connection<M>,
    session: &mut Session,
    queue: &VecDeque<SendPiece>,
) -> io::Result<Sent> {
    if connection.encrypted.get() == 0 {
        connection.encrypted.set(encrypted::send_pieces(
            connection.fd,
            session,
            queue,
            connection.sent.get(),
        )?);
    }
    let is_full = !encrypted::send_output(connection.fd, session)?;
    let bytes = if is_full {
        0
    } else {
        connection.encrypted.take()
    };
    Ok(Sent { bytes, is_full })
}

/// Drops `count` sent bytes from the front of the queue.
fn advance<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    queue: &mut VecDeque<SendPiece>,
    count: usize,
) {
    connection.queued_bytes.update(|it| it - count);
    connection.send_pace.add(count);
    let mut sent = connection.sent.get() + count;
    while let Some(front) = queue.front() {
        if sent < front.len() {
            break;
        }
        sent -= front.len();
        connection.backlog.remove(front);
        if let Some(SendPiece::Bytes(bytes)) = queue.pop_front() {
            core.outbox(|out| out.recycle(bytes));
        }
    }
    connection.sent.set(sent);
}

/// Sends the small pieces at the front of the queue.
async fn send_in_ring<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    view: &mut View,
) -> io::Result<()> {
    let (mut bytes, mut skip) = (core.outbox(Outbox::take_bytes), connection.sent.get());
    for piece in connection.queue.borrow().iter().map_while(SendPiece::bytes) {
        if bytes.len() + piece.len() > RING_BYTES_MAX {
            break;
        }
        bytes.extend_from_slice(&piece[std::mem::take(&mut skip)..]);
    }
    let (result, bytes) = view.send(bytes).await;
    core.outbox(|out| out.recycle(bytes));
    advance(
        core,
        connection,
        &mut connection.queue.borrow_mut(),
        result?,
    );
    Ok(())
}

/// One sendmsg over the memory pieces at the front, up to one that `is_spliced`.
fn send_gathered(
    fd: RawFd,
    queue: &VecDeque<SendPiece>,
    skip: usize,
    bytes_max: usize,
    is_spliced: impl Fn(&SendPiece) -> bool,
) -> io::Result<Sent> {
    let empty = libc::iovec {
        iov_base: std::ptr::null_mut(),
        iov_len: 0,
    };
    let mut vectors = [empty; PIECES_PER_CALL_MAX];
    let mut count = 0;
    let mut more = false;
    let mut room = bytes_max;
    for (at, piece) in queue.iter().enumerate() {
        let Some(bytes) = piece
            .bytes()
            .filter(|_| count < PIECES_PER_CALL_MAX && room > 0 && (at == 0 || !is_spliced(piece)))
        else {
            more = true;
            break;
        };
        let bytes = if at == 0 { &bytes[skip..] } else { bytes };
        let bytes = &bytes[..bytes.len().min(room)];
        room -= bytes.len();
        vectors[count] = libc::iovec {
            iov_base: bytes.as_ptr().cast_mut().cast(),
            iov_len: bytes.len(),
        };
        count += 1;
    }
    // SAFETY: an all-zero msghdr is a valid empty one.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = vectors.as_mut_ptr();
    message.msg_iovlen = count as _;
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL | if more { libc::MSG_MORE } else { 0 };
    // SAFETY: the vectors point at bytes that live in `queue` for the whole call, and the kernel
    // only reads them.
    let bytes = or_none_sent(checked(unsafe { libc::sendmsg(fd, &message, flags) }))?;
    Ok(Sent {
        bytes,
        is_full: bytes < bytes_max - room,
    })
}

/// The writer task: waits for room in the socket, sends files.
async fn run<S: Service>(core: Rc<Core<S>>, connection: Rc<Connection<S::Message>>) {
    if connection.ended.get() {
        return let_go(&core, &connection);
    }
    // SAFETY: the reader has not ended, and keeps its stream until this task is not busy any more.
    let mut view = unsafe { View::new(connection.fd, &connection.registration) };
    let mut sender = send_file::Sender::new(&core.config);
    let next_slice = Rc::<Signal>::default();
    while !connection.ended.get() {
        connection.writer_busy.set(true);
        let mut result = Ok(());
        if connection.sends_in_ring.take() {
            result = send_in_ring(&core, &connection, &mut view).await;
        }
        if result.is_ok() {
            result = send_all(&core, &connection, &view, &mut sender, &next_slice).await;
        }
        connection.writer_busy.set(false);
        if connection.ended.get() {
            break;
        }
        match result {
            Ok(()) => drained(&core, &connection, true),
            Err(error) => fail(&core, &connection, &error),
        }
        connection.writer.wait().await;
    }
    let_go(&core, &connection);
    view.release();
    connection.reader.set();
}

/// Reports bytes that cannot be sent to the service.
fn bad_range<S: Service>(core: &Rc<Core<S>>, file: FileId, position: u64) {
    core.step(|service, now, out| service.on_bad_range(now, file, position, out));
}

async fn send_all<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Connection<S::Message>,
    stream: &TcpStream,
    sender: &mut send_file::Sender,
    next_slice: &Rc<Signal>,
) -> io::Result<()> {
    while !connection.ended.get() {
        if sends_bulk(core, connection) {
            slices::wait_to_transfer(core, next_slice).await;
        }
        match send_memory(core, connection)? {
            Progress::Empty => return Ok(()),
            // The wait for the next slice lets the others run.
            Progress::Paused if sends_bulk(core, connection) => {}
            Progress::Full | Progress::Paused => readiness::writable(stream).await?,
            Progress::File => send_file_chunk(core, connection, stream, sender).await?,
        }
    }
    Ok(())
}

/// Sends a part of the file at the front of the queue.
async fn send_file_chunk<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Connection<S::Message>,
    stream: &TcpStream,
    sender: &mut send_file::Sender,
) -> io::Result<()> {
    let front = match connection.queue.borrow().front() {
        Some(SendPiece::File {
            file,
            offset,
            len,
            readable_end,
            head,
        }) => (*file, *offset, *len, *readable_end, *head),
        other => unreachable!("a file is next in the queue, not {other:?}"),
    };
    let (file, offset, len, readable_end, head) = front;
    let done = connection.sent.get();
    let position = offset + done as u64;
    let source = opening::open(core, file, Usage::Send).await;
    let source = source.inspect_err(|_| bad_range(core, file, position))?;
    let range = position..offset + len as u64;
    if done == 0 {
        sender.begin_range(&range, head);
    }
    connection.make_non_blocking()?;
    let socket = Socket {
        fd: connection.fd,
        stream,
        tls: &connection.tls,
    };
    let places = (&core.file_turns, &core.device);
    let sent = sender.send(places, &source, socket, range, readable_end);
    let count = match sent.await {
        Err(error) if send_file::is_of_file(&error) => {
            bad_range(core, file, sender.failed_at(position));
            return Err(error);
        }
        sent => sent?,
    };
    if core.device.durable_in_flight() > 0 {
        // The kernel worker that finishes the write may need this very CPU.
        std::thread::yield_now();
    }
    connection
        .queued_bytes
        .set(connection.queued_bytes.get() - count);
    connection.send_pace.add(count);
    let sent = done + count;
    if sent == len {
        if let Some(piece) = connection.queue.borrow_mut().pop_front() {
            connection.backlog.remove(&piece);
        }
        connection.sent.set(0);
        core.files.borrow_mut().release(file);
    } else {
        connection.sent.set(sent);
    }
    connection.reader.set();
    Ok(())
}
