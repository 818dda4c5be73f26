//! The conditions that follow from the metadata: the controller, the nodes and the partitions.

use std::collections::BTreeMap;

use crate::Severity::{Critical, Warning};
use crate::condition::some_of;
use crate::{Condition, names};

/// A cluster, as the metadata of one node show it.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub has_controller: bool,
    pub nodes: Vec<NodeOverview>,
    /// Without a leader, or without a majority of their replicas.
    pub unavailable: Tally,
    /// Served, but not by all their replicas.
    pub under_replicated: Tally,
}

/// One node of an [`Overview`].
#[derive(Clone, Debug, Default)]
pub struct NodeOverview {
    pub id: i32,
    /// The `HOST:PORT` for clients.
    pub address: String,
    pub is_down: bool,
    /// A date and time, if that is known.
    pub down_since: Option<String>,
    /// Some of its replicas are not in sync.
    pub is_behind: bool,
    pub is_being_replaced: bool,
}

/// A number of partitions.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub count: usize,
    /// Some of them, as `TOPIC-INDEX`.
    pub examples: Vec<String>,
}

impl Tally {
    fn text(&self) -> String {
        match self.examples.is_empty() {
            true => self.count.to_string(),
            false => format!("{} ({})", self.count, some_of(&self.examples, self.count)),
        }
    }
}

impl NodeOverview {
    fn condition(&self) -> Option<Condition> {
        let node = format!("Node {} ({})", self.id, self.address);
        if self.is_down {
            let since = self.down_since.as_ref().map(|it| format!(" since {it}"));
            let cause = format!("{node} is down{}.", since.unwrap_or_default());
            let remedy = match self.is_being_replaced {
                true => "It is being replaced; start its replacement.",
                false => "Restart it; its replicas catch up automatically.",
            };
            return Some(Condition::new(names::NODES_DOWN, Warning, cause, remedy));
        }

        let cause = format!("{node} is catching up: it lacks records that others have.");
        let remedy = "Wait for it before you stop another one.";
        self.is_behind
            .then(|| Condition::new(names::CATCHING_UP, Warning, cause, remedy))
    }
}

impl Overview {
    fn shared_addresses(&self) -> impl Iterator<Item = Condition> {
        let mut first_at = BTreeMap::new();
        let up = self.nodes.iter().filter(|node| !node.is_down);
        up.filter_map(move |node| {
            let first = *first_at.entry(&node.address).or_insert(node.id);
            (first != node.id).then(|| {
                let cause = format!(
                    "Nodes {first} and {} both advertise {}, so clients cannot reach both.",
                    node.id, node.address
                );
                let remedy = "Give each its own `listen` or `advertised`.";
                Condition::new("address-shared", Critical, cause, remedy)
            })
        })
    }

    #[must_use]
    pub fn conditions(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        if !self.has_controller {
            found.push(Condition::new(
                names::NO_CONTROLLER,
                Critical,
                "No active controller: a majority of the metadata voters is unreachable.",
                "Start the nodes that are down; until then topics cannot be changed and no leader is \
                 replaced.",
            ));
        }
        // Without a controller nothing says which replicas are in sync.
        let nodes = (self.nodes.iter()).filter(|it| it.is_down || self.has_controller);
        found.extend(nodes.filter_map(NodeOverview::condition));
        found.extend(self.shared_addresses());

        if self.unavailable.count > 0 {
            found.push(Condition::new(
                names::UNAVAILABLE,
                Critical,
                format!("Unavailable partitions: {}.", self.unavailable.text()),
                "They need a majority of their replicas; if those are lost, see `highwater partition \
                 recover`.",
            ));
        }
        if self.under_replicated.count > 0 {
            found.push(Condition::new(
                names::UNDER_REPLICATED,
                Warning,
                format!(
                    "Under-replicated partitions: {}.",
                    self.under_replicated.text()
                ),
                "The next node that fails may stop them.",
            ));
        }
        found
    }
}
