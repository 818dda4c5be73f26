//! A node on an empty disk probes the seeds until a member admits it, or until it may found the cluster.
//!
//! Only the first seed founds, and only when *all* seeds have been empty for a while and none has met a
//! member. It chooses a new cluster id, formats its directory, and as a member admits the other founders by
//! their disk ids. A founder that loses its disk is therefore never a founder again.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use highwater_base::crc::crc32c;
use highwater_base::mutants::mutant;

use crate::discovery::{Admission, Applicant, Body, Message, VOTERS_MAX, Verdict, Voter};

/// The time between two calls of [`Seeker::next_round`].
pub const ROUND_MS: u64 = 100;
/// A response counts for so many rounds.
const VALID_ROUNDS: u64 = 10;
/// The seeds must be empty for so many rounds, in which a member that is no seed sends several beacons.
const LISTEN_ROUNDS: u64 = 20;
/// Members that are probed beside the seeds.
const LEADS_MAX: usize = 4;

/// What a node knows before it has a cluster.
#[derive(Clone, Debug)]
pub struct Start {
    pub cluster_name: String,
    /// With a configured id the node joins only that cluster, and founds none.
    pub cluster: Option<[u8; 16]>,
    pub seeds: Vec<String>,
    pub me: Applicant,
    /// Random. It is used if this node founds the cluster.
    pub new_cluster: [u8; 16],
}

/// See the module.
#[derive(Debug)]
pub struct Seeker {
    start: Start,
    round: u64,
    /// By position: the seeds that are empty, and the round in which they said so.
    empty: BTreeMap<usize, (u64, Applicant)>,
    quiet_rounds: u64,
    has_met_member: bool,
    leads: Vec<SocketAddr>,
    /// The latest reason to wait that another node has shown, and its round.
    obstacle: Option<(u64, String)>,
    admission: Option<Admission>,
}

impl Seeker {
    #[must_use]
    pub fn new(start: Start) -> Seeker {
        Seeker {
            // No response to an earlier process counts.
            round: u64::from(crc32c(&start.new_cluster)) << 31,
            start,
            empty: BTreeMap::new(),
            quiet_rounds: 0,
            has_met_member: false,
            leads: Vec::new(),
            obstacle: None,
            admission: None,
        }
    }

    /// The result. The node then formats its directory, and uses the seeker no more.
    #[must_use]
    pub fn admission(&self) -> Option<&Admission> {
        self.admission.as_ref()
    }

    /// Returns a probe for the seeds, and the other nodes that get it too.
    pub fn next_round(&mut self) -> (Vec<u8>, &[SocketAddr]) {
        self.round += 1;
        let round = self.round;
        self.note_empty(round, self.start.me.clone());
        self.empty.retain(|_, it| it.0 + VALID_ROUNDS > round);
        self.obstacle.take_if(|it| it.0 + VALID_ROUNDS <= round);
        let are_empty = self.empty.len() == self.start.seeds.len() || mutant("C30");
        let is_first = self.start.seeds.first() == Some(&self.start.me.address);
        self.quiet_rounds = if are_empty && is_first && self.may_found() {
            self.quiet_rounds + 1
        } else {
            0
        };
        if self.quiet_rounds >= LISTEN_ROUNDS {
            self.found();
        }
        let (applicant, cluster) = (self.start.me.clone(), self.start.cluster);
        (
            self.encode(Body::Probe {
                round,
                applicant,
                cluster,
            }),
            &self.leads,
        )
    }

    fn may_found(&self) -> bool {
        (!self.has_met_member || mutant("C31")) && self.start.cluster.is_none()
    }

