//! A member's part in discovery ([`highwater_gossip::discovery`]), and the names of other nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now};
use highwater_gossip::discovery::{Admission, Applicant, Body, Message, Verdict};
use highwater_meta::config::balancer::NodeMode;
use highwater_meta::config::cluster::peer_address;

use crate::core::Core;
use crate::owners::balancing::Balancing;
use crate::parts::context::Context;

const BEACON_MS: u64 = 500;

/// The `HOST:PORT` of a node: as it was configured if that is known, or else its IP address.
pub(crate) fn address_of(core: &Core, node: NodeId) -> Option<String> {
    let founder = core
        .founders
        .iter()
        .find(|it| it.node_id == node.0)
        .map(|it| &it.address[..]);
    let registered = core
        .image
        .cluster
        .node(node)
        .map(|it| it.registration.address);
    let voter = || Some(core.control()?.voters().voter(node)?.address);
    match (core.image.peer_name(node), registered) {
        (Some(name), _) => peer_address(name),
        (None, Some(address)) if founder.is_none_or(|it| it.parse::<SocketAddr>().is_ok()) => {
            Some(address.to_string())
        }
        (None, _) => founder
            .and_then(peer_address)
            .or_else(|| Some(voter()?.to_string())),
    }
}

/// Passes the names of other nodes, the mode of this one, and who may be linked, from the metadata to the
/// replicator.
pub(crate) fn follow_nodes(core: &mut Core, now: Now) {
    let me = core.node_id();
    let Some(replicator) = &mut core.replicator else {
        return;
    };
    replicator.set_maintenance(core.image.mode_of(me) == NodeMode::Maintenance);

    let is_exposed = core.image.exposes_peer_port(&core.node.config);
    let members = core.image.cluster.nodes().map(|it| it.incarnation.node);
    replicator
        .links()
        .restrict_to(is_exposed.then(|| members.collect()));

    let registered = core
        .image
        .cluster
        .nodes()
        .map(|it| (it.incarnation.node, None));
    let founders = core
        .founders
        .iter()
        .map(|it| (NodeId(it.node_id), Some(&it.address[..])));
    for (node, formatted) in registered.chain(founders) {
        if let Some(name) = core.image.peer_name(node).or(formatted) {
            replicator.links().know_name(now, node, name);
        }
    }
}

/// While core 0 misses a node, it tells the seeds that it exists. Empty seeds then found no second cluster,
/// and a seed that has lost track of this node learns its address. A seed that is no member, as after
/// `cluster recover`, is always told.
#[derive(Debug, Default)]
pub(crate) struct Beacons {
    at_ns: u64,
    /// The seeds that are being looked up.
    pending: BTreeSet<String>,
}

impl Beacons {
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let Some(control) = cx.core.control().filter(|_| cx.now.reached(self.at_ns)) else {
            return;
        };
        self.at_ns = cx.now.plus_ms(BEACON_MS);
        let registered = cx.core.image.cluster.nodes().map(|it| it.incarnation.node);
        let mut members = registered.chain(control.voters().voters.iter().map(|it| it.node));
        let mut seeds = cx.core.node.config.seed_addresses();
        if !seeds.is_empty() && members.all(|it| cx.core.is_up(it.0)) {
            for node in cx.core.image.cluster.nodes() {
                let address = address_of(cx.core, node.incarnation.node);
                seeds.retain(|seed| Some(seed) != address.as_ref() && !mutant("B74"));
            }
        }
        drop(members);
        for seed in seeds {
            if let Ok(address) = seed.parse() {
                send_beacon(cx, address);
            } else if self.pending.insert(seed.clone()) {
                cx.out.resolve(seed);
            }
        }
    }

    pub fn resolved(&mut self, cx: &mut Context<'_>, name: &str, addresses: &[SocketAddr]) {
        if self.pending.remove(name) {
            addresses.iter().for_each(|it| send_beacon(cx, *it));
        }
    }
}

fn send_beacon(cx: &mut Context<'_>, to: SocketAddr) {
    send(
        cx,
        to,
        Body::Beacon {
            cluster: cx.core.node.cluster_id.0,
            node: cx.core.node_id().0,
        },
    );
}

fn send(cx: &mut Context<'_>, to: SocketAddr, body: Body) {
    let cluster_name = cx.core.node.config.cluster_name.clone();
    cx.out
        .send_datagram(to, Message { cluster_name, body }.encode());
}

/// Handles a message on core 0. Only the active controller has `balancing`.
pub(crate) fn receive(
    cx: &mut Context<'_>,
    balancing: Option<&mut Balancing>,
    from: SocketAddr,
    message: Message,
) {
    let (id, name) = (cx.core.node.cluster_id, &cx.core.node.config.cluster_name);
    match message.body {
        Body::Probe {
            round,
            applicant,
            cluster,
        } => {
            let is_meant = !name.is_empty()
                && message.cluster_name == *name
                && cluster.is_none_or(|it| it == id.0);
            let verdict = match is_meant {
                true => judge(cx, balancing, applicant),
                false => Verdict::Wait(format!(
                    "a seed belongs to cluster {id}; check cluster_id and seeds"
                )),
            };
            send(cx, from, Body::Member { round, verdict });
        }
        Body::Beacon { cluster, node } if cluster == id.0 && !cx.core.is_up(node) => {
            cx.core
                .replicator_mut()
                .links()
                .redirect(cx.now, NodeId(node), from);
        }
        Body::Beacon { .. } | Body::Empty { .. } | Body::Member { .. } => {}
    }
}

fn judge(cx: &mut Context<'_>, balancing: Option<&mut Balancing>, applicant: Applicant) -> Verdict {
    // Nothing shows whether the applicant is one of the operator's nodes.
    if cx.core.image.exposes_peer_port(&cx.core.node.config) && !mutant("A86") {
        let why = "the cluster admits no node while its clients need credentials and its peers do not. Set \
                   peer_tls on its members first (docs/security.md)";
        return Verdict::Wait(why.to_owned());
    }

    let mut founders = cx
        .core
        .founders
        .iter()
        .filter(|it| it.address == applicant.address);
    if let Some(founder) = founders.find(|it| it.disk == Some(applicant.disk) || mutant("B62")) {
        let (cluster, voters) = (cx.core.node.cluster_id.0, cx.core.founders.clone());
        return Verdict::Admit(Admission {
            cluster,
            node: founder.node_id,
            voters,
        });
    } else if let Some(balancing) = balancing {
        return balancing.applicants.hear(cx.core, cx.now, applicant);
    }
    let replicator = cx.core.replicator_mut();
    let controller = replicator
        .controller()
        .filter(|it| replicator.links().reaches(*it));
    let why = match controller.and_then(|it| replicator.links().address(it)) {
        Some(address) => return Verdict::Ask(address),
        None if replicator.is_controller() => "the controller is starting or stopping",
        None => {
            "the cluster exists, but has no controller. Start its other nodes; if most of them have lost \
                 their disks, see `highwater cluster recover`"
        }
    };
    Verdict::Wait(why.to_owned())
}
