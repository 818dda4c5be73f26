//! What a seed decides before its run begins. Whatever the plan leaves out is drawn as well, so that the
//! rest stays the same.
//!
//! The faults of a run stay inside the documented guarantees, and this file has the rules for that.

use clap::ValueEnum;
use highwater_base::prng::Prng;
use highwater_client::group::Assignor;
use highwater_sim_machines::network::Datagrams;

use crate::plan::{Kind, Plan, Profile};

/// Random faults last this long at most.
pub const FAULTS_MS_MAX: u64 = 4_000;
/// Where records expire, `retention.ms` is at most this.
const RETENTION_MS_MAX: u64 = 500;

/// A sequence of faults that random choice would take too long to find. See `world/situations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Situation {
    PausedFollowers,
    ResetReplica,
    LastingFullDisks,
    CorruptTail,
    CorruptMetadata,
    CorruptLeader,
    TwoEmptyDisks,
    OtherVoters,
    RestoredBackup,
    LostMajority,
}

impl Situation {
    fn corrupts(self) -> bool {
        use Situation::{CorruptLeader, CorruptMetadata, CorruptTail};
        matches!(self, CorruptTail | CorruptMetadata | CorruptLeader)
    }

    /// A run has no other fault of a disk's contents beside these.
    pub(crate) fn loses_disks(self) -> bool {
        matches!(self, Situation::RestoredBackup | Situation::LostMajority)
    }
}

/// What may happen to the disk of one node. The other nodes keep all their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFate {
    Intact,
    Corrupted,
    Lost,
}

/// How the topic is compacted. Everything is small or short, so that a run has many passes.
#[derive(Clone, Debug)]
pub struct Compacted {
    /// Of each partition.
    pub keys: u64,
    /// Whether its policy includes `delete`.
    pub deletes: bool,
    pub delete_retention_ms: i64,
    pub map_bytes: usize,
    /// Its other settings.
    pub settings: Vec<(&'static str, &'static str)>,
}

impl Compacted {
    fn draw(must_delete: bool, prng: &mut Prng) -> Compacted {
        let choices: [(&str, &[&str]); 5] = [
            ("segment.ms", &["20", "100", "300"]),
            ("min.cleanable.dirty.ratio", &["0", "0.1", "0.5"]),
            ("min.compaction.lag.ms", &["0", "0", "0", "150"]),
            ("max.compaction.lag.ms", &["200", "100000", "100000"]),
            (
                "compression.type",
                &["producer", "producer", "producer", "gzip", "snappy", "lz4"],
            ),
        ];
        Compacted {
            keys: pick(prng, &[3, 20, 60]),
            deletes: prng.chance(1, 3) || must_delete,
            delete_retention_ms: pick(prng, &[1, 100, 400, 1_500]),
            map_bytes: pick(prng, &[400, 64 << 10]),
            settings: Vec::from(choices.map(|(name, values)| (name, pick(prng, values)))),
        }
    }

    /// Its `cleanup.policy`.
    pub fn policy(&self) -> &'static str {
        if self.deletes {
            "compact,delete"
        } else {
            "compact"
        }
    }
}

/// What varies between worlds with transactions.
#[derive(Clone, Copy, Debug)]
pub struct Transactional {
    /// After so many transactions a producer's epochs run out.
    pub cycle: i16,
    /// Calls are lost, delayed and repeated instead of using the links.
    pub disturbs_calls: bool,
    /// The processors' output is.
    pub is_compacted: bool,
    /// The clients of `programs::jobs` run in place of those of transactions.
    pub has_jobs: bool,
}

impl Transactional {
    fn draw(has_jobs: bool, prng: &mut Prng) -> Transactional {
        Transactional {
            cycle: pick(prng, &[2, 10, 1000]),
            disturbs_calls: prng.chance(1, 2),
            is_compacted: prng.chance(1, 2) && !has_jobs,
            has_jobs,
        }
    }
}

/// How all topics are tiered.
#[derive(Clone, Copy, Debug)]
pub struct Tiered {
    pub local_bytes: i64,
    pub interval_ms: u64,
    /// Of the bucket's requests.
    pub failing_percent: u64,
}

/// What a run of the profile `endurance` has to overcome under load. See `world/endurance/strains`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strain {
    Faults,
    ThrottledMove,
    Garbage,
    Quarantine,
    Balancer,
}

