//! Where clients are sent. `view` tracks the other nodes, `leaders` derives leaders and replicas from it,
//! and `hints` names the leader in an error response.
//!
//! [`Routing`] holds Metadata requests briefly, because a client often notices the loss of a leader before
//! this node does: a killed process closes its connections one by one. So the node first pings the others.
//! If one is lost, the response waits a limited time for the new leaders; otherwise librdkafka would ask
//! again only a second later. Other requests of the connection do not wait.

use std::collections::BTreeMap;

use highwater_base::{NodeId, Now};
use highwater_replication::Contact;

use crate::base::request::{Arrived, HeldRequest};
use crate::core::Core;
use crate::parts::context::Context;

/// How long after the loss of a node its partitions are expected to get leaders.
const ELECTION_MS: u64 = 400;
/// How long other nodes have to say that they are there. A process takes a while to end.
const PING_MS: u64 = 100;
/// Bytes of requests that are held at most; further ones are answered at once.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Whether a request names a partition without a leader. `None` if it names too many to check.
type LacksLeader = fn(&Core, &HeldRequest) -> Option<bool>;

/// A request, and how its API looks at it.
#[derive(Debug)]
struct Held {
    request: HeldRequest,
    bytes: usize,
    /// What the other nodes have to answer first, and when it goes on without them.
    question: u64,
    answers_until_ns: u64,
    is_answered: bool,
    lacks_leader: LacksLeader,
    respond: fn(&mut Context<'_>, &HeldRequest),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// New leaders are expected until then.
    until_ns: u64,
    /// The same for the last node that has registered a new process.
    restart_until_ns: u64,
    held: Vec<Held>,
    held_bytes: usize,
    /// The last question to the other nodes, and what each has answered.
    asked: u64,
    answered: BTreeMap<NodeId, u64>,
    /// Something has happened that may let requests go.
    has_news: bool,
    /// The metadata that the requests were last held against.
    seen: u64,
}

impl Routing {
    /// A node was lost.
    fn expect_leaders(&mut self, now: Now) {
        self.until_ns = now.plus_ms(ELECTION_MS);
        self.has_news = true;
    }

    /// A node has registered. The partitions that its previous process led are about to get leaders.
    pub fn registered(&mut self, now: Now) {
        self.expect_leaders(now);
        self.restart_until_ns = self.until_ns;
    }

    /// Whether any partition may be about to get a leader. After a restart only a scan could rule that out.
    fn is_electing(&self, core: &Core, now: Now) -> bool {
        let mut lost = core.cluster.iter().flat_map(|view| view.lost.keys());
        !now.reached(self.restart_until_ns)
            || lost.any(|node| core.image.cluster.leads_replaceably(*node))
    }

    /// This node will not hear of any.
    pub fn stop_expecting(&mut self) {
        self.until_ns = 0;
        self.has_news = true;
    }

    /// A node is there, or was when it got this question.
    pub fn answered(&mut self, node: NodeId, question: u64) {
        self.answered.insert(node, question);
        self.has_news = true;
    }

    /// A question for the other nodes, if somebody waits for the answers.
    fn take_question(&mut self) -> Option<u64> {
        let is_new = self.held.last().is_some_and(|it| it.question > self.asked);
        is_new.then(|| {
            self.asked += 1;
            self.asked
        })
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        let deadlines = self.held.iter().map(|held| match held.is_answered {
            true => self.until_ns,
            false => held.answers_until_ns,
        });
        deadlines.min()
    }

    /// This core has lost its last link to a node.
    pub fn lost(&mut self, cx: &mut Context<'_>, node: NodeId) {
        cx.core.cluster_view().lose(cx.now, node);
        if !cx.core.is_isolated() {
            self.expect_leaders(cx.now);
        }
    }

    /// This node's contact with its cluster has changed.
    pub fn set_contact(&mut self, cx: &mut Context<'_>, contact: Contact) {
        let core = cx.core.id.0;
        match contact {
            // Every founding passes through these states.
            Contact::Detached | Contact::Isolated if cx.core.is_joining() => {
                tracing::info!(
                    core,
                    "this node waits for a majority of the voters and a controller"
                );
            }
            Contact::Isolated => tracing::warn!(
                core,
                "this node is cut off from its cluster (network partition) and redirects clients"
            ),
            Contact::Detached => {
                tracing::warn!(
                    core,
                    "this node reaches no controller; leaders that can commit go on"
                );
            }
            Contact::Attached => tracing::info!(core, "this node is back in its cluster"),
        }
        cx.core.cluster_view().is_isolated = contact == Contact::Isolated;
        if contact != Contact::Detached {
            self.stop_expecting();
        }
    }

