//! What must hold, whatever happens to the nodes. Clients report what they send and what they are told.

pub mod groups;
pub mod offsets;
pub mod records;
pub mod topics;

use groups::Groups;
use offsets::Offsets;
use records::Records;
use topics::Topics;

/// See the module.
#[derive(Debug, Default)]
pub struct Oracle {
    pub records: Records,
    pub offsets: Offsets,
    pub groups: Groups,
    pub topics: Topics,
}
