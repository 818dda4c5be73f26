//! Copies ACLs, roles and quotas if the mirror asks for them, and follows their removal at the source.
//!
//! A round lists both clusters, and fails if a listing does, so an unknown right is never taken for a
//! revoked one. It orders its changes so that an interruption leaves no more open than the round would:
//!
//! 1. It removes permissions, whatever may fail later.
//! 2. It adds denials, and removes members from roles.
//! 3. It adds members, and then permissions.
//! 4. It removes denials.

mod origins;
mod overlap;
mod quotas;
mod revocation;
mod scope;
mod survey;
mod switched;
mod users;

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::calls::{
    AlterRoles, Call, DescribeAcls, FetchMetadata, ListQuotas, ListRoles, Target,
};
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::ledger::Book;
use highwater_meta::mirror::{PAGE_MAX, State};
use highwater_security::acl::{Acl, AclFilter, Permission};
use highwater_security::groups::Membership;

pub use self::origins::keep_rights;
use self::origins::{Origins, Right};
use self::overlap::Rules;
pub(crate) use self::scope::Names;
use self::scope::{Scope, SharedPermissions};
pub(crate) use self::survey::Actor;
use self::switched::Switched;
use crate::MirrorError;
use crate::description::describe;
use crate::error::is_denial;
use crate::sites::Sites;

/// No cluster stores more.
const ACLS_MAX: usize = 50_000;

fn add_wanted(
    wanted: &mut BTreeSet<Acl>,
    acls: impl IntoIterator<Item = Acl>,
) -> Result<(), MirrorError> {
    wanted.extend(acls);
    if wanted.len() <= ACLS_MAX {
        return Ok(());
    }
    Err(MirrorError::Other(format!(
        "the mirrored topics and groups need more than {ACLS_MAX} ACLs; create the source's wildcard and \
         prefixed ACLs here yourself"
    )))
}

fn note(text: String) -> Entry {
    Entry::new(Subject::Rights, Weight::Note, text)
}

/// One comparison of the ACLs and roles of both clusters.
struct Round {
    theirs: Rules,
    /// It follows the changes that the round makes.
    ours: Rules,
    origins: Origins,
    switched: Switched,
    entries: Vec<Entry>,
}

impl Round {
    /// The ACLs that the mirror copies.
    fn wanted(&mut self, scope: &Scope) -> Result<BTreeSet<Acl>, MirrorError> {
        let (theirs, ours) = (&self.theirs.acls, &self.ours.acls);
        let shared = SharedPermissions::of(theirs.intersection(ours));

        let (mut wanted, mut left_out) = (BTreeSet::new(), 0);
        for acl in theirs {
            let mut copies = scope.restrict(acl);
            if acl.permission == Permission::Deny && !scope.contains(acl) {
                copies.extend(shared.restrict(acl));
            }
            if !ours.contains(acl) {
                left_out += usize::from(!scope.contains(acl));
            } else if !copies.is_empty() {
                // This cluster has the whole ACL already, so it needs none of its parts.
                copies = vec![acl.clone()];
            }
            add_wanted(&mut wanted, copies)?;
        }

        if left_out > 0 {
            self.entries.push(note(format!(
                "{left_out} ACLs of the source reach beyond the mirror, and are copied in part or not at \
                 all; create those that you need here"
            )));
        }
        Ok(wanted)
    }

    fn missing(&self, wanted: &BTreeSet<Acl>, permission: Permission) -> Vec<Acl> {
        let missing = wanted.difference(&self.ours.acls);
        missing
            .filter(|acl| acl.permission == permission)
            .cloned()
            .collect()
    }
}

impl<R: Runtime> Sites<R> {
    async fn on_both<C: Call>(&self, call: &C) -> Result<[C::Answer; 2], MirrorError> {
        Ok([
            self.source
                .call(Target::Any, call)
                .await
                .map_err(MirrorError::Source)?,
            self.local.call(Target::Any, call).await?,
        ])
    }

    /// The ACLs of the source and of this cluster. `None` if the source has authorization off.
    async fn acls(&self) -> Result<Option<[BTreeSet<Acl>; 2]>, MirrorError> {
        match self.on_both(&DescribeAcls(AclFilter::ALL)).await {
            Err(MirrorError::Source(error))
                if error.code() == Some(ErrorCode::SecurityDisabled) =>
            {
                Ok(None)
            }
            found => Ok(Some(found?.map(BTreeSet::from_iter))),
        }
    }

    /// Fails if the ACLs or quotas that the mirror copies cannot be listed. It changes nothing.
    pub(crate) async fn check_security(&self) -> Result<(), MirrorError> {
        if self.mirror.acls {
            self.acls().await?;
        }
        if self.mirror.quotas {
            self.on_both(&ListQuotas).await?;
        }
        Ok(())
    }

    /// Returns what is left to the operator.
    pub(crate) async fn follow_security(&self, actor: Actor) -> Result<Vec<Entry>, MirrorError> {
        let mut entries = Vec::new();
        if self.mirror.quotas {
            // A failure about quotas must not keep a revoked ACL alive.
            let found = self.follow_quotas().await;
            entries = found.unwrap_or_else(|error| vec![error.entry(Subject::Rights)]);
        }
        if self.mirror.acls {
            entries.extend(self.follow_acls(actor).await?);
        } else if let Ok(acls @ [_, ..]) = self
            .source
            .call(Target::Any, &DescribeAcls(AclFilter::ALL))
            .await
            .as_deref()
        {
            entries.push(note(format!(
                "the {} ACLs of the source are not copied; --acls copies those of the mirror",
                acls.len()
            )));
        }
        Ok(entries)
    }

