//! Removes the copied ACLs and members of roles that the source no longer has. Three kinds stay:
//!
//! * The rights of an application that has switched to this cluster. A migration revokes them at the source
//!   to keep the application away from there.
//! * A denial that limits a permission which only this cluster has. Removing it would allow what neither
//!   cluster has allowed.
//! * A denial that any broker of the source still lists, or may list.
//!
//! A switched application does lose a revoked ACL on a topic that is still being copied. It would otherwise
//! go on getting the source's new records.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_client::calls::{AlterRoles, CreateAcls, DeleteAcls, DescribeAcls, Target};
use highwater_client::driver::{Gap, Runtime};
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{Description, PAGE_MAX, Phase};
use highwater_security::acl::{ALL_USERS, Acl, AclFilter, Permission, ResourceType};
use highwater_security::groups::Membership;

use super::origins::{Origin, Right, Sighting};
use super::overlap::{Grounds, Rules, limits};
use super::scope::{Scope, prefix_of};
use super::{Round, note};
use crate::MirrorError;
use crate::account::listed;
use crate::sites::Sites;

/// The topics that have switched to this cluster while the mirror goes on, and who has rights on them.
#[derive(Debug, Default)]
pub(super) struct Switched {
    topics: BTreeSet<String>,
    principals: BTreeSet<String>,
}

impl Switched {
    pub fn of(mirror: &Description, ours: &Rules) -> Switched {
        let released = mirror
            .topics
            .iter()
            .filter(|it| it.link.phase == Phase::Released);
        let existing = released.filter(|it| !it.partitions.is_empty() && !mutant("I72"));
        let mut switched = Switched {
            topics: existing.map(|it| it.link.topic.clone()).collect(),
            ..Switched::default()
        };

        let permissions = ours
            .acls
            .iter()
            .filter(|it| it.permission == Permission::Allow);
        let on_topics = permissions.filter(|acl| switched.covers_topic(acl));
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

    fn covers_topic(&self, acl: &Acl) -> bool {
        // The names with a prefix follow that prefix directly.
        let first = prefix_of(acl).unwrap_or(&acl.name).to_owned();
        let nearest = self.topics.range(first..).next();
        acl.resource_type == ResourceType::Topic && nearest.is_some_and(|topic| acl.covers(topic))
    }

    fn has_principal(&self, principal: &str) -> bool {
        self.principals.contains(principal)
            || self.principals.contains(ALL_USERS)
            || principal == ALL_USERS && !self.topics.is_empty()
    }

    /// Whether an ACL is about one switched topic, and so no longer concerns the mirror.
    fn owns(&self, acl: &Acl) -> bool {
        prefix_of(acl).is_none() && self.covers_topic(acl)
    }

    /// Whether an application in this cluster may depend on an ACL.
    fn may_need(&self, acl: &Acl) -> bool {
        match acl.resource_type {
            ResourceType::Topic => self.covers_topic(acl),
            _ => self.has_principal(&acl.principal),
        }
    }
}

fn described(acl: &Acl) -> String {
    let Acl {
        principal,
        operation,
        resource_type,
        name,
        ..
    } = acl;
    let names = if prefix_of(acl).is_some_and(|it| !it.is_empty()) {
        "*"
    } else {
        ""
    };
    format!("{principal} {operation:?} on {resource_type:?} {name}{names}")
}

impl Round {
    /// The copied ACLs of one kind that the source lacks, and that no switched application may need.
    fn revoked(&mut self, permission: Permission) -> Vec<Acl> {
        let grounds = Grounds::of(&self.theirs);
        let mut revoked = Vec::new();
        for acl in self
            .ours
            .acls
            .iter()
            .filter(|it| it.permission == permission)
        {
            if grounds.support(acl) || !self.origins.follows(Right::Acl(acl)) {
                continue;
            }
            if self.switched.may_need(acl) {
                self.origins.set(Right::Acl(acl), Some(Origin::Doubtful));
            } else {
                revoked.push(acl.clone());
            }
        }
        revoked
    }

