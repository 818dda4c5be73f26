//! Ends the turns of a core: calls `end_turn`, then carries out everything that the service has put
//! into the outbox since the last turn. Nothing else takes commands from an outbox.

use std::rc::Rc;

use highwater_base::disk::DiskRequest;
use highwater_port::{CloseKind, Command, ConnectionClass, ConnectionId, SendPiece, Service};

use crate::clock::monotonic_ns;
use crate::connection::Connection;
use crate::core_state::Core;
use crate::mailbox::Envelope;
use crate::security::PeerSecurity;
use crate::slices::SLICE_NS;
use crate::writer::Company;
use crate::{admission, datagrams, dial, disk, listener, opening, signal, stalls, timer, writer};

/// Runs after all inputs that were ready, as often as there were any.
pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    let mut commands = Vec::new();
    let mut requests = Vec::new();
    let mut touched: Vec<ConnectionId> = Vec::new();
    let mut following_since_ns = None;
    loop {
        core.turn.wait().await;
        end_turn(&core, &mut commands, &mut requests, &mut touched);
        if let Some(pulse) = core.pulse {
            pulse.beat();
        }
        if core.stopped.get() {
            if let Some(pulse) = core.pulse {
                pulse.ends();
            }
            core.stop.set();
            return;
        }
        timer::rearm(&core);
        core.idle.set();

        // A turn that mails its own core or empties a socket is followed by another one at once.
        let now_ns = core.last_activity_ns.get();
        if !core.turn.is_set() {
            following_since_ns = None;
        } else if now_ns >= *following_since_ns.get_or_insert(now_ns) + SLICE_NS {
            following_since_ns = None;
            signal::yield_now().await;
        }
    }
}

fn end_turn<S: Service>(
    core: &Rc<Core<S>>,
    commands: &mut Vec<Command<S::Message>>,
    requests: &mut Vec<DiskRequest>,
    touched: &mut Vec<ConnectionId>,
) {
    let began_ns = core.step(|service, now, out| {
        service.end_turn(now, out);
        out.swap(commands, requests);
        now.monotonic_ns
    });
    // The step above is the turn itself, not an input that needs another one.
    core.turn.clear();
    // Files are attached before a send may name them, and everything else (removals above all) runs
    // after the sends have opened theirs.
    disk::attach(core, requests);
    for command in commands.drain(..) {
        carry_out(core, command, touched);
    }
    let company = Company {
        has_disk_requests: !requests.is_empty(),
        connections: touched.len(),
    };
    disk::dispatch(core, requests);
    for id in touched.drain(..) {
        // It may have ended while the outbox was carried out.
        if let Some(connection) = core.connection(id) {
            writer::flush(core, &connection, company);
        }
    }
    core.post.borrow_mut().flush();
    core.send_budget.wake();
    if stalls::has_unsent_to_watch(core) {
        core.stalls.watch.set();
    }
    core.classes
        .of(ConnectionClass::Client)
        .receive_budget
        .reclaim();

    let ended_ns = monotonic_ns();
    if ended_ns >= began_ns + SLICE_NS {
        core.ask(|service| service.note_long_end(began_ns, ended_ns));
    }
}

fn carry_out<S: Service>(
    core: &Rc<Core<S>>,
    command: Command<S::Message>,
    touched: &mut Vec<ConnectionId>,
) {
    match command {
        Command::Send(id, piece) => queue(core, id, piece, touched),
        Command::Close(id, reason) => with_connection(core, id, |connection| {
            // Nobody takes what is queued, and the network may need a quarter of an hour to say so.
            let is_lost = reason.kind() == CloseKind::Network;
            if connection.info.class == ConnectionClass::Client
                && connection.queued_bytes.get() > 0
                && !connection.is_closing()
            {
                stalls::limit_closing(connection);
            }
            connection.close(reason);
            match is_lost {
                true => connection.shut_down(),
                false => touched.push(id),
            }
        }),
        Command::Resume(id) => with_connection(core, id, |connection| {
            connection.paused.set(false);
            connection.reader.set();
        }),
        Command::LoggedIn(id, principal) => with_connection(core, id, |connection| {
            admission::log_in(core, connection, principal);
        }),
        Command::Offload(work) => offload(Rc::clone(core), work.0),
        Command::Hold(file) => opening::hold_for_send(core, file),
        Command::Release(file) => core.files.borrow_mut().release(file),
        Command::HandOver(id, to, message) => with_connection(core, id, |connection| {
            let paused = connection.paused.get();
            assert!(paused, "only a paused connection is handed over");
            *connection.moving.borrow_mut() = Some((to, message));
            connection.reader.set();
        }),
        Command::Connect(address, ticket) => dial::start(core, address, ticket),
        Command::Resolve(name) => crate::resolver::start(core, name),
        Command::Datagram(to, bytes) => {
            let socket = core.datagrams.as_ref();
            let socket = socket.expect("core 0 of a node with a datagram address sends datagrams");
            datagrams::send(
                socket,
                to,
                &PeerSecurity::seal(core.config.security.peers.as_deref(), &bytes),
            );
            core.outbox(|out| out.recycle(bytes));
        }
        Command::Mail(to, message) if to == core.id => {
            // Mail to oneself skips the rings but not the turn.
            core.step(|service, now, out| service.on_message(now, to, message, out));
        }
        Command::Mail(to, message) => {
            let envelope = Envelope::Message(message);
            core.post.borrow_mut().send(to, envelope);
        }
        Command::Continue(_, message) => core.slices.push_job(message),
        Command::Listen => listener::open_waiting(core),
        Command::Report(line) => (core.config.report)(&line),
        Command::StartAgain => crate::runtime::start_again(),
        Command::Stop => core.stopped.set(true),
    }
}

fn offload<S: Service>(core: Rc<Core<S>>, work: Box<dyn FnOnce() -> S::Message + Send>) {
    monoio::spawn(async move {
        let message = core.offload.run(ConnectionClass::Client, work).await;
        core.step(|service, now, out| service.on_message(now, core.id, message, out));
    });
}

/// Works on a connection, unless it has ended since the service last heard of it: `on_closed` has
/// been called or will be, and what was still wanted is void.
fn with_connection<S: Service>(
    core: &Core<S>,
    id: ConnectionId,
    work: impl FnOnce(&Rc<Connection<S::Message>>),
) {
    if let Some(connection) = core.connection(id) {
        work(&connection);
    }
}

/// Puts a piece behind what is queued on a connection, which is flushed when the outbox is empty.
fn queue<S: Service>(
    core: &Core<S>,
    id: ConnectionId,
    piece: SendPiece,
    touched: &mut Vec<ConnectionId>,
) {
    let Some(connection) = core.connection(id) else {
        // It has ended since: nobody wants the bytes, and their memory is used again.
        if let SendPiece::Bytes(bytes) = piece {
            core.outbox(|out| out.recycle(bytes));
        }
        return;
    };
    if piece.is_empty() {
        return;
    }
    if let SendPiece::File { file, .. } = &piece {
        opening::hold_for_send(core, *file);
    }
    let queued_bytes = connection.queued_bytes.get() + piece.len();
    connection.queued_bytes.set(queued_bytes);
    connection.queue.borrow_mut().push_back(piece);
    if touched.last() != Some(&id) {
        touched.push(id);
    }
}
