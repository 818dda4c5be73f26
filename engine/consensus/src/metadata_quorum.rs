//! The voters of the metadata log, and their election of its leader, the active controller.

pub(crate) mod ballot;
pub(crate) mod elector;
pub(crate) mod reconfiguration;
pub(crate) mod tally;
pub(crate) mod voter_set;
