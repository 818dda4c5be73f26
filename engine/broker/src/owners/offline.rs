//! Partitions of the node that are offline: their core could not recover them.
//!
//! The core that owns one has the reason in its partition table and refuses all requests for the
//! partition. Every core knows which there are, because any of them answers Metadata: there such a
//! partition has no leader, as in Kafka. The list changes when a core has started and when a topic is
//! deleted.

use std::sync::Arc;

use highwater_base::{CoreId, PartitionIndex, TopicId};
use highwater_port::Outbox;

use crate::base::message::Message;
use crate::core::Core;

/// Sends every core the list of what this one could not recover.
pub(crate) fn announce_offline(core: &mut Core, out: &mut Outbox<Message>) {
    let entries = core.image.topics_by_name();
    let entries = entries.filter_map(|topic| core.table.by_id(topic.id));
    let offline: Vec<(TopicId, u32)> = entries
        .flat_map(|entry| entry.local_offline().map(|(at, _)| (entry.id, at)))
        .collect();
    if offline.is_empty() {
        return;
    }
    core.offline.learn(&offline);
    if let Some(replicator) = &mut core.replicator {
        replicator.set_offline(
            offline
                .iter()
                .map(|it| (it.0, PartitionIndex(it.1 as i32)))
                .collect(),
        );
    }
    let offline = Arc::new(offline);
    for to in 0..core.cores as u16 {
        if to != core.id.0 {
            out.mail(CoreId(to), Message::Offline(Arc::clone(&offline)));
        }
    }
}

#[cfg(test)]
mod tests;
