//! One node's part in the gossip: `foca`, its timers, and what the other nodes said of themselves.
//!
//! The metadata say who belongs to the cluster. What is heard from or of anybody else counts for nothing.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::time::Duration;

use foca::{
    AccumulatingRuntime, Codec, Config, Foca, Header, Message, PostcardCodec, State, Timer,
};
use highwater_base::{ClusterId, NodeId};
use rand_pcg::Pcg32;
use serde::{Deserialize, Serialize};

use crate::datagram::{self, Status};

/// How many nodes are asked to probe a node that is overdue.
const HELPERS_MAX: usize = 3;
/// Nodes of the cluster that are not known to be there are spoken to this often.
const ANNOUNCE_NS: u64 = 1_000_000_000;
/// With what is in front of it, a message fits any link.
const MESSAGE_BYTES_MAX: NonZero<usize> = NonZero::new(1_100).expect("not zero");
/// Who has heard of so many nodes that do not exist forgets all that it has heard.
const STRANGERS_MAX: usize = 64;

/// Who a node is to the others. It is another one when it has started again, or was taken for down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Identity {
    node: i32,
    /// The offset of its registration in the metadata log.
    registration: u64,
    renewals: u32,
}

impl Identity {
    fn of(node: NodeId, registration: u64) -> Identity {
        Identity {
            node: node.0,
            registration,
            renewals: 0,
        }
    }
}

impl foca::Identity for Identity {
    type Addr = i32;

    fn renew(&self) -> Option<Identity> {
        let renewals = self.renewals.checked_add(1)?;
        Some(Identity { renewals, ..*self })
    }

    fn addr(&self) -> i32 {
        self.node
    }

    fn win_addr_conflict(&self, other: &Identity) -> bool {
        self > other
    }
}

/// Whether a node is there, by what all nodes say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Alive,
    /// Some node has reached it neither by itself nor through others.
    Suspect,
    /// It has not refuted that in time.
    Down,
}

/// What is heard of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rumour {
    pub node: NodeId,
    pub liveness: Liveness,
    /// What it said to this node last.
    pub status: Option<Status>,
}

type Swim = Foca<Identity, PostcardCodec, Pcg32, foca::NoCustomBroadcast>;

/// One node is probed in each `period`, and through others if it has not answered after two fifths of it. A
/// node has five periods to refute a suspicion.
fn swim(me: Identity, period: Duration) -> Swim {
    let config = Config {
        probe_period: period,
        probe_rtt: period * 2 / 5,
        suspect_to_down_after: period * 5,
        remove_down_after: None,
        max_packet_size: MESSAGE_BYTES_MAX,
        notify_down_members: true,
        ..Config::simple()
    };
    Foca::new(
        me,
        config,
        Pcg32::new(me.registration, me.node as u64),
        PostcardCodec,
    )
}

/// See the module.
pub struct Gossip {
    cluster: ClusterId,
    swim: Swim,
    period: Duration,
    /// The messages of [`Gossip::probe`] that are not sent yet.
    probes: Vec<(Identity, Vec<u8>)>,
    wanted: AccumulatingRuntime<Identity>,
    /// By their moments, and the order in which they were set.
    timers: BTreeMap<(u64, u64), Timer<Identity>>,
    timers_set: u64,
    announce_at_ns: u64,
    /// The other nodes of the cluster.
    others: BTreeMap<NodeId, Option<Status>>,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_list().entries(self.rumours()).finish()
    }
}

impl Gossip {
    /// Of a process that has joined its cluster with the record at offset `registration`.
    #[must_use]
    pub fn new(cluster: ClusterId, node: NodeId, registration: u64, period: Duration) -> Gossip {
        Gossip {
            cluster,
            swim: swim(Identity::of(node, registration), period),
            period,
            probes: Vec::new(),
            wanted: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            timers_set: 0,
            announce_at_ns: 0,
            others: BTreeMap::new(),
        }
    }

    fn me(&self) -> NodeId {
        NodeId(self.swim.identity().node)
    }

