//! The version of a cluster: one number for what its nodes send to each other and store.
//!
//! Two nodes speak the highest version that both know. The metadata log and the disks keep to the version
//! that an operator has finalized once all nodes knew it. Until then any node can go back to the last
//! release. Clients see the version as the feature [`FEATURE`] (KIP-584).
//!
//! Stored metadata may have a version below [`OLDEST`], but no node serves with it. The first controller
//! raises it, and nodes register only afterwards. So code that serves never asks for these versions.

/// Its name among Kafka's features.
pub const FEATURE: &str = "cluster.version";
/// The version of metadata that names none.
pub const UNNAMED: u16 = 2;
/// The oldest version that this release speaks and serves with.
pub const OLDEST: u16 = 6;
/// The newest version that it knows, and that of a new cluster.
pub const NEWEST: u16 = 6;
