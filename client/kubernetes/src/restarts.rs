//! Decides which outdated pod may restart now. A running node stops only while all others are ready.

use crate::objects::{Pod, StatefulSet};

/// The next step of an update.
#[derive(Debug)]
pub enum Step<'a> {
    /// All pods are current and ready.
    Done,
    /// Nothing may restart now, for this reason.
    Wait(String),
    /// This pod runs no node, or a standalone one that is not ready. No budget applies.
    Replace(&'a Pod),
    /// All other pods have been ready for `minReadySeconds`.
    Evict(&'a Pod),
}

/// `pods` has an entry for each of [`StatefulSet::pod_names`], which is `None` if that pod does not exist.
pub fn next_step<'a>(set: &StatefulSet, pods: &'a [Option<Pod>]) -> Step<'a> {
    if set.status.observed_generation < set.metadata.generation {
        return Step::Wait("the StatefulSet controller has not seen the last change".into());
    }

    let is_outdated =
        |pod: &&Pod| !pod.is_terminating() && pod.revision() != Some(&set.status.update_revision);
    let outdated = || pods.iter().rev().flatten().filter(is_outdated);

    // The new template may be what lets this pod start, so it does not wait for the others.
    if let Some(pod) = outdated().find(|pod| pod.is_stopped()) {
        return Step::Replace(pod);
    }

    let is_up = |pod: &Pod| pod.is_ready() && !pod.is_terminating();
    let down: Vec<String> = set
        .pod_names()
        .zip(pods)
        .filter(|(_, pod)| !pod.as_ref().is_some_and(is_up))
        .map(|(name, _)| name)
        .collect();

    // A pod that is the only one down may restart, because no second node stops.
    let candidate = match &down[..] {
        [] => outdated().next(),
        [only] => outdated().find(|pod| pod.metadata.name == *only),
        _ => None,
    };
    let has_paused = set.status.available_replicas + down.len() >= set.spec.replicas;
    match candidate {
        // The budget of a single pod never allows its eviction while it is not ready.
        Some(pod) if pods.len() == 1 && !pod.is_ready() => Step::Replace(pod),
        Some(pod) if has_paused => Step::Evict(pod),
        Some(_) => Step::Wait("a pod has been ready for less than minReadySeconds".into()),
        None if down.is_empty() => Step::Done,
        None => Step::Wait(format!("not ready: {}", down.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A pod from words such as "old ready".
    fn pod(ordinal: usize, words: &str) -> Option<Pod> {
        let has = |word| words.split(' ').any(|it| it == word);
        let state = if has("crashed") { "waiting" } else { "running" };
        let status = match words {
            _ if has("pending") => json!({"phase": "Pending"}),
            _ if has("unknown") => json!({}),
            _ => json!({
                "phase": "Running",
                "conditions": [{"type": "Ready", "status": if has("ready") { "True" } else { "False" }}],
                "containerStatuses": [
                    {"name": "sidecar", "state": {"waiting": {}}},
                    {"name": "highwater", "state": {state: {}}},
                ],
            }),
        };
        let pod = json!({
            "metadata": {
                "name": format!("hw-{ordinal}"),
                "labels": {"controller-revision-hash": if has("new") { "new" } else { "old" }},
                "deletionTimestamp": has("terminating").then_some("2027-01-01T00:00:00Z"),
            },
            "spec": {"containers": []},
            "status": status,
        });
        (!has("missing")).then(|| serde_json::from_value(pod).unwrap())
    }

    fn stateful_set(replicas: usize, available: usize) -> StatefulSet {
        let set = json!({
            "metadata": {"name": "hw", "generation": 2},
            "spec": {"replicas": replicas},
            "status": {"observedGeneration": 2, "updateRevision": "new", "availableReplicas": available},
        });
        serde_json::from_value(set).unwrap()
    }

    fn step_of(set: &StatefulSet, pods: &[&str]) -> String {
        let pods = Vec::from_iter(pods.iter().enumerate().map(|(at, words)| pod(at, words)));
        match next_step(set, &pods) {
            Step::Done => "done".into(),
            Step::Wait(reason) => reason,
            Step::Replace(pod) => format!("replace {}", pod.metadata.name),
            Step::Evict(pod) => format!("evict {}", pod.metadata.name),
        }
    }

    fn step(available: usize, pods: &[&str]) -> String {
        step_of(&stateful_set(pods.len(), available), pods)
    }

    #[test]
    fn pods_restart_from_the_highest_number_down() {
        assert_eq!(step(3, &["old ready"; 3]), "evict hw-2");
        assert_eq!(
            step(3, &["old ready", "old ready", "new ready"]),
            "evict hw-1"
        );
        assert_eq!(step(3, &["new ready"; 3]), "done");
    }

    #[test]
    fn no_second_node_stops_even_if_the_count_of_available_pods_is_stale() {
        for down in [
            "new",
            "new crashed",
            "new pending",
            "missing",
            "old ready terminating",
        ] {
            for at in 0..3 {
                let mut pods = ["old ready"; 3];
                pods[at] = down;
                assert_eq!(step(3, &pods), format!("not ready: hw-{at}"), "{pods:?}");
            }
        }
    }

    #[test]
    fn the_next_restart_waits_for_the_pause() {
        let reason = step(2, &["old ready", "old ready", "new ready"]);
        assert!(reason.contains("minReadySeconds"), "{reason}");
        let reason = step(1, &["old", "old ready", "new ready"]);
        assert!(reason.contains("minReadySeconds"), "{reason}");
    }

    #[test]
    fn the_only_pod_that_is_down_restarts_first() {
        assert_eq!(step(2, &["old", "old ready", "old ready"]), "evict hw-0");
        assert_eq!(step(0, &["old"]), "replace hw-0");
        assert_eq!(step(1, &["old ready"]), "evict hw-0");
    }

    #[test]
    fn pods_that_run_no_node_are_replaced_at_once() {
        assert_eq!(step(0, &["old crashed", "old", "old"]), "replace hw-0");
        assert_eq!(
            step(0, &["old", "old pending", "new crashed"]),
            "replace hw-1"
        );
    }

    /// No pod is ready while a replaced node is refilled, although all nodes serve.
    #[test]
    fn running_nodes_stay_while_several_are_not_ready() {
        assert_eq!(step(0, &["old"; 3]), "not ready: hw-0, hw-1, hw-2");
        assert_eq!(
            step(1, &["old unknown", "old", "old ready"]),
            "not ready: hw-0, hw-1"
        );
    }

    #[test]
    fn a_status_of_an_earlier_template_decides_nothing() {
        let mut set = stateful_set(3, 3);
        set.metadata.generation += 1;
        for pods in ["old ready", "new ready", "old crashed"] {
            assert!(step_of(&set, &[pods; 3]).contains("has not seen"), "{pods}");
        }
    }
}
