//! Gives connections their `places`, and closes those that lose theirs.

use highwater_base::account::Party;
use highwater_port::{
    CloseKind, CloseReason, ConnectionClass, ConnectionId, ConnectionInfo, Principal, Service,
};

use crate::class::Full;
use crate::clock::now;
use crate::closings;
use crate::connection::Connection;
use crate::core_state::Core;
use crate::mailbox::{Envelope, Socket};
use crate::pending_logins::PendingLogin;
use crate::places::{Location, Place, Role};

/// Whether a socket from a listener may stay.
pub(crate) fn accept<S: Service>(core: &Core<S>, socket: &mut Socket) -> bool {
    let info = socket.info;
    if !register(core, socket) {
        return false;
    }
    socket.pending_login = PendingLogin::required(&core.config.security, &info);
    let role = match socket.pending_login {
        Some(_) => Role::Pending {
            since_ns: now().monotonic_ns,
        },
        None => Role::Anonymous,
    };
    claim(core, &info, socket.place.as_ref(), role)
        .inspect_err(|_| core.classes.leave(&info))
        .is_ok()
}

/// Whether there is a descriptor for a socket. Its place counts from its [`log_in`] on.
pub(crate) fn register<S: Service>(core: &Core<S>, socket: &mut Socket) -> bool {
    let info = &socket.info;
    if let Err(limit) = core.classes.admit(info) {
        closings::refused(info.peer, limit);
        return false;
    }
    socket.place = Some(core.classes.of(info.class).places.register(info.peer.ip()));
    true
}

/// Lifts the restrictions of a pending login, or closes the connection if its party has no room.
pub(crate) fn log_in<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    principal: Option<Principal>,
) {
    let role = principal.clone().map_or(Role::Anonymous, Role::Named);
    if let Err(limit) = claim(
        core,
        &connection.info,
        connection.place.borrow().as_ref(),
        role,
    ) {
        return connection.abort(no_place(limit));
    }
    connection.pending_login.set(None);
    connection
        .next_frame_bytes_max
        .set(connection.frame_bytes_max);
    if let Some(principal) = principal {
        let account = core.accounts.of(Party::Principal(principal.name));
        connection.backlog.move_to(&account);
        connection.account.replace(account);
    }
}

fn claim<S: Service>(
    core: &Core<S>,
    info: &ConnectionInfo,
    place: Option<&Place>,
    role: Role,
) -> Result<(), Full> {
    let Some(place) = place else {
        return Ok(());
    };
    let class = core.classes.of(info.class);
    let displaced = place
        .claim(role, &class.place_limits)
        .inspect_err(|limit| {
            class.count(|counts| counts.connections_refused += 1);
            closings::refused(info.peer, *limit);
        })?;
    let Some(displaced) = displaced else {
        return Ok(());
    };
    class.count(|counts| counts.connections_refused += 1);
    match displaced.location {
        Some(at) if at.core == core.id => displace(core, at.connection, displaced.limit),
        Some(at) => {
            let mut post = core.post.borrow_mut();
            post.send(
                at.core,
                Envelope::Displaced(at.connection, Box::new(displaced.limit)),
            );
            post.flush();
        }
        None => {}
    }
    Ok(())
}

/// Notes that this core serves a place as `connection`, which is closed if it was displaced on its way.
pub(crate) fn arrive<S: Service>(core: &Core<S>, connection: ConnectionId, place: Option<&Place>) {
    let location = Location {
        core: core.id,
        connection,
    };
    if let Some(Err(limit)) = place.map(|it| it.move_to(location)) {
        displace(core, connection, limit);
    }
}

/// Ends a connection or a handshake, unless it has left this core.
pub(crate) fn displace<S: Service>(core: &Core<S>, id: ConnectionId, limit: Full) {
    if let Some(connection) = core.connection(id) {
        connection.abort(no_place(limit));
    } else if let Some(fd) = core.handshakes.borrow().get(&id) {
        // SAFETY: a handshake is listed only while its descriptor is open.
        unsafe { libc::shutdown(*fd, libc::SHUT_RDWR) };
    }
}

fn no_place(Full(setting, limit): Full) -> CloseReason {
    let words = format!(
        "the node is at {setting} = {limit}, and this principal or address has its share; close unused \
         connections, or raise the limit"
    );
    CloseReason::of(CloseKind::Share, words)
}

/// Ends the login of a socket that needs only a handshake, and returns whether it may stay. With a client's
/// certificate, the service has yet to name the principal.
pub(crate) fn end_handshake<S: Service>(
    core: &Core<S>,
    socket: &mut Socket,
    has_certificate: bool,
) -> bool {
    socket.pending_login = None;
    has_certificate && socket.info.class == ConnectionClass::Client
        || claim(core, &socket.info, socket.place.as_ref(), Role::Anonymous).is_ok()
}
