//! A node's [`Contact`] with its cluster, as core 0 judges it. Safety does not depend on it.

use std::collections::BTreeSet;

use highwater_base::{NodeId, Now};
use highwater_membership::Cluster;

use crate::effect::{Effect, Mail, Step};
use crate::replicator::Replicator;

/// Connections that all break and come about again detach nobody.
const DETACH_MS: u64 = 100;
/// When the controller is lost, all nodes notice it within this time of each other.
const SKEW_MS: u64 = 300;

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// The controller hears this node, which knows what it has decided.
    #[default]
    Attached,
    /// There seems to be no controller at all, so the metadata is current. Leaders that can commit go on.
    Detached,
    /// Other nodes may have a controller, so the metadata may be stale. Leaders that can commit still go
    /// on, but clients have to ask other nodes who leads.
    Isolated,
}

#[derive(Clone, Copy, Debug)]
struct Connectivity {
    /// The node is linked to a majority of the metadata voters, and the controller has heard it lately.
    has_controller: bool,
    /// When it spoke that the controller heard last, if it has joined.
    heard_ns: Option<u64>,
    /// It knows everything that was decided up to that moment.
    is_informed: bool,
    /// Its disk or a core does not keep up: what it has not applied it may not apply for long.
    is_unhealthy: bool,
    /// And most racks.
    reaches_most_nodes: bool,
    has_attached_neighbor: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    /// When the node was without a controller for the last time, and when that counts.
    alone: Option<(u64, u64)>,
    pub contact: Contact,
    /// Linked nodes that have said that they are not attached.
    detached: BTreeSet<NodeId>,
}

impl Isolation {
    pub fn note_detached(&mut self, node: NodeId, is_detached: bool) {
        match is_detached {
            true => self.detached.insert(node),
            false => self.detached.remove(&node),
        };
    }

    /// The contact, if it has changed.
    fn look(&mut self, now: Now, it: Connectivity) -> Option<Contact> {
        let is_stuck = it.is_unhealthy && !it.is_informed;
        if !it.has_controller || is_stuck {
            self.alone.get_or_insert((0, now.plus_ms(DETACH_MS))).0 = now.monotonic_ns;
        } else if self.contact == Contact::Attached
            || it.is_informed && it.heard_ns > self.alone.map(|alone| alone.0)
        {
            self.alone = None;
        }
        let contact = match self.alone.filter(|alone| now.reached(alone.1)) {
            None => Contact::Attached,
            Some(_) if is_stuck || !it.reaches_most_nodes => Contact::Isolated,
            Some((_, since_ns)) => {
                let is_left_out = self.contact == Contact::Isolated
                    || now.reached(since_ns + SKEW_MS * 1_000_000) && !it.has_controller;
                match it.has_attached_neighbor && is_left_out {
                    true => Contact::Isolated,
                    false => Contact::Detached,
                }
            }
        };
        (std::mem::replace(&mut self.contact, contact) != contact).then_some(contact)
    }

    /// When the node may become detached.
    pub fn deadline_ns(&self) -> Option<u64> {
        let alone = self.alone.filter(|_| self.contact == Contact::Attached);
        alone.map(|alone| alone.1)
    }
}

/// The voters are spread over three racks or more. So the others may have a controller even if one rack has
/// most of the nodes.
fn reaches_most_racks(cluster: &Cluster, is_reached: impl Fn(NodeId) -> bool) -> bool {
    let nodes = || cluster.nodes().map(|it| &it.registration);
    let all = BTreeSet::from_iter(nodes().filter_map(|it| it.rack.as_deref()));
    let reached = nodes()
        .filter(|it| is_reached(it.node))
        .filter_map(|it| it.rack.as_deref());
    all.len() < 3 || 2 * BTreeSet::from_iter(reached).len() > all.len()
}

