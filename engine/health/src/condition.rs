//! One thing that is wrong, or worth a look.

use serde::{Deserialize, Serialize};

/// The topics, and the groups, that a node lists in one condition.
pub const NAMES_MAX: usize = 100;
/// Topics or groups that a sentence names.
const NAMED_MAX: usize = 5;

/// How urgent a condition is, the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing fails now. The cluster still counts as healthy.
    Notice,
    /// Redundancy, a backup or a feature is impaired, or is about to be.
    Warning,
    /// Clients are rejected, or records are lost or at risk.
    Critical,
}

impl Severity {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }

    /// The inverse of [`Severity::name`]. A severity of a later release is not taken for harmless.
    #[must_use]
    pub fn named(name: &str) -> Severity {
        match name {
            "notice" => Severity::Notice,
            "critical" => Severity::Critical,
            _ => Severity::Warning,
        }
    }
}

/// One entry of a [`crate::Verdict`]. Its fields are an interface, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub name: String,
    pub severity: Severity,
    /// Sentences. Those of a node name no topic or group, because not every user may see those.
    pub cause: String,
    pub remedy: String,
    /// The nodes that report the condition. None does for one that follows from the metadata.
    pub nodes: Vec<i32>,
    /// Some or all of the affected ones.
    pub topics: Vec<String>,
    pub groups: Vec<String>,
}

impl Condition {
    /// A condition that names no node, topic or group.
    pub fn new(
        name: &str,
        severity: Severity,
        cause: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Condition {
        Condition {
            name: name.to_owned(),
            severity,
            cause: cause.into(),
            remedy: remedy.into(),
            nodes: Vec::new(),
            topics: Vec::new(),
            groups: Vec::new(),
        }
    }

    /// A node is up, but has not reported.
    #[must_use]
    pub fn unresponsive(why: &str) -> Condition {
        Condition::new(
            crate::names::UNRESPONSIVE,
            Severity::Critical,
            format!("Its health is unknown: {why}."),
            "GET /health on the node names a core that hangs; its log has the rest.",
        )
    }

    /// Whether the cluster is unhealthy with this condition.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        self.severity > Severity::Notice
    }

    /// The condition for people, without its severity.
    #[must_use]
    pub fn text(&self) -> String {
        let nodes = Vec::from_iter(self.nodes.iter().map(i32::to_string));
        // A cause speaks of one node.
        let noun = if nodes.len() > 1 {
            "Each of node"
        } else {
            "Node"
        };
        let parts = [
            list(noun, &nodes, " ", ":"),
            self.cause.clone(),
            list("Topic", &self.topics, ": ", "."),
            list("Group", &self.groups, ": ", "."),
            self.remedy.clone(),
        ];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" ")
    }
}

/// Such as `Topics: a, b.`; empty without names.
fn list(noun: &str, names: &[String], separator: &str, end: &str) -> String {
    match names {
        [] => String::new(),
        [name] => format!("{noun}{separator}{name}{end}"),
        _ => format!("{noun}s{separator}{}{end}", some_of(names, names.len())),
    }
}

/// The first names of `count` in all.
pub(crate) fn some_of(names: &[String], count: usize) -> String {
    let shown = &names[..names.len().min(NAMED_MAX)];
    match count.saturating_sub(shown.len()) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