    /// The denials among these whose removal would allow something that the source does not allow.
    fn still_needed(&self, denials: impl IntoIterator<Item = Acl>) -> BTreeSet<Acl> {
        let grounds = Grounds::of(&self.theirs);
        let permissions = self
            .ours
            .acls
            .iter()
            .filter(|it| it.permission == Permission::Allow);
        let only_here: Vec<_> = permissions.filter(|acl| !grounds.support(acl)).collect();
        let is_needed = |denial: &Acl| {
            only_here.iter().any(|it| limits(denial, it))
                && !grounds.permit(denial)
                && !mutant("I71")
        };
        denials.into_iter().filter(is_needed).collect()
    }

    /// Updates the origins of all ACLs and members here, and reports those that the source lacks.
    /// `wanted` has the ACLs that the mirror copies.
    pub(super) fn observe(&mut self, scope: &Scope, wanted: &BTreeSet<Acl>) {
        let grounds = Grounds::of(&self.theirs);
        let (mut undecided, mut own) = (BTreeSet::new(), 0);
        let mut roles: BTreeSet<_> = wanted.iter().map(|acl| &acl.principal).collect();
        for acl in &self.ours.acls {
            if self.switched.owns(acl) {
                continue;
            }
            // If a wider ACL of the source merely covers this one, the source may never have had it.
            let is_at_source = grounds.support(acl);
            let is_only_covered = is_at_source && !self.theirs.acls.contains(acl);
            let seen = Sighting {
                is_at_source,
                is_in_scope: wanted.contains(acl) || scope.contains(acl) && !is_only_covered,
            };
            let origin = self.origins.observe(Right::Acl(acl), seen);
            if seen.is_at_source {
                continue;
            }
            if origin.is_some() && acl.permission == Permission::Allow {
                undecided.insert(described(acl));
                roles.insert(&acl.principal);
            } else if origin != Some(Origin::Copied) {
                own += 1;
            }
        }

        for membership in &self.ours.members {
            let seen = Sighting {
                is_at_source: self.theirs.members.contains(membership),
                is_in_scope: roles.contains(&membership.role),
            };
            let origin = self.origins.observe(Right::Member(membership), seen);
            match (origin, seen.is_at_source) {
                (_, true) => {}
                (None, false) => own += 1,
                (Some(_), false) => {
                    _ = undecided.insert(format!("{} in {}", membership.member, membership.role))
                }
            }
        }

        if let Some(rights) = listed("right", &undecided) {
            let text = format!(
                "the source lacks rights that may be this cluster's own; delete them here, or keep them \
                 with `highwater mirror resume --keep-rights`: {rights}"
            );
            self.entries
                .push(Entry::new(Subject::Rights, Weight::Fault, text));
        }
        if own > 0 {
            self.entries.push(note(format!(
                "{own} ACLs or members of roles exist only here, and stay"
            )));
        }
    }
}

impl<R: Runtime> Sites<R> {
    fn log_removal(&self, round: &Round, acl: &Acl) {
        let (mirror, right) = (&self.mirror.name, described(acl));
        if acl.permission == Permission::Allow && round.switched.has_principal(&acl.principal) {
            tracing::warn!(
                mirror,
                ?right,
                "removed an ACL of a switched application, because the source has revoked it and the topic \
                 is still being copied; if the application needs the ACL, grant it again at the source"
            );
        } else {
            let permission = acl.permission;
            tracing::info!(
                mirror,
                ?right,
                ?permission,
                "removed an ACL that the source has deleted"
            );
        }
    }

    async fn delete_acls(&self, round: &mut Round, acls: &[Acl]) -> Result<(), MirrorError> {
        for page in acls.chunks(PAGE_MAX) {
            let filters = page.iter().map(AclFilter::exactly).collect();
            self.local.call(Target::Any, &DeleteAcls(filters)).await?;
            for acl in page {
                self.log_removal(round, acl);
                round.ours.acls.remove(acl);
                round.origins.set(Right::Acl(acl), None);
            }
        }
        Ok(())
    }

