//! Work that goes on after the request that ordered it, and the user whose rights it has.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_security::authorizer::Subject;
use highwater_security::groups::Groups;
use rkyv::{Archive, Deserialize, Serialize};

use super::{Effect, Image};
use crate::record::MetadataRecord;

/// The kinds of work that have an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize)]
pub enum Work {
    /// Named by the mirror.
    Mirror,
    /// Named by the share group.
    DeadLetters,
}

/// The login that ordered some work. Its roles and ACLs are looked up at each use.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Owner {
    pub principal: String,
    /// The text of the login's [`Groups`].
    pub groups: String,
    /// The client's IP address.
    pub host: String,
    /// The owner is a user of this cluster, and loses its rights when it is deleted.
    pub is_local: bool,
}

impl Owner {
    /// `None` if the stored address is invalid.
    #[must_use]
    pub fn subject(&self, super_users: &[String]) -> Option<Subject> {
        let groups = Groups(self.groups.clone());
        Some(Subject::new(
            self.principal.clone(),
            groups,
            self.host.parse().ok()?,
            super_users,
        ))
    }
}

/// Gives some work its owner. An empty principal removes the owner.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Delegation {
    pub work: Work,
    pub name: String,
    pub owner: Owner,
}

impl MetadataRecord {
    /// Sets or removes the owner of some work.
    #[must_use]
    pub fn of_owner(work: Work, name: &str, owner: Option<&Owner>) -> MetadataRecord {
        MetadataRecord::Delegation(Box::new(Delegation {
            work,
            name: name.to_owned(),
            owner: owner.cloned().unwrap_or_default(),
        }))
    }
}

/// At most one owner for each mirror, and for each group with settings. The pages of the mirrors' ledgers
/// are stored here too, under names that no mirror has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegations(BTreeMap<Work, BTreeMap<String, Owner>>);

impl Delegations {
    /// `None` for work that was ordered before cluster version 6, or without a login and enforced ACLs.
    #[must_use]
    pub fn owner(&self, work: Work, name: &str) -> Option<&Owner> {
        self.0.get(&work)?.get(name)
    }

    pub(crate) fn owners(&self, work: Work) -> impl Iterator<Item = &Owner> {
        self.0.get(&work).into_iter().flat_map(BTreeMap::values)
    }

    /// The owners' part of a snapshot or a catalog.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0.iter().flat_map(|(work, owners)| {
            owners
                .iter()
                .map(|(name, owner)| MetadataRecord::of_owner(*work, name, Some(owner)))
        })
    }
}

impl Image {
    pub(super) fn delegate(&mut self, record: &Delegation) -> Effect {
        let owners = self.delegations.0.entry(record.work).or_default();
        if record.owner.principal.is_empty() {
            owners.remove(&record.name);
        } else {
            owners.insert(record.name.clone(), record.owner.clone());
        }

        // The connections of a mirror have cached the verdicts on its former owner.
        self.security.acl_generation += u64::from(record.work == Work::Mirror);
        Effect::None
    }

    /// Ends the cached verdicts of a user's mirrors, because the user may have been deleted.
    pub(super) fn recheck_mirrors_of(&mut self, user: &str) {
        let mut owners = self.delegations.owners(Work::Mirror);
        if owners.any(|owner| owner.principal.strip_prefix("User:") == Some(user)) && !mutant("D03")
        {
            self.security.acl_generation += 1;
        }
    }
}