    /// These nodes belong to the cluster from now on.
    pub fn know(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let others = nodes.filter(|node| *node != self.me());
        self.others = others
            .map(|node| (node, self.others.get(&node).copied().flatten()))
            .collect();
        self.announce_at_ns = 0;
    }

    /// A datagram has arrived; one that cannot be read counts as lost. Returns the node that has answered a
    /// probe with it, directly or through another node.
    pub fn receive(&mut self, now_ns: u64, bytes: &[u8]) -> Option<NodeId> {
        let (from, status, message) = datagram::decode(self.cluster, bytes)?;
        *self.others.get_mut(&from)? = Some(status);
        let _ = self.swim.handle_data(message, &mut self.wanted);
        self.set_timers(now_ns);
        if self.swim.iter_membership_state().len() > self.others.len() + STRANGERS_MAX {
            self.swim = swim(*self.swim.identity(), self.period);
            self.timers.clear();
        }
        let header: Header<Identity> = PostcardCodec.decode_header(message).ok()?;
        match header.message {
            Message::Ack(_) => Some(from),
            Message::ForwardedAck { origin, .. } => Some(NodeId(origin.node)),
            _ => None,
        }
    }

    /// Probes a node out of turn, directly and through others at once.
    pub fn probe(&mut self, node: NodeId) {
        let members = || self.swim.iter_members().map(|member| *member.id());
        let Some(target) = members().find(|it| it.node == node.0) else {
            return;
        };
        let probe_number = 0;
        let helpers = members().filter(|it| *it != target).take(HELPERS_MAX);
        let requests = helpers.map(|helper| {
            (
                helper,
                Message::PingReq {
                    target,
                    probe_number,
                },
            )
        });
        for (dst, message) in requests.chain([(target, Message::Ping(probe_number))]) {
            let (src, mut bytes) = (*self.swim.identity(), Vec::new());
            let header = Header {
                src,
                src_incarnation: 0,
                dst,
                message,
            };
            PostcardCodec
                .encode_header(&header, &mut bytes)
                .expect("a vector grows");
            self.probes.push((dst, bytes));
        }
    }

    /// This node has not run for so long, so it suspects nobody for that time (Lifeguard's local health).
    pub fn excuse(&mut self, stall_ns: u64) {
        let timers = std::mem::take(&mut self.timers).into_iter();
        self.timers = timers
            .map(|((at_ns, order), timer)| ((at_ns + stall_ns, order), timer))
            .collect();
    }

    /// Does what is due. What fails of it is a probe less.
    pub fn tick(&mut self, now_ns: u64) {
        while let Some(due) = self.timers.first_entry().filter(|it| it.key().0 <= now_ns) {
            let _ = self.swim.handle_timer(due.remove(), &mut self.wanted);
        }
        if now_ns >= self.announce_at_ns {
            self.announce_at_ns = now_ns + ANNOUNCE_NS;
            for node in self.others.keys() {
                if self.swim.iter_members().all(|it| it.id().node != node.0) {
                    let _ = self.swim.announce(Identity::of(*node, 0), &mut self.wanted);
                }
            }
        }
        self.set_timers(now_ns);
    }

    fn set_timers(&mut self, now_ns: u64) {
        while let Some((after, timer)) = self.wanted.to_schedule() {
            self.timers_set += 1;
            let at_ns = now_ns + after.as_nanos() as u64;
            self.timers.insert((at_ns, self.timers_set), timer);
        }
        // The list of members says as much.
        while self.wanted.to_notify().is_some() {}
    }