    fn found(&mut self) {
        let count = if self.empty.len() >= VOTERS_MAX {
            VOTERS_MAX
        } else {
            1
        };
        let mut free = (1..).filter(|id| self.empty.values().all(|it| it.1.node != Some(*id)));
        let voters = Vec::from_iter(self.empty.values().take(count).map(|(_, it)| {
            Voter {
                node_id: it
                    .node
                    .or_else(|| free.next())
                    .expect("the range is endless"),
                address: it.address.clone(),
                disk: Some(it.disk),
            }
        }));
        let admission = Admission {
            cluster: self.start.new_cluster,
            node: voters[0].node_id,
            voters,
        };
        match admission.is_valid() {
            true => self.admission = Some(admission),
            false => self.wait(
                "two seeds have the same node_id; remove that key, or make it unique".to_owned(),
            ),
        }
    }

    /// Handles a datagram, and returns the response to its sender.
    pub fn receive(&mut self, from: SocketAddr, bytes: &[u8]) -> Option<Vec<u8>> {
        let Message { cluster_name, body } =
            Message::decode(bytes).filter(|_| self.admission.is_none())?;
        let checksum = crc32c(self.start.seeds.join(",").as_bytes());
        let is_recent = |round: u64| self.round.wrapping_sub(round) < VALID_ROUNDS || mutant("C32");
        match body {
            _ if cluster_name != self.start.cluster_name => self.wait(format!(
                "the node at {from} has the cluster_name {cluster_name:?}; give all nodes the same"
            )),
            Body::Probe { round, .. } => {
                let applicant = self.start.me.clone();
                return self.may_found().then(|| {
                    self.encode(Body::Empty {
                        round,
                        applicant,
                        seeds: checksum,
                    })
                });
            }
            Body::Empty { seeds, .. } if seeds != checksum => self.wait(format!(
                "the node at {from} has other seeds; give all nodes the same, in the same order"
            )),
            Body::Empty {
                round, applicant, ..
            } if is_recent(round) => self.note_empty(round, applicant),
            Body::Member { round, verdict } if is_recent(round) => {
                self.has_met_member = true;
                match verdict {
                    Verdict::Admit(admission) => self.admission = Some(admission),
                    Verdict::Ask(controller) => self.follow(controller),
                    Verdict::Wait(why) => self.wait(why),
                }
            }
            Body::Beacon { .. } => {
                self.has_met_member = true;
                self.follow(from);
            }
            Body::Empty { .. } | Body::Member { .. } => {}
        }
        None
    }

    /// What this node waits for, for its log.
    #[must_use]
    pub fn status(&self) -> String {
        let seeds = self.start.seeds.iter().enumerate();
        let silent = Vec::from_iter(
            seeds
                .filter(|it| !self.empty.contains_key(&it.0))
                .map(|it| &it.1[..]),
        );
        match &self.obstacle {
            Some((_, why)) => why.clone(),
            None if self.has_met_member => {
                "the cluster exists, but its controller does not respond. If all \
                its nodes were emptied on purpose, restart this one"
                    .to_owned()
            }
            None if !self.may_found() => {
                "no member responds, and cluster_id forbids a new cluster".to_owned()
            }
            None if silent.is_empty() => {
                "all seeds are empty, so the first founds the cluster".to_owned()
            }
            None => format!(
                "no response from {}. A new cluster needs all its seeds; start them, and allow UDP and TCP \
                 on their ports",
                silent.join(", ")
            ),
        }
    }

    fn note_empty(&mut self, round: u64, applicant: Applicant) {
        if let Some(at) = self
            .start
            .seeds
            .iter()
            .position(|it| *it == applicant.address)
        {
            self.empty.insert(at, (round, applicant));
        }
    }

    fn follow(&mut self, member: SocketAddr) {
        self.leads.retain(|it| *it != member);
        self.leads.insert(0, member);
        self.leads.truncate(LEADS_MAX);
    }

    fn wait(&mut self, why: String) {
        self.obstacle = Some((self.round, why));
    }

    fn encode(&self, body: Body) -> Vec<u8> {
        Message {
            cluster_name: self.start.cluster_name.clone(),
            body,
        }
        .encode()
    }
}
