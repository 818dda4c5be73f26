//! Reads a connection: whole frames to the service, its verdicts obeyed, hand-over and clean-up.

use std::os::fd::FromRawFd;
use std::rc::Rc;

use highwater_base::CoreId;
use highwater_port::{
    CHARGED_BYTES_MIN, CloseKind, CloseReason, ConnectFailure, ConnectionClass, ConnectionInfo,
    Frame, FrameVerdict, Service,
};
use highwater_tls::certificate::Certificate;

use crate::clock::now;
use crate::connection::Connection;
use crate::core_state::Core;
use crate::encrypted::Decryptor;
use crate::mailbox::{Arrival, Envelope, Socket};
use crate::receive_budget::{ReceiveBudget, pages_for};
use crate::receive_buffer::{Front, ReceiveBuffer};
use crate::signal::{Signal, yield_now};
use crate::slices::Streak;
use crate::stream::Stream;
use crate::{admission, closings, dial, pending_logins, slices, writer};

/// The service hears at most this often that a frame of another node is still arriving.
const PARTIAL_FRAME_NS: u64 = 10_000_000;

/// What a request of HTTP begins with. As a length it would be more than a gigabyte.
const HTTP_BEGINNINGS: [&[u8]; 5] = [b"GET ", b"POST", b"HEAD", b"PUT ", b"OPTI"];

/// Why the reader stops.
enum End<M> {
    Closed(CloseReason),
    Moved(CoreId, M),
}

/// How a connection has come to a core.
pub(crate) enum Origin<M> {
    /// From a listener, with a client's certificate.
    Accepted {
        certificate: Option<Box<Certificate>>,
    },
    /// The core has made it, for the service's ticket.
    Connected { ticket: u64 },
    /// From another core, with a message of the service there.
    HandedOver { message: M },
}

/// Registers a connection, announces it to the service and starts its reader, which begins with `unread`.
pub(crate) fn start<S: Service>(
    core: &Rc<Core<S>>,
    mut socket: Socket,
    unread: &[u8],
    origin: Origin<S::Message>,
) {
    let (info, frame_bytes_max) = (socket.info, socket.frame_bytes_max);
    let (tls, pending_login) = (socket.tls.take(), socket.pending_login.take());
    let (place, held_pages) = (socket.place.take(), std::mem::take(&mut socket.held_pages));
    let account = core.accounts.of(socket.party.clone());
    let fd = socket.into_raw_fd();
    // SAFETY: the descriptor is an open socket that nobody else owns.
    let stream = match Stream::new(unsafe { std::net::TcpStream::from_raw_fd(fd) }) {
        Ok(stream) => stream,
        Err(error) => return give_up(core, &info, &origin, &error),
    };
    let id = core.new_connection_id();
    let send_bytes_max = match info.class {
        ConnectionClass::Client => core.config.send_bytes_max,
        // A node that sends one large frame has to go on hearing the other end.
        ConnectionClass::Peer => core.config.send_bytes_max + frame_bytes_max,
    };
    let socket = (fd, stream.registration());
    let connection = Connection::new(id, info, socket, frame_bytes_max, send_bytes_max, account);
    let connection = Rc::new(connection);
    connection.tls.replace(tls);
    core.splicer.holders.watch(&connection, &held_pages);
    connection.held_pages.replace(held_pages);
    if let Some(pending) = pending_login {
        pending_logins::restrict(&connection, pending);
    }
    if info.class == ConnectionClass::Peer && !matches!(origin, Origin::HandedOver { .. }) {
        connection
            .next_frame_bytes_max
            .set(frame_bytes_max.min(core.config.peer_greeting_bytes_max));
    }
    core.connections
        .borrow_mut()
        .insert(id, Rc::clone(&connection));
    admission::arrive(core, id, place.as_ref());
    connection.place.replace(place);
    let buffer = ReceiveBuffer::new(core.config.receive_buffer_bytes, unread);
    core.step(|service, now, out| match origin {
        Origin::Accepted { certificate } => {
            service.on_connection(now, id, &info, out);
            if let Some(it) = certificate {
                service.on_certificate(id, &it.subject, &it.names, out);
            }
        }
        Origin::Connected { ticket } => service.on_connected(now, ticket, Ok((id, info)), out),
        Origin::HandedOver { message } => service.on_adopted(now, id, &info, message, out),
    });
    crate::revocations::check(core, &connection);
    let core = Rc::clone(core);
    monoio::spawn(async move { run(core, connection, stream, buffer).await });
}

