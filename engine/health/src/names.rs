//! The names of the conditions that more than one place reports or looks for. All names are an interface.

pub const UNRESPONSIVE: &str = "node-unresponsive";
pub const UNKNOWN: &str = "conditions-unknown";
pub const NODES_DOWN: &str = "nodes-down";
pub const CATCHING_UP: &str = "node-catching-up";
pub const NO_CONTROLLER: &str = "no-controller";
pub const UNAVAILABLE: &str = "partitions-unavailable";
pub const UNDER_MIN_ISR: &str = "partitions-under-min-isr";
pub const UNDER_REPLICATED: &str = "partitions-under-replicated";
pub const CORRUPT: &str = "partitions-corrupt";
pub const REFILLS_LEFT: &str = "replacement-unfinished";
pub const INTERNAL_REPLICAS: &str = "internal-topics-under-replicated";
pub const NODE_REJECTED: &str = "node-rejected";
pub const VOTER_NEVER_JOINED: &str = "voter-never-joined";
pub const DISK_FULL: &str = "disk-full";
pub const BUCKET_READ_ONLY: &str = "bucket-read-only";
pub const SETTINGS_DIFFER: &str = "settings-differ";
pub const MODE_CONFLICT: &str = "authorization-mode-conflict";
pub const ELECTION_IN_DOUBT: &str = "election-in-doubt";
