//! Every address in a response belongs to the listener of the request.

use highwater_base::NodeId;
use highwater_port::{ConnectionId, ConnectionInfo};

use crate::identity::AdvertisedBroker;
use crate::request::Request;
use crate::security::Listener;
use crate::shard::core::Core;

impl Core {
    /// The ports of single cores count as the first listener.
    pub(super) fn listener_index(&self, info: &ConnectionInfo) -> usize {
        info.listener
            .filter(|it| *it < self.node.security.listeners.len())
            .unwrap_or(0)
    }

    pub(super) fn listener_of(&self, id: ConnectionId) -> &Listener {
        &self.node.security.listeners[self.connections.get(id).map_or(0, |it| it.caller.listener)]
    }

    /// Gives the brokers their addresses on the request's listener, and drops those that lack it.
    pub(crate) fn on_listener(
        &self,
        request: &Request,
        mut brokers: Vec<AdvertisedBroker>,
    ) -> Vec<AdvertisedBroker> {
        let listener = self.listener_of(request.connection);
        brokers.retain_mut(|broker| {
            let address = match &listener.advertised {
                _ if self.cluster.is_some() && broker.id != self.node_id().0 => self
                    .image
                    .listener_address(NodeId(broker.id), &listener.name),
                Some((host, port)) => Some((&host[..], *port)),
                None => return true,
            };
            address
                .map(|(host, port)| (broker.host, broker.port) = (host.to_owned(), port))
                .is_some()
        });
        brokers
    }

    /// The brokers that lack the request's listener.
    pub(crate) fn off_listener(&self, request: &Request) -> Vec<i32> {
        let reachable = self.on_listener(request, self.brokers());
        self.brokers()
            .iter()
            .map(|it| it.id)
            .filter(|id| reachable.iter().all(|it| it.id != *id))
            .collect()
    }
}
