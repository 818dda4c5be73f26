//! Steering: a connection whose traffic belongs to another core moves there, between two frames and with
//! nothing in flight.

use highwater_meta::internal_topics::OFFSETS;
use highwater_port::{ConnectionId, Outbox};

use crate::base::connection::Travelling;
use crate::base::message::Message;
use crate::core::Core;
use crate::parts::fetch::table::Fetches;

/// The connections that move once nothing of theirs is in flight.
#[derive(Debug, Default)]
pub struct Steering {
    moving: Vec<ConnectionId>,
}

impl Steering {
    /// Starts the move of a connection if its traffic belongs elsewhere, and returns whether it does.
    pub fn consider(&mut self, core: &mut Core, id: ConnectionId) -> bool {
        if !core.node.config.steering || core.cores < 2 {
            return false;
        }
        let connection = core.connections.get_mut(id);
        let connection = connection.expect("its request has just come");
        // It could not be read until a join is through, and a consumer's heartbeats with it.
        let mut requests = connection.coordinator_requests.iter();
        if requests.any(|(topic, _)| *topic == OFFSETS) {
            return false;
        }
        let Some(target) = connection.steer(core.id) else {
            return false;
        };
        // Share sessions know their connection by its core.
        if !connection.client.session_cores.is_empty() {
            return false;
        }
        connection.moving_to = Some(target);
        self.moving.push(id);
        true
    }

    /// Hands over connections that wait for it and have nothing in flight any more.
    #[inline]
    pub fn end_turn(&mut self, core: &mut Core, fetches: &mut Fetches, out: &mut Outbox<Message>) {
        let mut at = 0;
        while at < self.moving.len() {
            let id = self.moving[at];
            // Its client may be gone.
            let Some(connection) = core.connections.get(id) else {
                self.moving.swap_remove(at);
                continue;
            };
            if !connection.is_idle() || connection.unsent {
                at += 1;
                continue;
            }
            self.moving.swap_remove(at);
            let connection = core.connections.remove(id, out);
            let connection = connection.expect("it was there a moment ago");
            let target = connection.moving_to;
            let target = target.expect("a connection on the list has a core to move to");
            if connection.session.is_some() {
                core.counters.fetch_sessions -= 1;
            }
            fetches.subscriptions.close(connection.subscription);
            let travelling = Box::new(Travelling::from(connection));
            tracing::debug!(from = core.id.0, to = target.0, "connection moves");
            out.hand_over(id, target, Message::Adopt(travelling));
        }
    }
}
