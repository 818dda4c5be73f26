//! Closes the connections whose certificates have been revoked since their handshakes, or whose CAs have
//! left the trust file.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_port::{CloseKind, CloseReason, ConnectionClass, ConnectionId, Service};
use highwater_tls::keys::Keys;
use highwater_tls::trust::Approval;

use crate::connection::Connection;
use crate::core_state::Core;
use crate::signal::yield_now;

const INTERVAL: Duration = Duration::from_secs(1);
/// Connections in one job of `offload`. Logins wait behind it.
const REVIEWED_PER_JOB: usize = 64;

/// The work that decides about a connection. `None` if its port's trust is the one that has accepted it.
fn review_of<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
) -> Option<impl FnOnce() -> Result<Approval, String> + Send + use<S>> {
    let session = connection.tls.borrow();
    let session = session
        .as_ref()
        .filter(|it| it.peer_certificate().is_some())?;
    let keys = core.config.security.keys_of(&connection.info)?;
    let approval = session.approval;
    if approval.generation == keys.current().trust_generation() || mutant("I07") {
        return None;
    }

    let keys = Arc::clone(keys);
    let chain = session.peer_chain().to_vec();
    Some(move || keys.current().review(&chain, approval))
}

async fn review<S: Service>(core: &Core<S>, class: ConnectionClass, ids: &[ConnectionId]) {
    let reviews = Vec::from_iter(ids.iter().filter_map(|&id| {
        let connection = core.connection(id).filter(|it| it.info.class == class)?;
        Some((id, review_of(core, &connection)?))
    }));
    if reviews.is_empty() {
        return yield_now().await;
    }

    let work = move || Vec::from_iter(reviews.into_iter().map(|(id, review)| (id, review())));
    for (id, verdict) in core.offload.run(class, work).await {
        // A connection that has moved meanwhile is reviewed on its new core.
        if let Some(connection) = core.connection(id) {
            apply(core, &connection, verdict);
        }
    }
}

fn apply<S: Service>(
    core: &Core<S>,
    connection: &Connection<S::Message>,
    verdict: Result<Approval, String>,
) {
    match verdict {
        Ok(approval) => {
            if let Some(session) = connection.tls.borrow_mut().as_mut() {
                session.approval = approval;
            }
        }
        Err(why) => {
            core.step(|service, _, _| service.on_failed_handshake(&connection.info, &why));
            connection.abort(CloseReason::of(CloseKind::Tls, why));
        }
    }
}

/// For a connection that arrives on a core: it was in no table during its handshake or its move.
///
/// The core decides at once, because a connection that keeps moving would never meet a later verdict. That
/// costs something only between a change of the files and the next pass of [`run`].
pub(crate) fn check<S: Service>(core: &Core<S>, connection: &Connection<S::Message>) {
    if let Some(review) = review_of(core, connection) {
        apply(core, connection, review());
    }
}

/// Ends at once on a node that asks nobody for a certificate.
pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    let security = &core.config.security;
    let listeners = security.listeners.values().flat_map(|it| &it.keys);
    let ports = listeners.chain(security.peers.as_ref().map(|it| &it.keys));
    let generation = |keys: &Arc<Keys>| keys.current().trust_generation();

    // Generations only grow, so their sum changes whenever one does.
    let mut reviewed = 0;
    while let latest @ 1.. = ports.clone().map(generation).sum::<u64>() {
        if latest != reviewed {
            let ids = Vec::from_iter(core.connections.borrow().keys().copied());
            for class in [ConnectionClass::Peer, ConnectionClass::Client] {
                for some in ids.chunks(REVIEWED_PER_JOB) {
                    review(&core, class, some).await;
                }
            }
            reviewed = latest;
        }
        monoio::time::sleep(INTERVAL).await;
    }
}