    /// It has to follow the listings, so that it notices if another cluster has answered them.
    async fn origins(&self, book: Book) -> Result<Origins, MirrorError> {
        let call = FetchMetadata {
            topics: Some(Vec::new()),
        };
        let source = self
            .source
            .call(Target::Any, &call)
            .await
            .map_err(MirrorError::Source)?;
        let source = source.cluster_id.as_deref().unwrap_or_default();
        Ok(Origins::load(&self.local, &self.mirror.name, book, source).await?)
    }

    async fn follow_acls(&self, actor: Actor) -> Result<Vec<Entry>, MirrorError> {
        let Some([their_acls, our_acls]) = self.acls().await? else {
            let text =
                "the source has authorization off, so it has no ACLs to copy, and those here stay";
            return Ok(vec![note(text.into())]);
        };
        let [their_members, our_members] = self.on_both(&ListRoles).await?.map(BTreeSet::from_iter);
        let ours = Rules {
            acls: our_acls,
            members: our_members,
        };
        let origins = self.origins(Book::Acls).await?;

        // An operator revokes rights at the source after a switch. The mirror is read after the ACLs, so a
        // round that sees such a revocation sees the switch too.
        let all = describe(&self.local, &self.mirror.name).await?;
        let is_running = all
            .mirrors
            .iter()
            .any(|it| it.name == self.mirror.name && it.state == State::Running);
        if actor == Actor::Copier && !is_running {
            return Ok(Vec::new());
        }
        let mut round = Round {
            switched: Switched::of(&all, &ours),
            theirs: Rules {
                acls: their_acls,
                members: their_members,
            },
            ours,
            origins,
            entries: Vec::new(),
        };
        if !round.origins.is_kept() {
            let text =
                "the controller has release 0.4.0, so rights that the source has revoked stay here";
            round.entries.push(note(text.into()).unknown());
        }

        let users = self.compare_users(&mut round).await;
        self.revoke_permissions(&mut round).await?;
        users?;

        let acls = [&round.theirs.acls, &round.ours.acls];
        let scope = self
            .scope(actor, all.topics, acls, &mut round.entries)
            .await?;
        let mut wanted = round.wanted(&scope)?;
        let denials = round.missing(&wanted, Permission::Deny);
        self.create_acls(&mut round, &denials).await?;
        self.revoke_members(&mut round, &wanted).await?;

        self.copy_members(&mut round, &scope, &mut wanted).await?;
        for permission in [Permission::Deny, Permission::Allow] {
            let missing = round.missing(&wanted, permission);
            self.create_acls(&mut round, &missing).await?;
        }
        self.lift_denials(&mut round).await?;

        round.observe(&scope, &wanted);
        round.origins.finish(&self.local).await?;
        Ok(round.entries)
    }

    /// Copies the members of the roles in `wanted`. For a member that is left out, it adds the role's
    /// denials to `wanted`.
    async fn copy_members(
        &self,
        round: &mut Round,
        scope: &Scope,
        wanted: &mut BTreeSet<Acl>,
    ) -> Result<(), MirrorError> {
        let named: BTreeSet<_> = wanted.iter().map(|acl| &acl.principal).collect();
        let mut missing = BTreeMap::<_, Vec<_>>::new();
        for membership in round.theirs.members.difference(&round.ours.members) {
            if named.contains(&membership.role) {
                missing
                    .entry(&membership.role)
                    .or_default()
                    .push(membership.clone());
            }
        }

        let outside = round
            .ours
            .acls
            .iter()
            .filter(|acl| acl.permission == Permission::Allow && !scope.contains(acl));
        let with_other_rights: BTreeSet<_> = outside.map(|acl| &acl.principal).collect();
        for (role, memberships) in missing {
            let obstacle = if with_other_rights.contains(role) && !mutant("D13") {
                Some("it has rights here beyond the mirror".to_owned())
            } else {
                round
                    .origins
                    .claim(&self.local, memberships.iter().map(Right::Member))
                    .await?;
                self.add_members(&memberships).await?
            };
            let Some(why) = obstacle else { continue };
            round.entries.push(note(format!(
                "{} members of {role} are not copied: {why}; `highwater role add` adds them",
                memberships.len()
            )));

            let denials = wanted
                .iter()
                .filter(|acl| acl.principal == *role && acl.permission == Permission::Deny);
            for denial in Vec::from_iter(denials.filter(|_| !mutant("D14")).cloned()) {
                let of_member = |it: &Membership| Acl {
                    principal: it.member.clone(),
                    ..denial.clone()
                };
                add_wanted(wanted, memberships.iter().map(of_member))?;
            }
        }
        Ok(())
    }

    /// Returns the reason if this cluster denies the change.
    async fn add_members(&self, memberships: &[Membership]) -> Result<Option<String>, MirrorError> {
        for page in memberships.chunks(PAGE_MAX) {
            let call = AlterRoles {
                memberships: page.to_vec(),
                is_present: true,
            };
            match self.local.call(Target::Any, &call).await {
                Err(error) if is_denial(&error) => {
                    return Ok(Some(MirrorError::Local(error).for_copier()));
                }
                other => other?,
            }
        }
        Ok(None)
    }
}