/// The recovery command of such a run. See `world/endurance/recoveries`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    RestoreTopic,
    AcceptLoss,
    RecoverCluster,
    RecoverPartition,
    ReplaceNode,
}

/// What varies between runs of the profile `endurance`.
#[derive(Clone, Copy, Debug)]
pub struct Endurance {
    pub strain: Strain,
    pub command: Command,
}

impl Endurance {
    fn draw(nodes: usize, prng: &mut Prng) -> Endurance {
        use Command::{AcceptLoss, RecoverCluster, RecoverPartition, ReplaceNode, RestoreTopic};
        use Strain::{Balancer, Faults, Garbage, Quarantine, ThrottledMove};
        if nodes == 1 {
            Endurance {
                strain: pick(prng, &[Faults, Faults, Garbage]),
                command: pick(prng, &[RestoreTopic, AcceptLoss, AcceptLoss]),
            }
        } else {
            Endurance {
                strain: if nodes > 3 && prng.chance(1, 3) {
                    Balancer
                } else {
                    pick(prng, &[Faults, Faults, ThrottledMove, Garbage, Quarantine])
                },
                command: pick(prng, &[RecoverCluster, RecoverPartition, ReplaceNode]),
            }
        }
    }

    /// The number of keys in the compacted topic.
    pub fn keys(self) -> u64 {
        if self.strain == Strain::ThrottledMove {
            64
        } else {
            4
        }
    }
}

/// Where the nodes stand in a run of the profile `racks`.
#[derive(Clone, Debug)]
pub struct Racks {
    /// By machine: 0, 1 or 2.
    pub of_nodes: Vec<usize>,
    /// `leader.racks` of the topic.
    pub preferred: Vec<usize>,
    pub healing_delay_ms: u64,
}

