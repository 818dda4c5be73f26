//! Says in words what may be missing in a list of groups or of transactions.

use highwater_client::driver::{Coordinators, Gap};

use crate::CommandError;
use crate::output::counted;

/// A sentence for each gap. `subjects` is what the coordinators coordinate, in the plural.
pub fn sentences(coordinators: Coordinators, subjects: &str, gaps: &[Gap]) -> Vec<String> {
    let sentence = |gap: &Gap| match gap {
        Gap::Broker { id, error } => format!("the {subjects} of node {id} are missing: {error}"),
        Gap::Leaderless { partitions, .. } => format!(
            "{subjects} may be missing: {} has {} without a leader; see `highwater cluster status`",
            coordinators.topic,
            counted(*partitions as u64, "partition")
        ),
        Gap::Moving(_) => format!("{subjects} may be missing: their coordinators are changing"),
    };
    gaps.iter().map(sentence).collect()
}

/// The error of a command that needs every coordinator's response.
pub fn failure(gaps: &[String]) -> Option<CommandError> {
    (!gaps.is_empty()).then(|| CommandError::Failed(gaps.join("; ")))
}