    /// Keeps a request for leaders until it is known who is there. True when it is kept, and will be
    /// answered.
    pub fn await_leaders(
        &mut self,
        cx: &mut Context<'_>,
        arrived: &Arrived<'_>,
        lacks_leader: LacksLeader,
        respond: fn(&mut Context<'_>, &HeldRequest),
    ) -> bool {
        let Some(view) = &cx.core.cluster else {
            return false;
        };
        let (now, bytes) = (cx.now, arrived.body().len());
        let has_no_peers = view.others().next().is_none() && now.reached(self.until_ns);
        if view.is_isolated || has_no_peers || self.held_bytes + bytes > HELD_BYTES_MAX {
            return false;
        }
        let connection = cx.core.connections.get_mut(arrived.request.connection);
        let connection = connection.expect("the request came on it just now");
        connection.change_nothing(arrived.request.sequence);
        self.held_bytes += bytes;
        self.has_news = true;
        self.held.push(Held {
            request: arrived.hold(),
            bytes,
            question: self.asked + 1,
            answers_until_ns: now.plus_ms(PING_MS),
            is_answered: false,
            lacks_leader,
            respond,
        });
        true
    }

    /// Pings the other nodes if a request waits for that, and logs the changes of the view.
    pub fn ping(&mut self, cx: &mut Context<'_>) {
        if let Some(question) = self.take_question() {
            cx.replicate(|replicator, _| replicator.ask(question));
        }
        let core = cx.core.id.0;
        cx.core
            .cluster_view()
            .report_changes(|node, is_up| match is_up {
                true => tracing::info!(node = node.0, core, "node reached"),
                false => tracing::warn!(node = node.0, core, "node lost"),
            });
    }

    /// Responds to the requests whose partitions have reachable leaders, and to those that time out.
    pub fn respond(&mut self, cx: &mut Context<'_>) {
        let (now, core) = (cx.now, &*cx.core);
        let is_due = self.deadline_ns().is_some_and(|at| now.reached(at));
        let has_news = std::mem::take(&mut self.has_news) | is_due;
        if self.held.is_empty() || !has_news && self.seen == core.image.version() {
            return;
        }
        self.seen = core.image.version();
        let view = core.cluster.as_ref();
        let view = view.expect("only a member of a cluster holds requests");
        let others = view.others().map(|node| self.answered.get(&node));
        let answered = others.map(|it| it.copied().unwrap_or(0)).min();
        let expects_leaders = !now.reached(self.until_ns);
        for mut held in std::mem::take(&mut self.held) {
            held.is_answered |= answered.is_none_or(|answered| answered >= held.question)
                || now.reached(held.answers_until_ns);
            // A long request very likely names a partition of every node.
            let waits = expects_leaders
                && (held.lacks_leader)(cx.core, &held.request)
                    .unwrap_or_else(|| self.is_electing(cx.core, now));
            if !held.is_answered || waits {
                self.held.push(held);
                continue;
            }
            self.held_bytes -= held.bytes;
            (held.respond)(cx, &held.request);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_port::MemoryHost;
    use highwater_store::StoreConfig;
    use highwater_wire::ApiKey;

    use super::*;
    use crate::base::cluster_view::ClusterView;
    use crate::shard::Shard;
    use crate::test_shard::TestShard;
    use crate::testing::TestNode;

    const VERSION: i16 = 4;
    /// Asks for one topic, and creates none.
    const BODY: &[u8] = b"\0\0\0\x01\0\x06orders\0";

    /// librdkafka was told of a leader that had just been killed, and asked again a second later.
    #[test]
    fn who_asks_for_leaders_is_answered_when_the_others_have_said_that_they_are_there() {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let (client, other) = (node.connect(0), NodeId(2));
        let mut view = ClusterView::new(NodeId(1));
        view.reach(other);
        node.shard(0).core.cluster = Some(view);
        let mut answers = |asks: bool, happens: &dyn Fn(&mut Shard, Now)| {
            if asks {
                node.request(0, client, ApiKey::Metadata, VERSION, BODY);
            }
            node.settle();
            let MemoryHost { service, out, .. } = &mut node.cores[0].host;
            let question = service.owners.routing.take_question();
            happens(service, node.now);
            let (owners, mut cx) = service.split(node.now, out);
            owners.routing.respond(&mut cx);
            node.settle();
            let answers = node.answers(0, client, ApiKey::Metadata, VERSION);
            (question, answers.len())
        };
        assert_eq!(answers(true, &|_, _| {}), (Some(1), 0));
        assert_eq!(answers(true, &|_, _| {}), (Some(2), 0));
        let answered =
            |question| move |it: &mut Shard, _| it.owners.routing.answered(other, question);
        assert_eq!(answers(false, &answered(1)), (None, 1));
        let is_lost = |shard: &mut Shard, now| {
            shard.core.cluster_view().lose(now, other);
            shard.owners.routing.expect_leaders(now);
        };
        assert_eq!(answers(false, &is_lost), (None, 0), "others lead soon");
        let is_late = |shard: &mut Shard, _| shard.owners.routing.stop_expecting();
        assert_eq!(answers(false, &is_late), (None, 1));
    }

    #[test]
    fn a_long_request_waits_after_a_restart_and_while_a_lost_node_leads() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 2]);
        let (core, now) = (&mut test.shard.core, Now::default());
        let mut routing = Routing::default();

        core.cluster_view().lose(now, NodeId(3));
        assert!(!routing.is_electing(core, now), "it leads nothing");
        routing.registered(now);
        assert!(routing.is_electing(core, now));

        let later = Now {
            monotonic_ns: now.plus_ms(ELECTION_MS),
            ..now
        };
        assert!(!routing.is_electing(core, later));
        core.cluster_view().lose(later, NodeId(2));
        assert!(routing.is_electing(core, later));
    }
}
