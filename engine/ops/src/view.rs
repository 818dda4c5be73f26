//! The cores as one caller sees them: without the topics and groups that it may not describe.

use std::sync::Arc;

use highwater_security::acl::{Operation, ResourceType};
use highwater_security::authorizer::{Acls, Mode, Subject};

use crate::access::AccessRules;
use crate::audit::Source;
use crate::figures::GroupFigures;
use crate::node::NotReady;
use crate::{Answer, Cores, Node, OpenQuestion};

/// See the module.
#[derive(Clone)]
pub struct View {
    pub node: Arc<Node>,
    pub restriction: Option<Restriction>,
}

/// A caller, and the rules that apply to it.
#[derive(Clone)]
pub struct Restriction {
    mode: Mode,
    acls: Arc<Acls>,
    pub(crate) subject: Subject,
    source: Source,
}

impl Restriction {
    /// For one request.
    #[must_use]
    pub fn new(rules: &AccessRules, subject: Subject, source: &Source) -> Restriction {
        Restriction {
            mode: rules.mode,
            acls: Arc::clone(&rules.acls),
            subject: rules.acls.narrowed(&subject),
            source: source.clone(),
        }
    }
}

impl View {
    /// Whether a produce request of this user for the topic would be allowed.
    #[must_use]
    pub fn may_produce(&self, topic: &str) -> bool {
        let enforced = self
            .restriction
            .as_ref()
            .filter(|it| !matches!(it.mode, Mode::Off | Mode::Audit));
        enforced.is_none_or(|it| {
            it.acls
                .decide(&it.subject, Operation::Write, (ResourceType::Topic, topic))
                .allows()
        })
    }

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
        let Some(it) = self.restriction.as_ref().filter(|it| it.mode != Mode::Off) else {
            return true;
        };
        let is_granted = it
            .acls
            .decide(&it.subject, Operation::Describe, (kind, name))
            .allows();
        if !is_granted && it.mode == Mode::Audit {
            self.node.facts.security.record_unfiltered(
                &it.subject.principal,
                &it.source,
                kind,
                name,
            );
        }
        is_granted || it.mode == Mode::Audit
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
        Answer::SlowRequests(requests) => requests.retain(|it| sees(&it.topic)),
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
