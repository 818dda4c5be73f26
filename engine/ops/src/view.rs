//! The cores as one caller sees them: without the topics and groups that it may not describe.

use std::sync::Arc;

use highwater_security::acl::{Operation, ResourceType};
use highwater_security::authorizer::{Acls, Subject};

use crate::figures::GroupFigures;
use crate::node::NotReady;
use crate::{Answer, Cores, Node, OpenQuestion};

/// See the module.
#[derive(Clone)]
pub struct View {
    pub node: Arc<Node>,
    pub restriction: Option<(Arc<Acls>, Subject)>,
}

impl View {
    pub(crate) fn cores(&self) -> Result<&dyn Cores, NotReady> {
        self.node.cores().and(Ok(self))
    }
}

impl Cores for View {
    fn count(&self) -> u16 {
        self.node.cores().map_or(1, Cores::count)
    }

    fn send(&self, core: u16, question: OpenQuestion) -> bool {
        self.node.cores().is_ok_and(|it| it.send(core, question))
    }

    fn sees(&self, kind: ResourceType, name: &str) -> bool {
        self.restriction.as_ref().is_none_or(|(acls, subject)| {
            acls.decide(subject, Operation::Describe, (kind, name))
                .allows()
        })
    }
}

/// Removes what the caller may not see from a core's answer.
pub(crate) fn filtered(cores: &dyn Cores, mut answer: Answer) -> Answer {
    let sees = |topic: &str| cores.sees(ResourceType::Topic, topic);
    let keep = |group: &mut GroupFigures| {
        group.committed.retain(|it| sees(&it.topic));
        cores.sees(ResourceType::Group, &group.group)
    };
    match &mut answer {
        Answer::Core(figures) => figures.slowest.retain(|it| sees(&it.topic)),
        Answer::Topics { topics, .. } => topics.retain(|it| sees(&it.name)),
        Answer::Damage { damage, .. } => damage.partitions.retain(|it| sees(&it.topic)),
        Answer::Groups(page) => page.groups.retain_mut(keep),
        Answer::Group(group) => drop(group.take_if(|it| !keep(it))),
        Answer::Partitions { .. }
        | Answer::Connections(_)
        | Answer::Marks(_)
        | Answer::Timestamps { .. }
        | Answer::Access(_) => {}
        // The console shares these between its callers, and filters them itself.
        Answer::Found(_) => {}
    }
    answer
}
