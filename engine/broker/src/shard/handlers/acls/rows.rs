//! The resources of a DescribeAcls response. It first sorts the ACLs by resource, and then encodes those.
//!
//! Unlike other long responses it shows one moment. A tool that copies ACLs could otherwise get a new
//! permission without the denial that was created before it.

use std::collections::BTreeMap;

use highwater_security::acl::{Acl, AclFilter};
use highwater_wire::describe_acls::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse, RoleMember,
};
use highwater_wire::{Array, EncodeError};

use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Rows, Slice, encode_row};

/// The ACLs that one slice sorts, or the resources that it encodes.
const SLICE_ENTRIES: usize = 256;
/// The memory of an ACL with a resource of its own.
const ACL_BYTES: usize = 256;

/// Encoded ACLs by resource type, name and pattern type.
type Resources = BTreeMap<(i8, String, i8), Slice>;

struct AclRows {
    filter: AclFilter,
    lists_roles: bool,
    /// The generation of the ACLs when the request arrived.
    generation: u64,
    /// Where the next slice goes on sorting. `None` before the first slice, and when all are sorted.
    next: Option<Acl>,
    is_sorted: bool,
    resources: Resources,
}

/// Whether the ACLs are indexed by something that this filter names.
fn is_indexed(filter: &AclFilter) -> bool {
    let [name, principal, _] = &filter.texts;
    let [_, pattern_type, ..] = filter.codes;
    principal.is_some() || name.is_some() && pattern_type != AclFilter::MATCH
}

pub(super) fn respond(
    cx: &mut Context<'_>,
    arrived: &Arrived<'_>,
    filter: AclFilter,
    lists_roles: bool,
) {
    let security = &cx.core.image.security;
    let bytes = arrived.body().len() + security.acls.count() * ACL_BYTES;
    // Roles are read after the last slice, but have to show the same moment as the ACLs.
    let is_long = security.acls.count() > SLICE_ENTRIES && !is_indexed(&filter) && !lists_roles;

    let rows = AclRows {
        filter,
        lists_roles,
        generation: security.acl_generation,
        next: None,
        is_sorted: false,
        resources: BTreeMap::new(),
    };
    cx.respond_with(arrived.request, rows, is_long.then_some(bytes));
}

fn add(resources: &mut Resources, request: &Request, acl: &Acl) -> Encoded {
    let [resource_type, pattern_type, operation, permission_type] = acl.codes();
    let description = AclDescription {
        principal: &acl.principal,
        host: &acl.host,
        operation,
        permission_type,
    };
    let resource = (resource_type, acl.name.clone(), pattern_type);
    let acls = resources.entry(resource).or_default();
    acls.push(request, &description)
}

impl AclRows {
    fn sort_slice(&mut self, core: &Core, request: &Request) -> Encoded {
        let security = &core.image.security;
        if is_indexed(&self.filter) {
            for acl in security.acls.matching(&self.filter) {
                add(&mut self.resources, request, acl)?;
            }
            self.is_sorted = true;
            return Ok(());
        }

        let mut room = SLICE_ENTRIES;
        if security.acl_generation != self.generation {
            // Start again in one step, so that a stream of changes cannot starve the response.
            self.resources.clear();
            self.next = None;
            room = usize::MAX;
        }

        let first = self.next.take();
        for list in security.acls.lists_from(first.as_ref()) {
            if room == 0 {
                self.next = Some(list[0].clone());
                return Ok(());
            }
            room = room.saturating_sub(list.len());

            for acl in list.iter().filter(|it| self.filter.matches(it)) {
                add(&mut self.resources, request, acl)?;
            }
        }
        self.is_sorted = true;
        Ok(())
    }
}

impl Rows for AclRows {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let mut slice = Slice::default();
        if !self.is_sorted {
            self.sort_slice(core, request)?;
            return Ok(slice);
        }

        while slice.rows() < SLICE_ENTRIES
            && let Some(((resource_type, name, pattern_type), acls)) = self.resources.pop_first()
        {
            slice.push_around(request, acls, |count, bytes| {
                let blank = vec![AclDescription::default(); count];
                let row = DescribeAclsResource {
                    resource_type,
                    resource_name: &name,
                    pattern_type,
                    acls: Array::from(&blank),
                };
                encode_row(request, &row, bytes)
            })?;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.is_sorted && self.resources.is_empty()
    }

    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let resources = vec![DescribeAclsResource::default(); count];
        let pairs = core.image.security.acls.roles.pairs();
        let memberships: Vec<_> = pairs
            .take_while(|_| self.lists_roles)
            .map(|(role, member)| RoleMember { role, member })
            .collect();
        let response = DescribeAclsResponse {
            memberships: Array::from(&memberships),
            resources: Array::from(&resources),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