    pub(super) async fn create_acls(
        &self,
        round: &mut Round,
        acls: &[Acl],
    ) -> Result<(), MirrorError> {
        round
            .origins
            .claim(&self.local, acls.iter().map(Right::Acl))
            .await?;
        for page in acls.chunks(PAGE_MAX) {
            self.local
                .call(Target::Any, &CreateAcls(page.to_vec()))
                .await?;
            round.ours.acls.extend(page.iter().cloned());
        }
        Ok(())
    }

    pub(super) async fn revoke_permissions(&self, round: &mut Round) -> Result<(), MirrorError> {
        let revoked = round.revoked(Permission::Allow);
        self.delete_acls(round, &revoked).await
    }

    pub(super) async fn revoke_members(&self, round: &mut Round) -> Result<(), MirrorError> {
        let mut revoked = Vec::new();
        for membership in round.ours.members.difference(&round.theirs.members) {
            if !round.origins.follows(Right::Member(membership)) {
                continue;
            }
            if round.switched.has_principal(&membership.role) {
                round
                    .origins
                    .set(Right::Member(membership), Some(Origin::Doubtful));
            } else {
                revoked.push(membership.clone());
            }
        }
        if revoked.is_empty() {
            return Ok(());
        }

        // A member that leaves a role leaves its denials too, so it first gets those that it still needs.
        let denials: Vec<_> = round
            .ours
            .acls
            .iter()
            .filter(|it| it.permission == Permission::Deny)
            .collect();
        let of_members = revoked.iter().flat_map(|Membership { role, member }| {
            let of_role = denials
                .iter()
                .filter(move |denial| denial.principal == *role);
            of_role.map(move |denial| Acl {
                principal: member.clone(),
                ..(*denial).clone()
            })
        });
        let needed = round.still_needed(of_members);
        let missing: Vec<_> = needed.difference(&round.ours.acls).cloned().collect();
        self.create_acls(round, &missing).await?;

        for membership in revoked {
            let call = AlterRoles {
                memberships: vec![membership.clone()],
                is_present: false,
            };
            // The role may be a super user by now. Such a member must not hold up the others.
            if let Err(error) = self.local.call(Target::Any, &call).await {
                let why = MirrorError::Local(error).for_copier();
                let text = format!(
                    "{} is not removed from {}: {why}",
                    membership.member, membership.role
                );
                round
                    .entries
                    .push(Entry::new(Subject::Rights, Weight::Fault, text));
                continue;
            }
            let mirror = &self.mirror.name;
            tracing::info!(
                mirror,
                ?membership,
                "removed a member that the source's role has lost"
            );
            round.origins.set(Right::Member(&membership), None);
            round.ours.members.remove(&membership);
        }
        Ok(())
    }

    /// It has to follow all other changes of a round, which may bring the denials that replace these.
    pub(super) async fn lift_denials(&self, round: &mut Round) -> Result<(), MirrorError> {
        let mut lifted = round.revoked(Permission::Deny);
        if lifted.is_empty() {
            return Ok(());
        }

        let needed = round.still_needed(lifted.iter().cloned());
        lifted.retain(|denial| !needed.contains(denial));
        if let Some(denials) = listed("denial", &needed.iter().map(described).collect()) {
            round.entries.push(note(format!(
                "the source has lifted denials that stay here, because they limit permissions which only \
                 this cluster has: {denials}"
            )));
        }
        if lifted.is_empty() {
            return Ok(());
        }

        // The broker that has listed the ACLs may be behind the others, and may never have had the denial.
        let listings = self.source.call_all(&DescribeAcls(AclFilter::ALL)).await;
        let listings = listings.map_err(MirrorError::Source)?;
        if let Some(error) = listings.gaps.first().map(Gap::error) {
            let text = format!(
                "{} lifted denials stay until all brokers of the source respond: {error}",
                lifted.len()
            );
            round
                .entries
                .push(Entry::new(Subject::Rights, Weight::Pending, text).unknown());
            return Ok(());
        }
        for (_, acls) in listings.found {
            let listed = Rules {
                acls: acls.into_iter().collect(),
                ..Rules::default()
            };
            let grounds = Grounds::of(&listed);
            lifted.retain(|denial| !grounds.support(denial));
        }
        self.delete_acls(round, &lifted).await
    }
}
