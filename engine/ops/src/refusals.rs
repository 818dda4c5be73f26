//! Work that the node refuses now, though it serves: why, and since when where that is known. A restart
//! mends none of it, so `/health` and `/ready` report it and do not fail.

use serde::Serialize;

use crate::cluster;
use crate::figures::{BoundFigure, CoreFigures, DamageFigures};

/// One kind of work that is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Refusal {
    pub work: String,
    pub because: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
}

/// Bounds that refuse something new when they are used up, with what that is and the key.
const REFUSING_BOUNDS: [(&str, &str, &str); 3] = [
    ("connections", "new connections", "connections_max"),
    ("topics", "new topics", "topics_max"),
    ("partitions", "new partitions", "partitions_max"),
];

/// The same for bounds that reject the largest holders from 90% on.
const SHARED_BOUNDS: [(&str, &str, &str); 4] = [
    ("node_groups", "new consumer groups", "groups_max"),
    (
        "group_memory_bytes",
        "new consumer groups",
        "group_memory_bytes",
    ),
    (
        "producer_memory_bytes",
        "new idempotent producers",
        "producer_memory_bytes",
    ),
    (
        "aborted_transaction_memory_bytes",
        "transactions in partitions with many aborted ones",
        "aborted_transaction_memory_bytes",
    ),
];

/// Everything that is refused now.
#[must_use]
pub fn refusals(cores: &[CoreFigures], damage: &DamageFigures) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    if damage.disk_full > 0 {
        refusals.push(Refusal {
            work: format!("records for {} partition(s)", damage.disk_full),
            because: "the disk is full; writes resume when there is free space: delete topics or \
                      shorten their retention, purge `highwater log quarantine`, or enlarge the \
                      volume"
                .to_owned(),
            since: damage
                .disk_full_since_ms
                .map(highwater_times::rfc3339_seconds),
        });
    }
    refusals.extend(cluster::refusals(cores, &damage.replicas));
    let bounds = cores.iter().flat_map(|core| &core.bounds);
    for (name, work, key) in REFUSING_BOUNDS {
        let is_met = |bound: &&BoundFigure| {
            bound.name == name && bound.used.is_some_and(|used| used >= bound.limit)
        };
        if let Some(bound) = bounds.clone().find(is_met) {
            refusals.push(Refusal {
                work: work.to_owned(),
                because: format!("there are {}, as many as {key} allows", bound.limit),
                since: None,
            });
        }
    }
    for (name, work, key) in SHARED_BOUNDS {
        if let Some(bound) = bounds.clone().find(|it| it.name == name)
            && let Some(used) = bound.used.filter(|used| used * 10 >= bound.limit * 9)
        {
            refusals.push(Refusal {
                work: work.to_owned(),
                because: format!(
                    "{used} of {key} = {} are in use, so the largest holders get no more",
                    bound.limit
                ),
                since: None,
            });
        }
    }
    refusals
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::BoundScope;

    fn core(used: u64) -> CoreFigures {
        CoreFigures {
            bounds: vec![BoundFigure {
                name: "topics",
                limit: 10,
                used: Some(used),
                met: None,
                scope: BoundScope::Process,
            }],
            ..CoreFigures::default()
        }
    }

    #[test]
    fn a_full_disk_is_reported_with_its_moment_and_a_bound_with_its_key() {
        let damage = DamageFigures {
            disk_full: 3,
            disk_full_since_ms: Some(1_600_000_000_123),
            ..DamageFigures::default()
        };
        let refused = refusals(&[core(10), core(10)], &damage);
        assert_eq!(refused.len(), 2, "{refused:?}");
        assert_eq!(refused[0].work, "records for 3 partition(s)");
        assert_eq!(refused[0].since.as_deref(), Some("2020-09-13T12:26:40Z"));
        assert!(refused[1].because.contains("topics_max"), "{refused:?}");
        assert!(refusals(&[core(9)], &DamageFigures::default()).is_empty());
    }
}