/// The runtime has not taken a socket, which is closed. Only a service that has dialled waits for it.
fn give_up<S: Service>(
    core: &Core<S>,
    info: &ConnectionInfo,
    origin: &Origin<S::Message>,
    error: &std::io::Error,
) {
    tracing::warn!(%error, peer = %info.peer,
        "a connection is closed because epoll cannot watch it; see fs.epoll.max_user_watches");
    core.classes.leave(info);
    if let Origin::Connected { ticket } = origin {
        dial::fail(
            core,
            info.peer,
            *ticket,
            ConnectFailure::System(error.to_string()),
        );
    }
}

async fn run<S: Service>(
    core: Rc<Core<S>>,
    connection: Rc<Connection<S::Message>>,
    mut stream: Stream,
    mut buffer: ReceiveBuffer,
) {
    let budget = &core.classes.of(connection.info.class).receive_budget;
    let lease = &connection.lease;
    let mut report_at_ns = 0;
    let next_slice = Rc::<Signal>::default();
    let is_encrypted = connection.tls.borrow().is_some();
    let mut decryptor = is_encrypted.then(|| Decryptor::new(&core.config, &connection));
    let end = loop {
        if let Some(end) = frames(&core, &connection, &mut buffer, &next_slice).await {
            break end;
        }
        if connection.info.class == ConnectionClass::Peer && !buffer.unread().is_empty() {
            report_partial_frame(&core, &connection, &mut report_at_ns);
        }
        let needed = buffer.plan(budget.is_scarce());
        // Strangers must not use up the budget; their number and their frames are bounded.
        let needed = if connection.awaits_login() { 0 } else { needed };
        if needed > lease.bytes() && !grow_lease(budget, &connection, needed).await {
            break End::Closed(closed_by_other_end(&connection));
        }
        if !buffer.reserve() {
            budget.await_lent().await;
            let pages = pages_for(&connection.account());
            budget.with_pool(|pool| buffer.replace(pool, pages));
        }
        budget.trim(lease, needed);
        core.stalls
            .note(&connection.large_frame, buffer.large_frame_bytes());
        buffer.offer(|head, len| core.ask(|it| it.divert(now(), connection.id, head, len)));
        await_read_slice(&core, connection.info.class, &mut buffer, &next_slice).await;
        let result;
        match &mut decryptor {
            None => (result, buffer) = stream.read(buffer).await,
            Some(it) => result = it.read(&connection, &mut stream, buffer.room()).await,
        }
        match result {
            Ok(0) => break End::Closed(closed_by_other_end(&connection)),
            Ok(count) => {
                buffer.received(count);
                connection.large_frame.received(count);
            }
            Err(error) => {
                let own = connection.closing.borrow().clone();
                let failed = || CloseReason::of(CloseKind::Network, error.to_string());
                break End::Closed(own.unwrap_or_else(failed));
            }
        }
    };
    core.stalls.note(&connection.large_frame, None);
    match end {
        End::Closed(reason) => finish(&core, &connection, &reason),
        End::Moved(to, message) => {
            let mut unread = buffer.copy_unread();
            unread.extend(decryptor.map_or(Vec::new(), |it| it.into_unread(&connection)));
            hand_over(&core, &connection, unread, to, message);
        }
    }
    budget.trim(lease, 0);
    budget.with_pool(|pool| pool.put(buffer.into_memory()));
    stop_writer(&connection).await;
    let (holders, held_pages) = (&core.splicer.holders, connection.held_pages.take());
    holders.release_at_close(connection.fd, held_pages).await;
    drop(stream);
}

async fn stop_writer<M>(connection: &Connection<M>) {
    connection.ended.set(true);
    connection.writer.set();
    // The writer sees it at the end of what it waits for, a shut socket or a page.
    while connection.writer_busy.get() {
        connection.reader.wait().await;
    }
}

/// Limits the next read, and waits for a slice if it is a part of a large request.
async fn await_read_slice<S: Service>(
    core: &Core<S>,
    class: ConnectionClass,
    buffer: &mut ReceiveBuffer,
    next_slice: &Rc<Signal>,
) {
    buffer.read_bytes_max = slices::transfer_bytes_max(core, class);
    if slices::is_bulk(core, class, buffer.large_frame_bytes().unwrap_or(0)) {
        slices::wait_to_transfer(core, next_slice).await;
    }
}

