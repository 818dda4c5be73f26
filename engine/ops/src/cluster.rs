//! What a node tells of its cluster: words for `/health` and `/ready`.
//!
//! A node alone is a cluster of one to whoever reads its metrics, and has no words for it.

use serde::Serialize;

use crate::figures::{ClusterFigures, CoreFigures, ReplicaFigures};
use crate::node::NotReady;
use crate::refusals::Refusal;

pub(crate) const NOT_JOINED: &str = "the node has not joined its cluster yet: it joins when a majority of \
     the nodes is connected and it has caught up; start the nodes that are down";

/// Something that is missing while clients are served all the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lack {
    pub what: String,
    pub because: String,
}

/// What core 0 knows of the cluster.
pub(crate) fn known(cores: &[CoreFigures]) -> Option<&ClusterFigures> {
    cores.iter().find_map(|core| core.cluster.as_ref())
}

/// Whether the node may be sent clients, as far as its cluster has a say in it.
///
/// # Errors
/// It has not joined.
pub(crate) fn readiness(cores: &[CoreFigures]) -> Result<(), NotReady> {
    match known(cores) {
        Some(cluster) if !cluster.joined => Err(NotReady::because(NOT_JOINED)),
        _ => Ok(()),
    }
}

/// Whether a rolling restart may go on to the next node.
///
/// # Errors
/// Replicas are still being copied.
pub(crate) fn caught_up(cores: &[CoreFigures]) -> Result<(), NotReady> {
    readiness(cores)?;
    match known(cores) {
        Some(cluster) if !cluster.in_sync => {
            Err(NotReady::because("replicas of this node are catching up"))
        }
        Some(cluster) if cluster.refills_left > 0 => {
            Err(NotReady::because("a replaced node is being refilled"))
        }
        Some(_) | None => Ok(()),
    }
}

impl ClusterFigures {
    /// The partitions without a reachable leader, by the figures of some cores. `None` on a node that lags
    /// in the metadata: it may not know the new leaders, so the others judge.
    pub(crate) fn judge_leaders<'a>(
        &self,
        of_cores: impl IntoIterator<Item = &'a ReplicaFigures>,
    ) -> Option<u64> {
        let counts = of_cores.into_iter().map(|it| it.without_leader);
        (self.metadata_lag_records == 0).then(|| counts.sum())
    }
}

/// What is refused because nodes are gone.
pub(crate) fn refusals(cores: &[CoreFigures], replicas: &ReplicaFigures) -> Vec<Refusal> {
    let Some(cluster) = known(cores) else {
        return Vec::new();
    };
    let refusal = |work: String, because: &str| Refusal {
        work,
        because: because.to_owned(),
        since: None,
    };
    if !cluster.joined {
        return vec![refusal("all clients".to_owned(), NOT_JOINED)];
    }
    let mut refusals = Vec::new();
    if cluster.coordinator.is_none() {
        refusals.push(refusal(
            "changes of topics and settings".to_owned(),
            "no controller is reachable: an election is in progress, or a majority of the nodes \
             is down; start the nodes that are down",
        ));
    }
    if let Some(without_leader @ 1..) = cluster.judge_leaders([replicas]) {
        refusals.push(refusal(
            format!("everything about {without_leader} partition(s)"),
            "they have no reachable leader, and resume when a majority of their replicas is up",
        ));
    }
    if replicas.under_min_isr > 0 {
        refusals.push(refusal(
            format!(
                "records with acks=all for {} partition(s)",
                replicas.under_min_isr
            ),
            "too few of their replicas are in sync to acknowledge them; start the nodes that are \
             down",
        ));
    }
    refusals
}

