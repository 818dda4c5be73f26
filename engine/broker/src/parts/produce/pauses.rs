//! Connections whose next produce request waits in its socket, because they have written to a partition
//! whose compaction is behind. Other connections are not affected.

use std::collections::BTreeMap;

use highwater_base::Now;
use highwater_port::{ConnectionId, Outbox};

use crate::base::message::Message;

#[derive(Debug, Default)]
struct Pause {
    until_ns: u64,
    /// A request waits, so the connection has to be resumed.
    is_deferred: bool,
}

/// The paused connections of a core. An entry lasts a few seconds at most.
#[derive(Debug, Default)]
pub(super) struct Pauses(BTreeMap<ConnectionId, Pause>);

impl Pauses {
    #[cold]
    pub fn extend(&mut self, connection: ConnectionId, until_ns: u64) {
        let pause = self.0.entry(connection).or_default();
        pause.until_ns = pause.until_ns.max(until_ns);
    }

    #[inline]
    pub fn contains(&self, connection: ConnectionId) -> bool {
        !self.0.is_empty() && self.0.contains_key(&connection)
    }

    /// A request was not taken. False if its connection is not paused.
    pub fn defer(&mut self, connection: ConnectionId) -> bool {
        let Some(pause) = self.0.get_mut(&connection) else {
            return false;
        };
        pause.is_deferred = true;
        true
    }

    /// Ends the pauses that are over. Returns when the next one is.
    pub fn expire(&mut self, now: Now, out: &mut Outbox<Message>) -> Option<u64> {
        self.0.retain(|connection, pause| {
            let is_over = now.reached(pause.until_ns);
            if is_over && pause.is_deferred {
                out.resume(*connection);
            }
            !is_over
        });
        self.0.values().map(|it| it.until_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use highwater_port::FrameVerdict;

    use crate::test_shard::batch;
    use crate::testing::TestNode;

    #[test]
    fn only_the_paused_connection_waits_and_is_resumed_in_time() {
        let mut node = TestNode::new(2, &[("orders", 2)]);
        let (paused, other) = (node.connect(0), node.connect(0));
        let records = batch(&[node.now.wall_ms], 10);
        // The core of partition 1 reports a pause with its result.
        node.hold_disk(1);
        node.produce(0, paused, 1, -1, &records);
        node.settle();
        let until_ns = node.now.plus_ms(100);
        for pending in node.shard(1).produces.pending.values_mut() {
            pending.results[0].paused_until_ns = until_ns;
        }
        node.release_disk(1);
        assert_eq!(node.produced(0, paused), [(0, 0)]);

        let is_deferred = |node: &mut TestNode, client| {
            matches!(
                node.produce(0, client, 0, -1, &records),
                FrameVerdict::Defer
            )
        };
        assert!(is_deferred(&mut node, paused) && !is_deferred(&mut node, other));
        node.pass_ms(99);
        assert_eq!(node.resumed(0), []);
        node.pass_ms(1);
        assert_eq!(node.resumed(0), [paused]);
        assert!(!is_deferred(&mut node, paused));
    }
}