/// Waits until the connection holds `bytes` of receive memory. False if it closes first.
async fn grow_lease<M>(budget: &ReceiveBudget, connection: &Connection<M>, bytes: usize) -> bool {
    let lease = &connection.lease;
    let is_closed = || connection.is_closing();
    budget
        .take(
            lease,
            connection.account(),
            bytes - lease.bytes(),
            &connection.reader,
            is_closed,
        )
        .await
}

/// Whether a request needs no room of its party: its response is small, and its connection holds little.
fn is_light<S: Service>(core: &Core<S>, connection: &Connection<S::Message>, frame: &[u8]) -> bool {
    core.service(|service| {
        let held = service
            .footprint(connection.id)
            .plus(connection.backlog.held());
        held.own < CHARGED_BYTES_MIN && service.has_small_response(frame)
    })
}

/// Waits until the connection's party has room for a response. False if the connection closes first.
async fn await_send_memory<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
) -> bool {
    // A login is not charged to its address, and has one response at a time.
    if connection.info.class == ConnectionClass::Peer || connection.awaits_login() {
        return true;
    }
    let is_closed = || connection.is_closing();
    core.send_budget
        .admit(
            &connection.backlog,
            &connection.account(),
            &connection.reader,
            is_closed,
        )
        .await;
    !is_closed()
}

fn report_partial_frame<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    due_ns: &mut u64,
) {
    if now().reached(*due_ns) {
        *due_ns = core.step(|service, now, _| {
            service.on_partial_frame(now, connection.id);
            now.monotonic_ns + PARTIAL_FRAME_NS
        });
    }
}

/// This end's reason, if it has one to close.
fn closed_by_other_end<M>(connection: &Connection<M>) -> CloseReason {
    let own = connection.closing.borrow().clone();
    own.unwrap_or_else(|| {
        let words = match connection.info.class {
            ConnectionClass::Client => "closed by the client",
            ConnectionClass::Peer => "closed by the peer",
        };
        CloseReason::of(CloseKind::Client, words)
    })
}

/// Steps every whole frame in the buffer. `Some` ends the connection.
async fn frames<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Rc<Connection<S::Message>>,
    buffer: &mut ReceiveBuffer,
    next_slice: &Rc<Signal>,
) -> Option<End<S::Message>> {
    let (mut streak, mut has_slice) = (Streak::default(), false);
    loop {
        if (connection.paused.get() || connection.is_choked())
            && let Some(end) = await_resumption(core, connection).await
        {
            return Some(end);
        }
        if let Some(reason) = connection.closing.borrow().clone() {
            // What is queued leaves first; the writer then shuts the socket down.
            if connection.queued_bytes.get() == 0 {
                return Some(End::Closed(reason));
            }
        }
        let frame = match buffer.front(connection.next_frame_bytes_max.get()) {
            Front::Incomplete => return None,
            Front::Refused(length) => {
                let reason = refusal(connection.next_frame_bytes_max.get(), length, buffer);
                return Some(End::Closed(reason));
            }
            Front::Frame(frame) => frame,
        };

        let is_urgent = connection.info.class == ConnectionClass::Peer
            || core.service(|service| service.is_urgent(buffer.frame(frame).bytes()));
        if !is_urgent && !std::mem::take(&mut has_slice) && !core.slices.has_room() {
            slices::wait(core, next_slice).await;
            has_slice = true;
            // The connection may have been paused or closed meanwhile.
            continue;
        }

        if core.send_budget.is_tight()
            && !is_light(core, connection, buffer.frame(frame).bytes())
            && !await_send_memory(core, connection).await
        {
            return Some(End::Closed(closed_by_other_end(connection)));
        }

        match step_frame(core, connection, &buffer.frame(frame), is_urgent) {
            FrameVerdict::Continue => buffer.consume(frame),
            FrameVerdict::Pause => {
                buffer.consume(frame);
                connection.paused.set(true);
            }
            FrameVerdict::Defer => {
                connection.paused.set(true);
                continue;
            }
            FrameVerdict::Close(reason) => {
                return Some(End::Closed(close(core, connection, reason).await));
            }
        }
        if streak.ends_with(core.last_activity_ns.get()) {
            yield_now().await;
        }
    }
}