/// What is missing, though nothing is refused for it.
#[must_use]
pub fn lacks(cores: &[CoreFigures], replicas: &ReplicaFigures) -> Vec<Lack> {
    let lack = |what: String, because: &str| Lack {
        what,
        because: because.to_owned(),
    };
    let unreachable = known(cores).into_iter().flat_map(|it| &it.unreachable);
    let nodes = unreachable.map(|node| {
        lack(
            format!("node {node}"),
            "it is unreachable from here; restart it or fix the network between the nodes, and \
             its replicas catch up by themselves",
        )
    });
    let under_replicated = (replicas.under_replicated > 0).then(|| {
        lack(
            format!("replicas of {} partition(s)", replicas.under_replicated),
            "they are not in sync; the partitions are served, and the next node that fails may stop them",
        )
    });
    let ailment = known(cores).and_then(|it| it.ailment);
    let leaders = ailment.map(|because| lack("leaders on this node".to_owned(), because));
    let differing = known(cores)
        .into_iter()
        .flat_map(|it| &it.differing_settings);
    let settings = differing.map(|it| lack("the same setting on all nodes".to_owned(), it));
    let conflict = cores
        .first()
        .and_then(|it| it.authorization.conflict.as_ref());
    nodes
        .chain(conflict.map(|it| lack("one authorization mode in all settings".to_owned(), it)))
        .chain(under_replicated)
        .chain(leaders)
        .chain(settings)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::DamageFigures;

    fn cores(cluster: ClusterFigures) -> [CoreFigures; 2] {
        let first = CoreFigures {
            cluster: Some(cluster),
            ..CoreFigures::default()
        };
        [first, CoreFigures::default()]
    }

    fn exposed(cores: &[CoreFigures], replicas: ReplicaFigures) -> String {
        let damage = DamageFigures {
            replicas,
            ..DamageFigures::default()
        };
        crate::metrics::expose(
            &crate::metrics::Snapshot {
                node: &crate::node::NodeFacts {
                    node_id: 1,
                    ..Default::default()
                },
                uptime_ms: 0,
                is_ready: true,
                certificates: &[],
                process: Default::default(),
                cores,
                topics: &Default::default(),
                groups: &Default::default(),
                damage: &[damage, DamageFigures::default()],
                quarantine: &[],
            },
            &Default::default(),
        )
    }

    fn assert_lines(text: &str, lines: &[&str]) {
        for line in lines {
            assert!(text.lines().any(|found| found == *line), "{line}\n{text}");
        }
    }

    #[test]
    fn a_node_that_has_not_joined_is_not_ready_and_refuses_all_clients() {
        let cores = cores(ClusterFigures::default());
        let reason = readiness(&cores).expect_err("it has not joined").reason;
        assert!(reason.contains("has not joined its cluster"), "{reason}");
        let replicas = ReplicaFigures {
            without_leader: 9,
            ..ReplicaFigures::default()
        };
        let refused = refusals(&cores, &replicas);
        assert_eq!(refused.len(), 1, "the one reason is enough: {refused:?}");
        assert_lines(&exposed(&cores, replicas), &["highwater_cluster_joined 0"]);
    }

    #[test]
    fn a_node_that_is_gone_is_named_and_refuses_nothing() {
        let cores = cores(ClusterFigures {
            joined: true,
            coordinator: Some(2),
            unreachable: vec![3],
            ..ClusterFigures::default()
        });
        let replicas = ReplicaFigures {
            led: 5,
            under_replicated: 4,
            ..ReplicaFigures::default()
        };
        assert_eq!(readiness(&cores), Ok(()));
        assert!(refusals(&cores, &replicas).is_empty());
        let lacks = lacks(&cores, &replicas);
        let what: Vec<&str> = lacks.iter().map(|lack| lack.what.as_str()).collect();
        assert_eq!(what, ["node 3", "replicas of 4 partition(s)"]);
        let lines = [
            "highwater_cluster_joined 1",
            "highwater_active_controller 0",
            "highwater_controller_known 1",
            "highwater_nodes_unreachable 1",
            r#"highwater_partitions_led{core="0"} 5"#,
            r#"highwater_partitions_under_replicated{core="0"} 4"#,
            r#"highwater_partitions_under_replicated{core="1"} 0"#,
        ];
        assert_lines(&exposed(&cores, replicas), &lines);
    }

    #[test]
    fn a_setting_that_differs_between_nodes_is_reported() {
        let cores = cores(ClusterFigures {
            differing_settings: vec!["log.retention.ms differs".to_owned()],
            ..ClusterFigures::default()
        });
        let replicas = ReplicaFigures::default();
        assert_eq!(
            lacks(&cores, &replicas)[0].because,
            "log.retention.ms differs"
        );
        assert_lines(
            &exposed(&cores, replicas),
            &["highwater_settings_differing 1"],
        );
    }

    #[test]
    fn without_a_majority_it_is_told_what_is_refused() {
        let cores = cores(ClusterFigures {
            joined: true,
            coordinator: None,
            unreachable: vec![2, 3],
            ..ClusterFigures::default()
        });
        let replicas = ReplicaFigures {
            led: 2,
            under_replicated: 2,
            under_min_isr: 2,
            without_leader: 7,
        };
        let refused = refusals(&cores, &replicas);
        let work: Vec<&str> = refused.iter().map(|one| one.work.as_str()).collect();
        assert_eq!(
            work,
            [
                "changes of topics and settings",
                "everything about 7 partition(s)",
                "records with acks=all for 2 partition(s)"
            ]
        );
        let lines = [
            "highwater_controller_known 0",
            "highwater_partitions_without_leader 7",
            r#"highwater_partitions_under_min_isr{core="0"} 2"#,
        ];
        assert_lines(&exposed(&cores, replicas), &lines);
    }

    #[test]
    fn a_node_that_lags_in_the_metadata_reports_no_missing_leaders() {
        let cores = cores(ClusterFigures {
            joined: true,
            coordinator: Some(2),
            metadata_lag_records: 1,
            ..ClusterFigures::default()
        });
        let replicas = ReplicaFigures {
            without_leader: 7,
            ..ReplicaFigures::default()
        };
        assert!(refusals(&cores, &replicas).is_empty());
        assert!(!exposed(&cores, replicas).contains("\nhighwater_partitions_without_leader "));
    }

    #[test]
    fn a_node_alone_is_a_cluster_of_one_and_has_no_words_for_it() {
        let cores = [CoreFigures::default()];
        let replicas = ReplicaFigures {
            led: 3,
            without_leader: 1,
            ..ReplicaFigures::default()
        };
        assert_eq!(readiness(&cores), Ok(()));
        assert!(refusals(&cores, &replicas).is_empty() && lacks(&cores, &replicas).is_empty());
        let lines = [
            "highwater_cluster_joined 1",
            "highwater_active_controller 1",
            "highwater_controller_known 1",
            "highwater_nodes_unreachable 0",
        ];
        assert_lines(&exposed(&cores, replicas), &lines);
    }
}
