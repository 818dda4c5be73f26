//! A node that may have missed the deletion of a user or of a right does not act on the ones that it has.
//!
//! It serves nobody until it has joined, and only super users while it is cut off: they come from its own
//! file, and someone has to diagnose the outage. It forwards no client's change in either state.

use highwater_base::mutants::mutant;
use highwater_meta::config::OpsLogin;
use highwater_ops::access::Freshness;
use highwater_port::ConnectionId;
use highwater_security::authorizer::{Mode, NODE_PRINCIPAL, Subject};

use crate::core::Core;

/// Whether users or ACLs decide what this node allows.
fn checks_users(core: &Core) -> bool {
    core.image.security.mode == Mode::Enforce
        || core.node.config.ops_login == OpsLogin::Required
        || core
            .node
            .security
            .listeners
            .iter()
            .any(|it| !it.mechanisms.is_empty())
}

/// The same, counting a mode that the node has yet to learn. That can be `enforce` only with `require`.
pub(crate) fn may_check_users(core: &Core) -> bool {
    checks_users(core) || core.node.config.peer_tls == "require"
}

/// A node that checks nobody is always current.
pub(crate) fn freshness(core: &Core) -> Freshness {
    state(core, checks_users(core))
}

fn state(core: &Core, checks_users: bool) -> Freshness {
    if (checks_users || may_check_users(core)) && core.is_joining() && !mutant("A52") {
        Freshness::Joining
    } else if checks_users && core.is_isolated() && !mutant("A53") {
        Freshness::CutOff
    } else {
        Freshness::Current
    }
}

/// The same for the endpoint, which may check users although no listener of this node does.
pub(crate) fn endpoint_freshness(core: &Core, has_logins: bool) -> Freshness {
    let needs_login = has_logins && core.node.config.ops_login != OpsLogin::Waived;
    state(core, needs_login || checks_users(core))
}

/// Whether this principal has to use another node. Closing its connection makes stock clients do so.
pub(crate) fn excludes(core: &Core, subject: &Subject) -> bool {
    freshness(core) != Freshness::Current
        && (!subject.is_super || subject.principal == NODE_PRINCIPAL)
}

/// The same for a connection. One without a principal is checked at the end of its login.
#[cold]
pub(crate) fn excludes_connection(core: &Core, id: ConnectionId) -> bool {
    let subject = core
        .connections
        .get(id)
        .and_then(|it| it.caller.subject.as_ref());
    subject.is_some_and(|it| excludes(core, it))
}
