//! Merges the conditions of the metadata and of all nodes into one list.

use std::cmp::Reverse;

use crate::{Condition, NAMES_MAX};

/// Everything that is wrong with a cluster.
#[derive(Clone, Debug, Default)]
pub struct Verdict(Vec<Condition>);

impl Verdict {
    /// Adds conditions of the whole cluster. Each takes the place of what nodes report under its name.
    pub fn add(&mut self, conditions: impl IntoIterator<Item = Condition>) {
        for condition in conditions {
            self.0
                .retain(|known| known.name != condition.name || known.nodes.is_empty());
            self.0.push(condition);
        }
        self.sort();
    }

    /// Adds the conditions that a node reports. Nodes with the same one share an entry.
    pub fn add_node(&mut self, node: i32, conditions: impl IntoIterator<Item = Condition>) {
        for condition in conditions {
            let is_same = |known: &&mut Condition| {
                known.name == condition.name
                    && (known.nodes.is_empty() || known.cause == condition.cause)
            };
            match self.0.iter_mut().find(is_same) {
                Some(known) if known.nodes.is_empty() => {}
                Some(known) => {
                    merge(&mut known.nodes, vec![node]);
                    merge(&mut known.topics, condition.topics);
                    merge(&mut known.groups, condition.groups);
                }
                None => self.0.push(Condition {
                    nodes: vec![node],
                    ..condition
                }),
            }
        }
        self.sort();
    }

    /// A node that is up has not reported. Unknown health is not health.
    pub fn add_silent(&mut self, node: i32, why: &str) {
        self.add_node(node, [Condition::unresponsive(why)]);
    }

    fn sort(&mut self) {
        self.0.sort_by_key(|condition| Reverse(condition.severity));
    }

    /// The worst first.
    #[must_use]
    pub fn conditions(&self) -> &[Condition] {
        &self.0
    }

    /// The conditions that make the cluster unhealthy.
    pub fn faults(&self) -> impl Iterator<Item = &Condition> {
        self.0.iter().filter(|condition| condition.is_fault())
    }

    /// The faults that name a topic.
    pub fn faults_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Condition> {
        self.faults()
            .filter(move |condition| condition.topics.iter().any(|it| it == topic))
    }

    /// Whether a topic that no fault names is free of them. A full list may have left it out.
    #[must_use]
    pub fn names_all_topics(&self) -> bool {
        self.faults().all(|it| it.topics.len() < NAMES_MAX)
    }

    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.faults().next().is_none()
    }
}

fn merge<T: Ord>(known: &mut Vec<T>, more: Vec<T>) {
    known.extend(more);
    known.sort();
    known.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity::{Critical, Notice, Warning};
    use crate::names;

    fn about(topic: &str) -> Condition {
        Condition {
            topics: vec![topic.to_owned()],
            ..Condition::new(
                "bucket-failing",
                Warning,
                "Uploads fail.",
                "Check the bucket.",
            )
        }
    }

    fn texts(verdict: &Verdict) -> Vec<String> {
        verdict.conditions().iter().map(Condition::text).collect()
    }

    #[test]
    fn nodes_with_the_same_condition_share_an_entry() {
        let mut verdict = Verdict::default();
        verdict.add_node(3, [about("b")]);
        assert_eq!(
            texts(&verdict),
            ["Node 3: Uploads fail. Topic: b. Check the bucket."]
        );

        verdict.add_node(1, [about("a")]);
        assert_eq!(
            texts(&verdict),
            ["Each of nodes 1, 3: Uploads fail. Topics: a, b. Check the bucket."]
        );
        assert_eq!(["a", "c"].map(|it| verdict.faults_of(it).count()), [1, 0]);
    }

    #[test]
    fn a_condition_of_the_cluster_replaces_those_of_nodes_in_any_order() {
        let of_cluster = Condition::new("bucket-failing", Critical, "It is gone.", "Mount it.");
        let mut verdict = Verdict::default();
        verdict.add_node(1, [about("a")]);
        verdict.add([of_cluster.clone()]);
        verdict.add_node(2, [about("a")]);
        assert_eq!(verdict.conditions(), [of_cluster]);
    }

    #[test]
    fn a_notice_is_no_fault_but_silence_is() {
        let mut verdict = Verdict::default();
        verdict.add_node(1, [Condition::new("restarted", Notice, "It crashed.", "")]);
        assert!(verdict.is_healthy());

        verdict.add_silent(2, "no response");
        assert!(!verdict.is_healthy());
        assert_eq!(verdict.conditions()[0].name, names::UNRESPONSIVE);
    }
}
