//! The rights of work that goes on for a user. `docs/delegation.md` lists all such work.

use highwater_base::mutants::mutant;
use highwater_meta::image::delegations::{Owner, Work};
use highwater_meta::mirror::{COPIER_ID, PROMOTION_ID, named_by};
use highwater_port::ConnectionId;
use highwater_security::ANONYMOUS;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::authorizer::{Mode, NODE_PRINCIPAL, Subject};

use crate::core::Core;

pub(crate) type Right<'a> = (Operation, (ResourceType, &'a str));

pub(crate) const ALTER_CLUSTER: Right<'static> =
    (Operation::Alter, (ResourceType::Cluster, CLUSTER));

fn is_local_user(core: &Core, subject: &Subject) -> bool {
    let first_user = core.node.security.first_user.as_ref();
    core.image
        .security
        .users
        .find(subject.user(), None, first_user)
        .is_some()
}

/// The owner of the work that a client orders. On an open listener nobody is known, and the work has to
/// survive when the cluster is secured.
pub(crate) fn owner_for(core: &Core, subject: &Subject) -> Option<Owner> {
    let is_known = subject.principal != ANONYMOUS || core.image.security.mode == Mode::Enforce;
    is_known.then(|| Owner {
        principal: subject.principal.clone(),
        groups: subject.groups.0.clone(),
        host: subject.host.to_string(),
        is_local: is_local_user(core, subject),
    })
}

/// Whether the present ACLs give an owner all of these rights, whatever the mode.
pub(crate) fn has_rights(core: &Core, owner: &Owner, rights: &[Right<'_>]) -> bool {
    let Some(subject) = owner.subject(&core.node.config.super_users) else {
        return false;
    };
    // The ACLs of a deleted user stay, because it can no longer log in to use them.
    if owner.is_local && !is_local_user(core, &subject) && !mutant("D02") {
        return false;
    }

    let acls = &core.image.security.acls;
    rights
        .iter()
        .all(|(operation, resource)| acls.decide(&subject, *operation, *resource).allows())
}

/// A connection that works for one mirror.
#[derive(Clone, Copy)]
pub(crate) struct MirrorWork<'a> {
    name: &'a str,
    pub owner: Option<&'a Owner>,
    /// The connection is the node's own, and not that of a user who promotes the mirror.
    pub is_node: bool,
}

impl<'a> MirrorWork<'a> {
    pub fn of(core: &'a Core, id: ConnectionId) -> Option<MirrorWork<'a>> {
        let connection = core.connections.get(id)?;
        let client_id = connection.client.id.as_deref()?;
        let name = named_by(COPIER_ID, client_id)
            .or_else(|| named_by(PROMOTION_ID, client_id).filter(|_| !mutant("D05")))?;
        Some(MirrorWork {
            name,
            owner: core.image.delegations.owner(Work::Mirror, name),
            is_node: connection
                .caller
                .subject
                .as_ref()
                .is_some_and(|it| it.principal == NODE_PRINCIPAL),
        })
    }

    /// Whether the mirror has a right. The connection's own principal needs it too.
    #[cold]
    pub fn has_right(self, core: &Core, right: Right<'_>) -> bool {
        // The copier has to know every topic here, or it could copy an ACL that covers a hidden one.
        let is_lookup = matches!(
            right,
            (
                Operation::Describe,
                (ResourceType::Topic | ResourceType::Group, _)
            )
        );
        if self.is_node && is_lookup || mutant("D01") {
            return true;
        }

        match self.owner {
            Some(owner) => has_rights(core, owner, &[ALTER_CLUSTER, right]),
            // An upgrade must not stop the copy. `screening` keeps such a mirror away from ACLs and quotas.
            None => core.image.mirrors.definitions.contains_key(self.name),
        }
    }
}
