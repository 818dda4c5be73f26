//! For clients that have asked the wrong node: who leads the partition, and where (KIP-951).

use highwater_base::{ErrorCode, PartitionIndex, TopicId};
use highwater_wire::current_leader::{CurrentLeader, NodeEndpoint};

use crate::base::request::Request;
use crate::core::Core;

/// The leaders that an answer names.
#[derive(Debug, Default)]
pub struct Hints {
    brokers: Vec<i32>,
}

impl Hints {
    /// Who leads a partition, when this is what is wrong with the answer and another node is known to.
    #[inline]
    pub fn leader(
        &mut self,
        core: &Core,
        place: (TopicId, &str, i32),
        error: ErrorCode,
    ) -> Option<CurrentLeader> {
        let is_elsewhere = matches!(
            error,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::RequestTimedOut
        );
        if is_elsewhere {
            self.find(core, place)
        } else {
            None
        }
    }

    #[cold]
    fn find(
        &mut self,
        core: &Core,
        (topic_id, name, partition): (TopicId, &str, i32),
    ) -> Option<CurrentLeader> {
        // The first versions with hints have no topic ids.
        let topic_id = core
            .image
            .topic_by_name(name)
            .filter(|_| topic_id.is_zero())
            .map_or(topic_id, |it| it.id);
        let (topic, index) = (core.image.topic(topic_id)?, u32::try_from(partition).ok()?);
        let leader_id = core.leading_broker(topic, index)?;
        let key = (topic_id, PartitionIndex(partition));
        let epoch = core.image.cluster.partition(key)?.epoch;
        if leader_id == core.node.config.node_id {
            return None;
        }
        if !self.brokers.contains(&leader_id) {
            self.brokers.push(leader_id);
        }
        Some(CurrentLeader {
            leader_id,
            leader_epoch: epoch.as_leader_epoch(),
        })
    }

    /// Where they are.
    #[inline]
    pub fn with_endpoints(
        &self,
        core: &Core,
        request: &Request,
        write: impl FnOnce(&[NodeEndpoint<'_>]),
    ) {
        match self.brokers.is_empty() {
            true => write(&[]),
            false => self.look_up(core, request, write),
        }
    }

    #[cold]
    fn look_up(&self, core: &Core, request: &Request, write: impl FnOnce(&[NodeEndpoint<'_>])) {
        let brokers = core.on_listener(request, core.brokers());
        let named = brokers.iter().filter(|it| self.brokers.contains(&it.id));
        let endpoints = named.map(|broker| NodeEndpoint {
            node_id: broker.id,
            host: &broker.host,
            port: broker.port,
            rack: broker.rack.as_deref(),
        });
        write(&endpoints.collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use highwater_store::StoreConfig;

    use super::*;
    use crate::test_shard::{TOPIC, TestShard};

    #[test]
    fn who_asks_the_wrong_node_is_told_the_right_one() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 2]);
        let (core, mut hints) = (&test.shard.core, Hints::default());
        let mut leader = |partition, error| {
            let leader = hints.leader(core, (TOPIC, "", partition), error);
            leader.map(|leader| leader.leader_id)
        };
        assert_eq!(leader(1, ErrorCode::KafkaStorageError), None);
        assert_eq!(
            leader(0, ErrorCode::NotLeaderOrFollower),
            None,
            "it is this one"
        );
        assert_eq!(leader(9, ErrorCode::NotLeaderOrFollower), None);
        assert_eq!(leader(1, ErrorCode::NotLeaderOrFollower), Some(2));
        assert_eq!(leader(1, ErrorCode::FencedLeaderEpoch), Some(2));
        assert_eq!(leader(1, ErrorCode::RequestTimedOut), Some(2));
        let request = Request {
            connection: highwater_port::ConnectionId(0),
            sequence: 0,
            api_key: highwater_wire::ApiKey::Produce,
            version: 13,
            correlation_id: 0,
        };
        hints.with_endpoints(core, &request, |endpoints| {
            let told = endpoints.iter().map(|it| (it.node_id, it.host, it.port));
            assert_eq!(told.collect::<Vec<_>>(), [(2, "127.0.0.2", 9092)]);
        });
    }
}