fn step_frame<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    frame: &Frame<'_>,
    is_urgent: bool,
) -> FrameVerdict {
    connection
        .next_frame_bytes_max
        .set(connection.frame_limit());
    let verdict = core.step(|service, now, out| service.on_frame(now, connection.id, frame, out));
    if !is_urgent {
        core.slices.charge(core.last_activity_ns.get());
    }
    verdict
}

/// Waits until the connection may be read again. `Some` ends it.
async fn await_resumption<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
) -> Option<End<S::Message>> {
    if connection.is_choked() {
        let class = core.classes.of(connection.info.class);
        class.count(|counts| counts.send_queue_full += 1);
    }
    while connection.paused.get() || connection.is_choked() {
        if let Some(end) = end_of_paused(connection) {
            return Some(end);
        }
        connection.reader.wait().await;
    }
    None
}

/// Why a connection ends that is not being read.
fn end_of_paused<M>(connection: &Connection<M>) -> Option<End<M>> {
    // `on_drained` may have concerned an earlier response than the last one of the turn.
    if connection.queued_bytes.get() == 0
        && let Some((to, message)) = connection.moving.borrow_mut().take()
    {
        return Some(End::Moved(to, message));
    }
    if let Some(reason) = connection.closing.borrow().clone() {
        if connection.moving.borrow().is_none() {
            return Some(End::Closed(reason));
        }
        // The service has given it away. This empties the queue, and the other core sees the end.
        writer::abandon(connection);
    }
    None
}

/// Closes behind the answers that are queued or still in the outbox.
async fn close<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    reason: CloseReason,
) -> CloseReason {
    core.outbox(|out| out.close(connection.id, reason));
    connection.paused.set(true);
    // The turn carries the close out.
    core.turn.set();
    loop {
        let closing = connection.closing.borrow().clone();
        match closing {
            Some(reason) if connection.queued_bytes.get() == 0 => return reason,
            _ => connection.reader.wait().await,
        }
    }
}

/// Why a length is refused, with a hint where the bytes are those of another protocol.
fn refusal(frame_bytes_max: usize, length: i32, buffer: &ReceiveBuffer) -> CloseReason {
    let head = buffer.unread();
    let (kind, hint) = if head.starts_with(&[0x16, 0x03]) {
        let hint = "; this looks like TLS, which this listener does not speak: \
                    security.protocol=PLAINTEXT";
        (CloseKind::Tls, hint)
    } else if HTTP_BEGINNINGS.iter().any(|word| head.starts_with(word)) {
        let hint = "; this looks like HTTP: metrics and health are at the address of ops_listen";
        (CloseKind::Http, hint)
    } else {
        (CloseKind::FrameLength, "")
    };
    let reason = format!("frame length {length}; allowed is 0 to {frame_bytes_max}{hint}");
    CloseReason::of(kind, reason)
}

fn finish<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Connection<S::Message>,
    reason: &CloseReason,
) {
    // A writer that waits for a client that does not read would keep the socket open.
    connection.shut_down();
    forget(core, connection);
    connection.place.take();
    core.classes.leave(&connection.info);
    closings::closed(&connection.info, reason);
    core.step(|service, now, out| service.on_closed(now, connection.id, reason, out));
}

/// Takes the connection off the core and lets go of what was queued.
fn forget<S: Service>(core: &Rc<Core<S>>, connection: &Connection<S::Message>) {
    core.connections.borrow_mut().remove(&connection.id);
    if !connection.writer_busy.get() {
        writer::let_go(core, connection);
    }
}

fn hand_over<S: Service>(
    core: &Rc<Core<S>>,
    connection: &Connection<S::Message>,
    unread: Vec<u8>,
    to: CoreId,
    message: S::Message,
) {
    assert!(
        connection.queue.borrow().is_empty(),
        "a connection moves with nothing queued"
    );
    forget(core, connection);
    // A duplicate travels, so that closing this core's descriptor does not end the connection.
    match Socket::duplicate(connection) {
        Ok(socket) => {
            let envelope = Envelope::Arrival(Box::new(Arrival {
                socket,
                unread,
                message,
            }));
            core.post.borrow_mut().send(to, envelope);
            core.turn.set();
        }
        Err(error) => {
            core.classes.leave(&connection.info);
            tracing::warn!(%error, "a connection could not be moved and is closed");
        }
    }
}
