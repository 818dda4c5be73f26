//! The rights of applications that have switched to this cluster while the mirror goes on.
//!
//! A migration revokes those rights at the source to keep the application away from there, so they stay
//! here. But no revoked right may reach a topic that is still being copied, because that topic gets the
//! source's new records. The mirror replaces such a right with the parts that the application may need.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_meta::mirror::{Description, Phase};
use highwater_security::acl::{ALL_USERS, Acl, Permission, ResourceType};
use highwater_security::groups::Membership;

use super::overlap::Rules;
use super::scope::{Names, Scope, prefix_of};

/// The topics that have switched, and who has rights on them.
#[derive(Debug, Default)]
pub(super) struct Switched {
    topics: BTreeSet<String>,
    /// The topics that have not switched yet.
    copied: BTreeSet<String>,
    principals: BTreeSet<String>,
}

fn covers_any(acl: &Acl, topics: &BTreeSet<String>) -> bool {
    // The names with a prefix follow that prefix directly.
    let first = prefix_of(acl).unwrap_or(&acl.name).to_owned();
    let nearest = topics.range(first..).next();
    acl.resource_type == ResourceType::Topic && nearest.is_some_and(|topic| acl.covers(topic))
}

impl Switched {
    pub fn of(mirror: &Description, ours: &Rules) -> Switched {
        let mut switched = Switched::default();
        for topic in &mirror.topics {
            let name = topic.link.topic.clone();
            if topic.link.phase != Phase::Released {
                switched.copied.insert(name);
            } else if !topic.partitions.is_empty() && !mutant("I72") {
                switched.topics.insert(name);
            }
        }

        let permissions = ours
            .acls
            .iter()
            .filter(|it| it.permission == Permission::Allow);
        let on_topics = permissions.filter(|acl| covers_any(acl, &switched.topics));
        let mut principals: BTreeSet<_> = on_topics.map(|acl| acl.principal.clone()).collect();
        let members = ours
            .members
            .iter()
            .filter(|it| principals.contains(&it.role));
        let members: Vec<_> = members.map(|it| it.member.clone()).collect();
        principals.extend(members);
        switched.principals = principals;
        switched
    }

    pub fn has_principal(&self, principal: &str) -> bool {
        self.principals.contains(principal)
            || self.principals.contains(ALL_USERS)
            || principal == ALL_USERS && !self.topics.is_empty()
    }

    /// Whether an ACL is about one switched topic, and so no longer concerns the mirror.
    pub fn owns(&self, acl: &Acl) -> bool {
        prefix_of(acl).is_none() && covers_any(acl, &self.topics)
    }

    /// Whether an application in this cluster may depend on an ACL.
    pub fn may_need(&self, acl: &Acl) -> bool {
        match acl.resource_type {
            ResourceType::Topic => covers_any(acl, &self.topics),
            _ => self.has_principal(&acl.principal),
        }
    }

    /// Whether an ACL permits something on a topic that is still being copied. A prefix or a wildcard
    /// counts too, because the mirror may begin to copy a new topic under it at any time.
    pub fn opens_a_copy(&self, acl: &Acl) -> bool {
        let is_wide = acl.resource_type == ResourceType::Topic && prefix_of(acl).is_some();
        acl.permission == Permission::Allow
            && (is_wide || covers_any(acl, &self.copied))
            && !mutant("I76")
    }

    /// The parts of some permissions that an application may need, and that open no copy.
    pub fn narrowed<'a>(&self, permissions: impl IntoIterator<Item = &'a Acl>) -> BTreeSet<Acl> {
        let names = Names {
            literals: self.topics.clone(),
            ..Names::default()
        };
        let switched = Scope([(ResourceType::Topic, names)].into());

        let mut parts = BTreeSet::new();
        for acl in permissions.into_iter().filter(|acl| self.may_need(acl)) {
            if self.opens_a_copy(acl) {
                parts.extend(switched.restrict(acl));
            } else if acl.resource_type != ResourceType::Cluster {
                parts.insert(acl.clone());
            }
        }
        parts
    }
}

/// The ACLs of one kind that a member has from its role, in the member's own name.
pub(super) fn inherited<'a>(
    rules: &'a Rules,
    Membership { role, member }: &'a Membership,
    permission: Permission,
) -> impl Iterator<Item = Acl> + 'a {
    let of_role = rules
        .acls
        .iter()
        .filter(move |acl| acl.principal == *role && acl.permission == permission);
    of_role.map(|acl| Acl {
        principal: member.clone(),
        ..acl.clone()
    })
}
