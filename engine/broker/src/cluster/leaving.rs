//! A node that is to stop lets others lead first (Kafka's controlled shutdown).
//!
//! ```text
//! draining ─all are answered─▶ handing over ─others are elected─▶ listening ─they lead─▶ referring ─▶ stop
//! ```
//! New produce requests stay in their sockets until others lead, and those that were taken are committed
//! first. So no record is both stored and refused, and every refusal can name the new leader (KIP-951). One
//! that is named before it leads would refuse as well, and the client would back off for 200 ms.

use highwater_base::{NodeId, Now};

use crate::shard::{Shard, Stop};

/// Each step is given up after so long.
const DRAIN_MS: u64 = 300;
const HAND_OVER_MS: u64 = 1_200;
const LISTEN_MS: u64 = 100;
/// Clients are told for so long who leads, before they lose their connections.
const REFER_MS: u64 = 150;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    Draining,
    HandingOver,
    Listening,
    Referring,
}

impl Stop {
    /// Whether requests are taken, and other nodes heard.
    pub(crate) fn takes_part(self) -> bool {
        matches!(self, Stop::Serving | Stop::Leaving(..))
    }

    /// Whether produce requests wait for other leaders.
    pub(crate) fn holds_produces(self) -> bool {
        matches!(
            self,
            Stop::Leaving(
                Leaving::Draining | Leaving::HandingOver | Leaving::Listening,
                _
            )
        )
    }
}

impl Shard {
    /// The node is to stop. False when it has nothing to hand over.
    pub(crate) fn begin_to_leave(&mut self, now: Now) -> bool {
        let has_joined = self.member.as_ref().is_some_and(|it| it.has_joined());
        if has_joined {
            self.stop = Stop::Leaving(Leaving::Draining, now.plus_ms(DRAIN_MS));
        }
        has_joined
    }

    /// Goes on as far as it can. True when the store may stop.
    pub(crate) fn has_left(&mut self, now: Now) -> bool {
        while let Stop::Leaving(step, until_ns) = self.stop {
            let (is_late, me) = (now.reached(until_ns), NodeId(self.core.node.config.node_id));
            let is_relieved =
                !self.core.image.cluster.leads_replaceably(me) || self.core.is_isolated();
            self.stop = match step {
                Leaving::Draining if is_late || self.produces.pending_count() == 0 => {
                    self.member_mut().replicator.leave();
                    Stop::Leaving(Leaving::HandingOver, now.plus_ms(HAND_OVER_MS))
                }
                Leaving::HandingOver if is_late || is_relieved => {
                    Stop::Leaving(Leaving::Listening, now.plus_ms(LISTEN_MS))
                }
                Leaving::Listening
                    if is_late || self.member_mut().replicator.replicas().are_led() =>
                {
                    Stop::Leaving(Leaving::Referring, now.plus_ms(REFER_MS))
                }
                Leaving::Draining
                | Leaving::HandingOver
                | Leaving::Listening
                | Leaving::Referring => return is_late,
            };
        }
        false
    }
}
