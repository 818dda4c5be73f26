//! Removes the copied ACLs and members of roles that the source no longer has. Three kinds stay:
//!
//! * The rights of an application that has [switched](super::switched) to this cluster.
//! * A denial that limits a permission which only this cluster has. Removing it would allow what neither
//!   cluster has allowed.
//! * A denial that any broker of the source still lists, or may list.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_client::calls::{AlterRoles, CreateAcls, DeleteAcls, DescribeAcls, Target};
use highwater_client::driver::{Gap, Runtime};
use highwater_meta::mirror::PAGE_MAX;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_security::acl::{Acl, AclFilter, Permission};
use highwater_security::groups::Membership;

use super::origins::{Origin, Right, Sighting};
use super::overlap::{Grounds, Rules, limits};
use super::scope::{Scope, prefix_of};
use super::switched::inherited;
use super::{Round, note};
use crate::MirrorError;
use crate::account::listed;
use crate::error::is_denial;
use crate::sites::Sites;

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
    /// The copied ACLs of one kind that the source lacks, and that stay for no switched application.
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
            if self.switched.may_need(acl) && !self.switched.opens_a_copy(acl) {
                self.origins.set(Right::Acl(acl), Some(Origin::Revoked));
            } else {
                revoked.push(acl.clone());
            }
        }
        revoked
    }

    /// The copied members that the source's roles lack, except those that stay for a switched application.
    /// `wanted` has the ACLs that the round is about to create.
    fn revoked_members(&mut self, wanted: &BTreeSet<Acl>) -> Vec<Membership> {
        let opening = self
            .ours
            .acls
            .union(wanted)
            .filter(|acl| self.switched.opens_a_copy(acl));
        let with_copies: BTreeSet<_> = opening.map(|acl| &acl.principal).collect();

        let mut revoked = Vec::new();
        for membership in self.ours.members.difference(&self.theirs.members) {
            if !self.origins.follows(Right::Member(membership)) {
                continue;
            }
            let role = &membership.role;
            if self.switched.has_principal(role) && !with_copies.contains(role) {
                self.origins
                    .set(Right::Member(membership), Some(Origin::Revoked));
            } else {
                revoked.push(membership.clone());
            }
        }
        revoked
    }

    /// The denials among these whose removal would allow something that the source does not allow. `added`
    /// has the permissions that this cluster is about to get.
    fn still_needed(
        &self,
        denials: impl IntoIterator<Item = Acl>,
        added: &BTreeSet<Acl>,
    ) -> BTreeSet<Acl> {
        let grounds = Grounds::of(&self.theirs);
        let permissions = self
            .ours
            .acls
            .union(added)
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

    fn log_departure(&self, round: &Round, membership: &Membership) {
        let mirror = &self.mirror.name;
        if round.switched.has_principal(&membership.role) {
            tracing::warn!(
                mirror,
                ?membership,
                "removed a switched application from a role that has rights on copied topics, because the \
                 source has done so; it keeps the role's rights on switched topics as ACLs of its own"
            );
        } else {
            tracing::info!(
                mirror,
                ?membership,
                "removed a member that the source's role has lost"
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

    /// Creates the permissions that a switched application keeps of a right that is about to go.
    async fn keep_parts(
        &self,
        round: &mut Round,
        parts: &BTreeSet<Acl>,
    ) -> Result<(), MirrorError> {
        let missing: Vec<_> = parts.difference(&round.ours.acls).cloned().collect();
        match self.create_acls(round, &missing).await {
            // The revoked right must not stay because the mirror's owner may not grant its parts.
            Err(MirrorError::Local(error)) if is_denial(&error) => {
                let (mirror, why) = (&self.mirror.name, MirrorError::Local(error).for_copier());
                tracing::warn!(
                    mirror,
                    why,
                    "a switched application loses its rights on the switched topics"
                );
                Ok(())
            }
            other => other,
        }
    }

    pub(super) async fn revoke_permissions(&self, round: &mut Round) -> Result<(), MirrorError> {
        let revoked = round.revoked(Permission::Allow).into_iter();
        let (wide, others): (Vec<_>, Vec<_>) =
            revoked.partition(|acl| round.switched.may_need(acl));
        self.delete_acls(round, &others).await?;

        let parts = round.switched.narrowed(&wide);
        self.keep_parts(round, &parts).await?;
        self.delete_acls(round, &wide).await
    }

    pub(super) async fn revoke_members(
        &self,
        round: &mut Round,
        wanted: &BTreeSet<Acl>,
    ) -> Result<(), MirrorError> {
        let revoked = round.revoked_members(wanted);
        if revoked.is_empty() {
            return Ok(());
        }

        let of_switched = revoked
            .iter()
            .filter(|it| round.switched.has_principal(&it.role));
        let permissions: Vec<_> = of_switched
            .flat_map(|it| inherited(&round.ours, it, Permission::Allow))
            .collect();
        let parts = round.switched.narrowed(&permissions);

        // A member that leaves a role leaves its denials too, so it first gets those that it still needs.
        let denials = revoked
            .iter()
            .flat_map(|it| inherited(&round.ours, it, Permission::Deny));
        let needed = round.still_needed(denials, &parts);
        let missing: Vec<_> = needed.difference(&round.ours.acls).cloned().collect();
        self.create_acls(round, &missing).await?;
        self.keep_parts(round, &parts).await?;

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
            self.log_departure(round, &membership);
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

        let needed = round.still_needed(lifted.iter().cloned(), &BTreeSet::new());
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
