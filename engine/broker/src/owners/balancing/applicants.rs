//! Admits nodes on empty disks. The metadata log first reserves an id for the disk, so no two controllers
//! give one id to two nodes.
//!
//! An applicant at the address of a member that is down replaces it. The member loses its replicas, its
//! vote and its registration, in this order, and only then is the applicant admitted, as a new node with
//! the same id. The replacement stops where it is if the applicant falls silent or the member returns.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now};
use highwater_consensus::Incarnation;
use highwater_gossip::discovery::{Admission, Applicant, VOTERS_MAX, Verdict, Voter};
use highwater_meta::MetadataRecord;
use highwater_meta::config::balancer::NodeMode;

use super::is_up;
use super::survey::Findings;
use crate::core::Core;
use crate::owners::cluster::discovery::address_of;

/// Further applicants wait.
const APPLICANTS_MAX: usize = 64;
/// Reserved ids, those of members included.
const RESERVATIONS_MAX: usize = 4096;
/// An applicant is forgotten after this silence.
const SILENCE_MS: u64 = 1_000;
/// An applicant takes the id of another disk only after so many node timeouts. By then a stray datagram
/// has been forgotten, and a registration of that disk has arrived or is lost with its link.
const INSIST_TIMEOUTS: u64 = 3;

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Checking,
    Replacing(NodeId, Option<String>),
    Rejected(String),
}

#[derive(Debug)]
struct Application {
    applicant: Applicant,
    since: Now,
    heard: Now,
    stage: Stage,
}

/// By their disks.
#[derive(Debug, Default)]
pub(crate) struct Applicants(BTreeMap<[u8; 16], Application>);

/// The nodes that are registered or vote.
fn members(core: &Core) -> impl Iterator<Item = NodeId> {
    let voters = core
        .control()
        .into_iter()
        .flat_map(|it| &it.voters().voters);
    core.image
        .cluster
        .nodes()
        .map(|it| it.incarnation.node)
        .chain(voters.map(|it| it.node))
}

fn used_ids(core: &Core) -> impl Iterator<Item = NodeId> {
    members(core).chain(core.image.admitted().map(|it| NodeId(it.0)))
}

fn reservation(node: NodeId, applicant: &Applicant) -> MetadataRecord {
    tracing::info!(
        node = node.0,
        address = applicant.address,
        "admitting a node with an empty disk"
    );
    MetadataRecord::NodeAdmitted {
        node_id: node.0,
        disk_id: applicant.disk,
        address: applicant.address.clone(),
    }
}

/// The id that an applicant may start with now.
fn granted_id(core: &Core, applicant: &Applicant) -> Option<i32> {
    let mut reserved = core
        .image
        .admitted()
        .filter(|it| (it.1, it.2) == (applicant.disk, &applicant.address));
    let (id, ..) = reserved.find(|it| applicant.node.is_none_or(|wanted| wanted == it.0))?;
    members(core).all(|it| it.0 != id).then_some(id)
}

/// The configured id, or that of the address, or of a node that an operator replaces, or a new one.
fn choose_id(core: &Core, applicant: &Applicant, findings: &Findings) -> NodeId {
    let seeds = core.node.config.seed_addresses();
    let of_address =
        used_ids(core).find(|it| address_of(core, *it).as_ref() == Some(&applicant.address));
    let replaced = members(core).find(|it| core.image.mode_of(*it) == NodeMode::Replacing);
    let of_seed = seeds
        .iter()
        .position(|it| *it == applicant.address)
        .map(|at| at as i32 + 1);
    let new = of_seed
        .into_iter()
        .chain(seeds.len() as i32 + 1..)
        .map(NodeId);
    let free = findings
        .vacancies
        .iter()
        .copied()
        .chain(new)
        .find(|id| used_ids(core).all(|it| it != *id));
    applicant
        .node
        .map(NodeId)
        .or(of_address)
        .or(replaced)
        .or(free)
        .expect("the range is endless")
}

/// Why an applicant cannot have the id of a member.
fn conflict(core: &Core, now: Now, applicant: &Applicant, node: NodeId) -> Option<String> {
    let (id, address) = (node.0, address_of(core, node).unwrap_or_default());
    if is_up(core, now, node) {
        return Some(format!(
            "node {id} is running at {address}; give the new node another node_id or peer_address"
        ));
    }
    let is_meant = address == applicant.address || core.image.mode_of(node) == NodeMode::Replacing;
    (!is_meant && !mutant("B61")).then(|| format!(
        "node_id {id} belongs to the node at {address}. Choose another; or, if that node is lost, run \
         `highwater cluster replace {id}`"
    ))
}

fn blockage(node: NodeId, findings: &Findings) -> Option<String> {
    let (topic, partition) = findings.blockers.first()?;
    Some(format!(
        "the former disk of node {0} may have the only copy of records, in {topic}-{partition} for one. \
         Mount that disk; or give the records up with `highwater cluster replace {0} --accept-loss`",
        node.0
    ))
}