    /// When [`Gossip::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> u64 {
        let timer_ns = self.timers.keys().next().map_or(u64::MAX, |it| it.0);
        timer_ns.min(self.announce_at_ns)
    }

    /// The next datagram to send, and to whom; `status` is this node's.
    pub fn take_datagram(&mut self, status: Status) -> Option<(NodeId, Vec<u8>)> {
        let (to, message) = self
            .probes
            .pop()
            .or_else(|| self.wanted.to_send().map(|(to, it)| (to, it.to_vec())))?;
        Some((
            NodeId(to.node),
            datagram::encode(self.cluster, self.me(), status, &message),
        ))
    }

    /// The other nodes of the cluster of which anything was heard.
    pub fn rumours(&self) -> impl Iterator<Item = Rumour> {
        self.swim.iter_membership_state().filter_map(|member| {
            let node = NodeId(member.id().node);
            let liveness = match member.state() {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspect,
                State::Down => Liveness::Down,
            };
            let status = *self.others.get(&node)?;
            Some(Rumour {
                node,
                liveness,
                status,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Offset;
    use highwater_base::prng::Prng;

    use super::*;

    struct Three {
        now_ns: u64,
        nodes: [Gossip; 3],
        /// The nodes that have answered the first one.
        answered: Vec<NodeId>,
    }

    impl Three {
        fn new() -> Three {
            let mut nodes = [0, 1, 2].map(|node| {
                Gossip::new(
                    ClusterId([1; 16]),
                    NodeId(node),
                    1,
                    Duration::from_millis(200),
                )
            });
            nodes.iter_mut().for_each(|it| it.know((0..3).map(NodeId)));
            let mut three = Three {
                now_ns: 0,
                nodes,
                answered: Vec::new(),
            };
            three.pass_seconds(1, |_, _| true);
            three
        }

        /// `arrives` is told both ends of each datagram, and may change it.
        fn pass_seconds(
            &mut self,
            seconds: u64,
            mut arrives: impl FnMut([usize; 2], &mut [u8]) -> bool,
        ) {
            for from in (0..3).cycle().take(seconds as usize * 200) {
                self.now_ns += 5_000_000;
                self.nodes[from].tick(self.now_ns);
                let status = Status {
                    applied: Offset(7),
                    stalled_cores: from as u16,
                };
                while let Some((to, mut bytes)) = self.nodes[from].take_datagram(status) {
                    let to = to.0 as usize;
                    if to < 3 && arrives([from, to], &mut bytes) {
                        let answered = self.nodes[to].receive(self.now_ns, &bytes);
                        self.answered.extend(answered.filter(|_| to == 0));
                    }
                }
            }
        }

        /// What the first has heard of the last.
        fn rumour(&self) -> Rumour {
            let mut rumours = self.nodes[0].rumours();
            rumours
                .find(|it| it.node == NodeId(2))
                .expect("it was heard of")
        }
    }

    #[test]
    fn a_node_that_nobody_reaches_is_down_until_it_is_back() {
        let mut three = Three::new();
        assert_eq!(
            three.rumour().status,
            Some(Status {
                applied: Offset(7),
                stalled_cores: 2
            })
        );
        three.pass_seconds(2, |ends, _| !ends.contains(&2));
        assert_eq!(three.rumour().liveness, Liveness::Down);
        three.pass_seconds(4, |_, _| true);
        assert_eq!(three.rumour().liveness, Liveness::Alive);
    }

    #[test]
    fn a_node_that_others_reach_is_alive() {
        let mut three = Three::new();
        three.pass_seconds(20, |ends, _| ends.contains(&1));
        assert_eq!(three.rumour().liveness, Liveness::Alive);
    }

    #[test]
    fn false_datagrams_take_bounded_memory() {
        let (mut three, mut prng) = (Three::new(), Prng::new(1));
        three.pass_seconds(3_000, |_, bytes| {
            bytes[prng.below(bytes.len() as u64) as usize] = prng.next_u64() as u8;
            true
        });
        for node in &three.nodes {
            assert!(node.swim.iter_membership_state().len() <= 2 + STRANGERS_MAX);
            assert!(node.rumours().count() <= 2);
        }
    }

    #[test]
    fn a_probe_is_answered_through_another_node_and_only_by_a_round_trip() {
        let answers = |arrives: fn([usize; 2]) -> bool| {
            let mut three = Three::new();
            // No regular probes from now on.
            three.nodes[0].excuse(u64::MAX / 2);
            three.answered.clear();
            three.nodes[0].probe(NodeId(2));
            three.pass_seconds(1, |ends, _| arrives(ends));
            three.answered.contains(&NodeId(2))
        };
        assert!(answers(|ends| ends.contains(&1)));
        assert!(!answers(|[_, to]| to != 2));
        assert!(!answers(|[from, _]| from != 2));
    }
}
