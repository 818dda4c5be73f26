//! Compares the users of both clusters.
//!
//! No cluster exports passwords, so an operator has made every user here, and the mirror deletes none. But
//! the ACLs of a user outlive its deletion at the source, where nobody can use them any more. The mirror
//! therefore treats them as revoked.

use std::collections::BTreeSet;

use highwater_client::calls::{ListUsers, Target};
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_security::acl::Permission;

use super::origins::{Right, Sighting};
use super::overlap::Rules;
use super::{Round, note};
use crate::MirrorError;
use crate::account::listed;
use crate::sites::Sites;

impl Rules {
    /// Removes what gives these users a right.
    fn strip(&mut self, users: &BTreeSet<&String>) {
        let principals: BTreeSet<_> = users.iter().map(|name| format!("User:{name}")).collect();
        self.acls.retain(|acl| {
            acl.permission == Permission::Deny || !principals.contains(&acl.principal)
        });

        // A role with a denial may be all that keeps a user from a permission for everybody.
        let denials = self
            .acls
            .iter()
            .filter(|acl| acl.permission == Permission::Deny);
        let denied: BTreeSet<_> = denials.map(|acl| &acl.principal).collect();
        self.members
            .retain(|it| !principals.contains(&it.member) || denied.contains(&it.role));
    }
}

impl<R: Runtime> Sites<R> {
    pub(super) async fn compare_users(&self, round: &mut Round) -> Result<(), MirrorError> {
        let ours = self.local.call(Target::Any, &ListUsers).await?;
        let theirs = match self.source.call(Target::Any, &ListUsers).await {
            Ok(theirs) => theirs,
            // Not every source can list users. One that has done so before has not lost them all.
            Err(_)
                if ours
                    .keys()
                    .all(|name| round.origins.of(Right::User(name)).is_none()) =>
            {
                return Ok(());
            }
            Err(error) => return Err(MirrorError::Source(error)),
        };

        let missing: Vec<_> = theirs
            .keys()
            .filter(|it| !ours.contains_key(*it))
            .cloned()
            .collect();
        if !missing.is_empty() {
            round.entries.push(note(format!(
                "passwords cannot be copied; `highwater user create` is needed for these users: {}",
                missing.join(", ")
            )));
        }

        let mut deleted = BTreeSet::new();
        for name in ours.keys() {
            let seen = Sighting {
                is_at_source: theirs.contains_key(name),
                is_in_scope: false,
            };
            if round.origins.observe(Right::User(name), seen).is_some() && !seen.is_at_source {
                deleted.insert(name);
            }
        }
        if let Some(users) = listed("user", &deleted) {
            round.theirs.strip(&deleted);
            let text = format!(
                "the source has deleted the {users}; run `highwater user delete` here too, or `highwater \
                 mirror resume --keep-rights`"
            );
            round
                .entries
                .push(Entry::new(Subject::Rights, Weight::Fault, text));
        }
        Ok(())
    }
}