impl Racks {
    /// Each of three racks has a node. Often all seeds share one.
    fn draw(nodes: usize, prng: &mut Prng) -> Racks {
        let seeds_share_rack = nodes >= 5 && prng.chance(1, 2);
        let of_nodes = loop {
            let rack = |node| {
                if node < 3 && seeds_share_rack {
                    0
                } else {
                    prng.below(3) as usize
                }
            };
            let drawn = Vec::from_iter((0..nodes).map(rack));
            if (0..3).all(|rack| drawn.contains(&rack)) {
                break drawn;
            }
        };
        Racks {
            of_nodes,
            preferred: pick(prng, &[vec![], vec![], vec![1], vec![2, 0]]),
            healing_delay_ms: pick(prng, &[1_000, 1_000, 2_000]),
        }
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Shape {
    pub nodes: usize,
    /// Machines after those of the nodes. They have no random faults, and only an operator starts them.
    pub spares: usize,
    /// The first nodes, with which the cluster is formatted. The others join it.
    pub founders: usize,
    pub partitions: i32,
    pub replication_factor: i16,
    pub offsets_partitions: u64,
    /// `retention.ms` of the topic.
    pub retention_ms: Option<i64>,
    /// The node with a short default retention.
    pub short_default: Option<usize>,
    /// Whether the scrubber runs all the time, so that it may find corruption before a reader does.
    pub scrubs: bool,
    /// The longest pause between two steps of a client.
    pub pace_ms: u64,
    pub clients: Vec<Kind>,
    pub assignors: Vec<Assignor>,
    /// How long random faults last, and the mean time between two.
    pub faults_ms: u64,
    pub gap_ms: u64,
    pub datagrams: Datagrams,
    /// A fast clock shortens the wait for an intact replica, so a run with wrong rates corrupts no log end.
    pub has_wrong_rates: bool,
    pub disk_fate: DiskFate,
    pub situation: Option<Situation>,
    pub compacted: Option<Compacted>,
    /// Whether the nodes start on unformatted disks with the founders as seeds, and balance.
    pub has_seeds: bool,
    pub transactions: Option<Transactional>,
    pub endurance: Option<Endurance>,
    pub tiered: Option<Tiered>,
    /// Without this, every node is a rack of its own.
    pub racks: Option<Racks>,
    /// The cluster is so large that only its metadata is checked. See `world/scale`.
    pub is_large: bool,
    /// The nodes count their links as secured, which enforcing ACLs takes.
    pub secures_peers: bool,
}

pub fn rack_name(number: usize) -> String {
    format!("rack-{number}")
}

/// One of the items, each as likely as any other.
pub fn pick<T: Clone>(prng: &mut Prng, items: &[T]) -> T {
    items[prng.below(items.len() as u64) as usize].clone()
}

impl Plan {
    /// The directed situation that the run plays.
    #[must_use]
    pub fn situation(&self) -> Option<Situation> {
        Shape::draw(self, &mut self.prng()).situation
    }

    /// The generator from which all others of the run are seeded. Each profile has other runs.
    pub(crate) fn prng(&self) -> Prng {
        Prng::new(self.seed ^ (self.profile as u64) << 56)
    }
}

impl Shape {
    pub fn draw(plan: &Plan, prng: &mut Prng) -> Shape {
        let mut shape = Shape::draw_common(plan, prng);
        if plan.profile == Profile::Formation && shape.nodes > 1 {
            (shape.has_seeds, shape.founders, shape.datagrams) = (true, 3, Datagrams::Arrive);
            shape.replication_factor = shape.replication_factor.min(3);
            (shape.partitions, shape.pace_ms) = (shape.partitions.min(8), 200);
            if shape.disk_fate == DiskFate::Corrupted && prng.chance(2, 3) {
                shape.disk_fate = DiskFate::Lost;
            }
        }
        if plan.profile == Profile::Racks && shape.nodes > 1 {
            return shape.for_racks(prng);
        }
        if plan.profile == Profile::Endurance {
            return Shape {
                endurance: Some(Endurance::draw(shape.nodes, prng)),
                founders: shape.nodes.min(3),
                replication_factor: shape.nodes.min(3) as i16,
                partitions: 6,
                offsets_partitions: 1,
                retention_ms: None,
                short_default: None,
                scrubs: false,
                clients: Vec::new(),
                gap_ms: shape.gap_ms.max(160),
                disk_fate: DiskFate::Intact,
                ..shape
            };
        }
        if plan.profile == Profile::Archive {
            return shape.for_archive(prng);
        }
        if plan.profile == Profile::SlowDrives {
            return shape.for_slow_drives();
        }
        let mut profile = plan.profile;
        if profile == Profile::Tiering {
            shape.tiered = Some(Tiered {
                local_bytes: pick(prng, &[0, 0, 30_000, -2]),
                interval_ms: pick(prng, &[20, 60, 150]),
                failing_percent: pick(prng, &[0, 2, 10]),
            });
            shape.partitions = shape.partitions.min(4);
            profile = pick(
                prng,
                &[Profile::Mixed, Profile::Transactions, Profile::Compaction],
            );
        }
        if let Profile::Transactions | Profile::Queues = profile {
            shape.transactions = Some(Transactional::draw(profile == Profile::Queues, prng));
            shape.partitions = shape.partitions.min(2);
            // Committers make `__consumer_offsets` long enough to be rewritten.
            shape
                .clients
                .retain(|it| matches!(it, Kind::Movers | Kind::Committers));
        }
        if profile == Profile::Compaction {
            let resets = shape.situation == Some(Situation::ResetReplica);
            shape.compacted = Some(Compacted::draw(
                resets || shape.retention_ms.is_some(),
                prng,
            ));
            shape.partitions = shape.partitions.min(4);
            shape
                .clients
                .extend(prng.chance(1, 2).then_some(Kind::Compactors));
        }
        shape
    }

    fn for_racks(mut self, prng: &mut Prng) -> Shape {
        // A mover would pin partitions in one rack.
        self.clients.retain(|kind| *kind != Kind::Movers);
        Shape {
            racks: Some(Racks::draw(self.nodes, prng)),
            has_seeds: true,
            founders: 3,
            datagrams: Datagrams::Arrive,
            replication_factor: 3,
            partitions: 1 + prng.below(6) as i32,
            pace_ms: 200,
            faults_ms: self.faults_ms.min(2_500),
            gap_ms: self.gap_ms.max(60),
            scrubs: false,
            disk_fate: DiskFate::Intact,
            ..self
        }
    }

    fn for_archive(self, prng: &mut Prng) -> Shape {
        Shape {
            spares: 1,
            partitions: 4,
            offsets_partitions: 1,
            retention_ms: None,
            short_default: None,
            scrubs: false,
            clients: Vec::new(),
            gap_ms: self.gap_ms.max(160),
            disk_fate: DiskFate::Intact,
            transactions: Some(Transactional {
                cycle: 1000,
                disturbs_calls: false,
                is_compacted: false,
                has_jobs: false,
            }),
            tiered: Some(Tiered {
                local_bytes: pick(prng, &[0, 0, -2]),
                interval_ms: pick(prng, &[100, 200]),
                failing_percent: pick(prng, &[0, 2, 10]),
            }),
            ..self
        }
    }

    fn draw_common(plan: &Plan, prng: &mut Prng) -> Shape {
        let profile = plan.profile;
        let nodes = plan.nodes.unwrap_or(draw_nodes(profile, prng));
        let situation = draw_situation(profile, prng).filter(|_| nodes > 1);
        let corrupts = situation.is_some_and(Situation::corrupts);
        let factor = match pick(prng, &[1, 2, 3, 3, 3, 3, 3, 5]) {
            factor if situation.is_some() || profile == Profile::Disks => factor.max(3),
            factor => factor,
        };
        let movers = match (profile, prng.below(3)) {
            (Profile::Reconfiguration, _) => 2,
            (_, 0) if situation.is_none() && profile != Profile::Disks => 1,
            _ => 0,
        };
        let movers = if nodes > 1 { movers } else { 0 };
        let replication_factor = factor.min(nodes as i16);
        // One of two replicas is no majority, and a mover may leave a partition with a single one.
        let is_redundant = replication_factor >= 3 && movers == 0;
        let disk_fate = draw_disk_fate(is_redundant, situation, prng);
        let (few, many) = (1 + prng.below(4) as i32, 100 + prng.below(200) as i32);
        let has_many = prng.chance(1, 150) && plan.has(Kind::ManyPartitions);
        let retention_ms = 1 + prng.below(RETENTION_MS_MAX) as i64;
        let expires = prng.chance(1, 5) && !corrupts && plan.has(Kind::Retention);
        let short_default = prng.below(nodes as u64) as usize;
        let has_mixed_defaults = prng.chance(1, 8) && nodes > 1 && plan.has(Kind::MixedDefaults);
        let faults_ms = 300 + (prng.below(FAULTS_MS_MAX - 300) >> prng.below(2));
        let faults_ms = faults_ms >> u32::from(situation.is_some() || has_many);
        let wrong_rates = prng.chance(1, 4) && profile == Profile::Mixed && !corrupts;
        // Runs that are long or large have a light load, so that no seed costs much.
        let is_costly = situation.is_some() || has_many || nodes == 5 || faults_ms > 2_000;
        let pace_ms_min = if is_costly { 40 } else { 0 };
        let (arrive, lost, garbled) = (Datagrams::Arrive, Datagrams::Lost, Datagrams::Garbled);
        Shape {
            nodes,
            spares: 0,
            founders: pick(prng, &[3, 5]).min(nodes),
            partitions: if has_many { many } else { few },
            replication_factor,
            offsets_partitions: 1 + prng.below(3),
            retention_ms: expires.then_some(retention_ms),
            short_default: has_mixed_defaults.then_some(short_default),
            scrubs: prng.chance(1, 4) && !has_many,
            pace_ms: pick(prng, &[10, 40, 80, 80]).max(pace_ms_min) >> u32::from(nodes == 1),
            clients: draw_clients(prng, movers),
            assignors: match prng.below(3) {
                0 => vec![Assignor::Range],
                1 => vec![Assignor::CooperativeSticky],
                _ => vec![Assignor::RoundRobin, Assignor::Range],
            },
            faults_ms: plan.until_ms.map_or(faults_ms, |it| it.min(faults_ms)),
            gap_ms: pick(prng, &[20, 60, 160, 400]),
            datagrams: pick(prng, &[arrive, arrive, lost, garbled]),
            has_wrong_rates: nodes > 1 && (wrong_rates || profile == Profile::Clocks),
            disk_fate,
            situation: situation.filter(|_| plan.has(Kind::Situation)),
            compacted: None,
            has_seeds: false,
            transactions: None,
            endurance: None,
            tiered: None,
            racks: None,
            is_large: false,
            secures_peers: false,
        }
    }

    /// Whether clients may delete records of the topic.
    pub fn allows_deletion(&self) -> bool {
        self.compacted.as_ref().is_none_or(|it| it.deletes)
    }

    /// The most cores that a process has. Long runs have few, because idle cores cause most events.
    pub fn cores_max(&self) -> u64 {
        match self.endurance {
            _ if self.is_standalone() => 4,
            _ if self.is_large => 1,
            Some(_) => 2,
            None if self.racks.is_some() => 2,
            None => 3,
        }
    }

    /// The name of a machine's rack.
    pub fn rack_of(&self, machine: usize) -> String {
        rack_name(
            self.racks
                .as_ref()
                .map_or(machine, |it| it.of_nodes[machine]),
        )
    }

    pub fn is_standalone(&self) -> bool {
        self.nodes == 1
    }
}

fn draw_disk_fate(is_redundant: bool, situation: Option<Situation>, prng: &mut Prng) -> DiskFate {
    match prng.chance(1, 4) {
        _ if !is_redundant || situation.is_some_and(Situation::loses_disks) => DiskFate::Intact,
        true if situation.is_none() => DiskFate::Lost,
        _ => DiskFate::Corrupted,
    }
}

fn draw_nodes(profile: Profile, prng: &mut Prng) -> usize {
    match profile {
        Profile::Reconfiguration => pick(prng, &[3, 3, 3, 3, 3, 5]),
        Profile::Endurance => pick(prng, &[1, 1, 3, 3, 4]),
        Profile::Archive => pick(prng, &[1, 1, 3]),
        Profile::SlowDrives => pick(prng, &[3, 3, 3, 5]),
        Profile::Formation => pick(prng, &[3, 3, 4, 4, 5]),
        Profile::Racks => pick(prng, &[4, 4, 5, 5, 6, 7]),
        _ => pick(prng, &[1, 1, 3, 3, 3, 3, 3, 3, 3, 5]),
    }
}

fn draw_situation(profile: Profile, prng: &mut Prng) -> Option<Situation> {
    use Situation::*;
    let (percent, situations): (u64, &[Situation]) = match profile {
        Profile::Mixed => (
            50,
            &[
                PausedFollowers,
                PausedFollowers,
                RestoredBackup,
                ResetReplica,
                ResetReplica,
                LastingFullDisks,
                CorruptTail,
                CorruptMetadata,
                CorruptLeader,
                TwoEmptyDisks,
                OtherVoters,
                LostMajority,
            ],
        ),
        Profile::Disks => (
            60,
            &[
                LastingFullDisks,
                CorruptTail,
                CorruptTail,
                CorruptTail,
                CorruptMetadata,
                CorruptMetadata,
                CorruptLeader,
                CorruptLeader,
                TwoEmptyDisks,
                OtherVoters,
                RestoredBackup,
                LostMajority,
            ],
        ),
        Profile::Transactions | Profile::Queues | Profile::Compaction | Profile::Tiering => (
            30,
            &[
                PausedFollowers,
                ResetReplica,
                LastingFullDisks,
                CorruptTail,
                CorruptLeader,
            ],
        ),
        Profile::Formation
        | Profile::Endurance
        | Profile::Mirrors
        | Profile::Archive
        | Profile::SlowDrives
        | Profile::Racks => {
            return None;
        }
        Profile::Reconfiguration | Profile::Clocks => (15, &[PausedFollowers, ResetReplica]),
    };
    let situation = pick(prng, situations);
    prng.chance(percent, 100).then_some(situation)
}

/// The clients beside the first producer.
fn draw_clients(prng: &mut Prng, movers: usize) -> Vec<Kind> {
    let mut clients = vec![Kind::Movers; movers];
    for (kind, counts) in [
        (Kind::Producers, &[0, 0, 1, 2][..]),
        (Kind::StockProducers, &[0, 1, 2]),
        (Kind::Consumers, &[0, 1, 1, 2]),
        (Kind::Committers, &[0, 0, 1, 2]),
        (Kind::Members, &[0, 0, 0, 1, 2, 3]),
        (Kind::Administrators, &[0, 0, 1, 2]),
        (Kind::Recyclers, &[0, 0, 0, 1]),
    ] {
        clients.extend(vec![kind; pick(prng, counts)]);
    }
    clients
}
