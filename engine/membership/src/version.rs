//! The version of a cluster: one number for what its nodes say to each other and write down.
//!
//! Two nodes speak the highest version that both know. What stays, in the metadata log and on a disk, is of
//! the version that an operator has finalized when all nodes knew it. Until then any node can go back
//! to the release before. Clients see it as the feature [`FEATURE`] (KIP-584).
//!
//! | version | between two nodes | once it is finalized |
//! |---|---|---|
//! | 2 | | |
//! | 3 | digests of logs | unclean elections; a disk keeps which of its starts has joined last |
//! | 4 | tails in doubt; producer state; corruption reports; the control lane | compaction; balancing |
//! | 4 | calls to the leaders of partitions | transactions; groups of KIP-848; users, ACLs, quotas |
//! | 5 | | new partitions map to cores by ranges; share and Streams groups; tiered storage |
//! | 5 | | mirrors; roles |
//! | 6 | | bucket format 2; checkpoints; claims; attached topics; retention floors |
//! | 6 | | healing; preferred racks for leaders; removed jobs; delays of redeliveries |
//! | 6 | | accounts of mirrors; rules that accept their losses |

/// Its name among Kafka's features.
pub const FEATURE: &str = "cluster.version";
/// The oldest one that this release knows, and that of a cluster whose metadata name none.
pub const OLDEST: u16 = 2;
/// The newest one, and that of a new cluster.
pub const NEWEST: u16 = 6;

/// From this one on, replicas compare their logs.
pub const DIGESTS: u16 = 3;
/// From this one on, the metadata log may have an unclean election.
pub const UNCLEAN_ELECTIONS: u16 = 3;
/// From this one on, a disk keeps [`highwater_consensus::QuorumState::last_start`].
pub const LAST_START: u16 = 3;
/// From this one on, a replica reports whether its tail is in doubt.
pub const TAIL_IN_DOUBT: u16 = 4;
/// From this one on, a leader sends its producer state to a replica that is reset.
pub const PRODUCER_STATE: u16 = 4;
/// From this one on, a follower reports a corrupt batch to its leader and keeps the connection.
pub const CORRUPTION_REPORTS: u16 = 4;
/// From this one on, data between the cores 0 of two nodes has a connection of its own, and nodes report
/// their replicas by partition and their contact with the controller.
pub const CONTROL_LANE: u16 = 4;
/// From this one on, topics may be compacted, and replicas copy generations.
pub const COMPACTION: u16 = 4;
/// From this one on, the controller balances, admits and replaces nodes.
pub const BALANCER: u16 = 4;
/// From this one on, there are transactions and groups of the consumer protocol (KIP-848).
pub const TRANSACTIONS: u16 = 4;
/// From this one on, the metadata may have users, ACLs and quotas.
pub const SECURITY: u16 = 4;
/// From this one on, new partitions get range slots: see [`crate::SlotKinds`].
pub const CORE_RANGES: u16 = 5;

/// Share groups and Streams groups.
pub const QUEUES: u16 = 5;

/// Tiered storage and restores.
pub const TIERING: u16 = 5;
/// Mirrors.
pub const MIRRORS: u16 = 5;
/// Roles.
pub const ROLES: u16 = 5;

/// Bucket format 2, checkpoints, claims, attached topics and retention floors.
pub const ARCHIVE: u16 = 6;
/// The settings of healing, and preferred racks for leaders.
pub const HEALING: u16 = 6;
/// The back-off of redeliveries.
pub const REDELIVERY_DELAYS: u16 = 6;
/// The accounts of mirrors, and their rules that accept losses.
pub const MIRROR_ACCOUNTS: u16 = 6;
/// A queue reports the jobs that retention has removed.
pub const REMOVED_JOBS: u16 = 6;
/// Both ends of a link narrow their windows while small appends use it.
pub const NARROW_WINDOWS: u16 = 6;