impl Applicants {
    /// Handles a probe.
    pub fn hear(&mut self, core: &Core, now: Now, applicant: Applicant) -> Verdict {
        if let Some(node) = granted_id(core, &applicant) {
            self.0.remove(&applicant.disk);
            let mut voters = core
                .control()
                .map(|it| it.voters().nodes())
                .unwrap_or_default();
            voters.sort_by_key(|it| !core.is_up(it.0));
            let voter = |it: &NodeId| {
                Some(Voter {
                    node_id: it.0,
                    address: address_of(core, *it)?,
                    disk: None,
                })
            };
            let voters = voters.iter().filter_map(voter).take(VOTERS_MAX).collect();
            return Verdict::Admit(Admission {
                cluster: core.node.cluster_id.0,
                node,
                voters,
            });
        } else if self.0.len() >= APPLICANTS_MAX && !self.0.contains_key(&applicant.disk) {
            return Verdict::Wait(format!("{APPLICANTS_MAX} other nodes are joining"));
        }
        let new = Application {
            applicant: applicant.clone(),
            since: now,
            heard: now,
            stage: Stage::Checking,
        };
        let known = self.0.entry(applicant.disk).or_insert(new);
        (known.applicant, known.heard) = (applicant, now);
        Verdict::Wait(match &known.stage {
            Stage::Checking => "the controller is admitting this node".to_owned(),
            Stage::Replacing(node, None) => format!(
                "this node replaces node {}, whose lost replicas the cluster removes first",
                node.0
            ),
            Stage::Replacing(_, Some(why)) | Stage::Rejected(why) => why.clone(),
        })
    }

    fn successor(&self, node: NodeId) -> Option<&Application> {
        self.0
            .values()
            .find(|it| matches!(it.stage, Stage::Replacing(replaced, _) if replaced == node))
    }

    pub(super) fn replaces(&self, node: NodeId) -> bool {
        self.successor(node).is_some()
    }

    pub(super) fn rejections(&self) -> impl Iterator<Item = String> {
        self.0.values().filter_map(|it| match &it.stage {
            Stage::Replacing(_, Some(why)) | Stage::Rejected(why) => Some(format!(
                "the empty node at {} cannot join: {why}",
                it.applicant.address
            )),
            Stage::Checking | Stage::Replacing(_, None) => None,
        })
    }

    /// Decides on every applicant, and reserves one id at most.
    pub(super) fn step(
        &mut self,
        core: &mut Core,
        now: Now,
        findings: &Findings,
        records: &mut Vec<MetadataRecord>,
    ) {
        self.0.retain(|_, it| {
            !now.reached(it.heard.plus_ms(SILENCE_MS)) && granted_id(core, &it.applicant).is_none()
        });
        let insist_ms = INSIST_TIMEOUTS * core.node.config.node_timeout_ms as u64;
        for Application {
            applicant,
            since,
            heard,
            stage,
        } in self.0.values_mut()
        {
            let node = choose_id(core, applicant, findings);
            let is_member = members(core).any(|it| it == node);
            if !is_member && *stage != Stage::Checking {
                // Another applicant has just got the id, and needs time to register.
                *since = now;
            }
            *stage = Stage::Checking;
            if used_ids(core).any(|it| it == node) && !heard.reached(since.plus_ms(insist_ms)) {
                continue;
            } else if is_member {
                *stage = conflict(core, now, applicant, node).map_or_else(
                    || Stage::Replacing(node, blockage(node, findings)),
                    Stage::Rejected,
                );
                if matches!(stage, Stage::Replacing(..)) && core.image.cluster.node(node).is_none()
                {
                    // A founder that has never registered has only its vote to lose.
                    core.replicator_mut().release(node);
                }
            } else if core.image.admitted().count() >= RESERVATIONS_MAX {
                *stage = Stage::Rejected(format!(
                    "{RESERVATIONS_MAX} ids are reserved; use `highwater cluster join`"
                ));
            } else if records.is_empty() && findings.is_current {
                records.push(reservation(node, applicant));
            }
        }
    }

    /// Removes a replaced node that has no replicas left: first from the voters, and then for good.
    pub(super) fn remove(
        &self,
        core: &mut Core,
        lost: Incarnation,
        records: &mut Vec<MetadataRecord>,
    ) {
        if core
            .control()
            .is_some_and(|it| it.voters().voter(lost.node).is_some())
        {
            return core.replicator_mut().release(lost.node);
        }
        tracing::warn!(
            node = lost.node.0,
            "removing a node whose disk is lost; its replacement is refilled"
        );
        records.extend(core.image.removal(lost));
        records.extend(
            self.successor(lost.node)
                .map(|it| reservation(lost.node, &it.applicant)),
        );
    }
}