impl Replicator {
    /// Core 0 judges the node's contact, and tells the other cores and nodes.
    pub(crate) fn check_contact<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let Some(control) = &self.local.control else {
            return;
        };
        let heard_ns = control.heard_ns();
        let is_forgotten =
            heard_ns.is_some_and(|at_ns| step.now.reached(at_ns + self.tuning.node_timeout_ns));
        let nodes = || step.cluster.nodes().map(|it| it.incarnation.node);
        let linked = || nodes().filter(|node| self.links.reaches(*node));
        let is_reached = |node| node == self.local.me.node || self.links.reaches(node);
        let has_controller = self.links.has_majority() && !is_forgotten;
        let connectivity = Connectivity {
            has_controller,
            heard_ns,
            is_informed: control.is_informed(step.applied),
            is_unhealthy: self.health.condition.is_some(),
            reaches_most_nodes: 2 * (1 + linked().count()) > nodes().count()
                && (has_controller || reaches_most_racks(step.cluster, is_reached)),
            has_attached_neighbor: linked().any(|node| !self.isolation.detached.contains(&node)),
        };
        if let Some(contact) = self.isolation.look(step.now, connectivity) {
            step.broadcast(self.local.me.cores, &Mail::Contact(contact));
            self.set_contact(step, contact);
            for (_, link) in self.links.one_each() {
                link.frame().detached(contact != Contact::Attached);
            }
        }
    }

    pub(crate) fn set_contact<M>(&mut self, step: &mut Step<'_, M>, contact: Contact) {
        let is_detached = contact != Contact::Attached;
        if std::mem::replace(&mut self.local.replicas.is_detached, is_detached) != is_detached {
            self.local.sweep.begin();
        }
        step.effects.push_back(Effect::Contact(contact));
    }
}

#[cfg(test)]
mod tests {
    use super::Contact::{Attached, Detached, Isolated};
    use super::*;
    use crate::at_ms;

    fn heard_at(ms: u64) -> Connectivity {
        Connectivity {
            has_controller: true,
            heard_ns: Some(at_ms(ms).monotonic_ns),
            is_informed: true,
            is_unhealthy: false,
            reaches_most_nodes: true,
            has_attached_neighbor: true,
        }
    }

    fn unheard() -> Connectivity {
        Connectivity {
            has_controller: false,
            ..heard_at(90)
        }
    }

    fn cut_off() -> Connectivity {
        Connectivity {
            reaches_most_nodes: false,
            has_attached_neighbor: false,
            ..unheard()
        }
    }

    #[test]
    fn connections_that_come_about_again_isolate_nobody() {
        let mut isolation = Isolation::default();
        let mut look = |ms, it| (isolation.look(at_ms(ms), it), isolation.deadline_ns());
        assert_eq!(look(9_000, cut_off()), (None, Some(9_100_000_000)));
        assert_eq!(look(9_001, heard_at(90)), (None, None));
        assert_eq!(look(9_600, cut_off()).0, None);
        assert_eq!(look(9_700, cut_off()), (Some(Isolated), None));
    }

    #[test]
    fn a_node_without_a_controller_is_isolated_only_if_others_have_one() {
        let mut isolation = Isolation::default();
        let mut look = |ms, it| isolation.look(at_ms(ms), it);
        assert_eq!(look(1_000, unheard()), None);
        assert_eq!(look(1_100, unheard()), Some(Detached));
        assert_eq!(
            look(
                9_000,
                Connectivity {
                    has_attached_neighbor: false,
                    ..unheard()
                }
            ),
            None
        );
        assert_eq!(look(9_100, unheard()), Some(Isolated));
        assert_eq!(look(9_200, heard_at(9_150)), Some(Attached));
    }

    /// It may have been replaced in everything that it led, and would send clients to itself.
    #[test]
    fn a_node_is_isolated_until_it_knows_what_was_decided_meanwhile() {
        let mut isolation = Isolation::default();
        let mut look = |ms, it| isolation.look(at_ms(ms), it);
        let uninformed = |it| Connectivity {
            is_informed: false,
            ..it
        };
        assert_eq!(look(100, uninformed(cut_off())), None);
        assert_eq!(look(200, uninformed(cut_off())), Some(Isolated));
        assert_eq!(look(300, cut_off()), None);
        assert_eq!(look(301, heard_at(90)), None);
        assert_eq!(look(302, heard_at(300)), None);
        assert_eq!(look(303, uninformed(heard_at(301))), None);
        assert_eq!(look(304, heard_at(301)), Some(Attached));
    }
}
