//! DescribeAcls, CreateAcls and DeleteAcls. Tagged fields of the first two list and change roles.

mod rows;

use highwater_base::ErrorCode;
use highwater_meta::change::{Changed, SecurityChange};
use highwater_meta::{Change, ChangeError, ChangeOutcome};
use highwater_security::acl::{Acl, AclFilter};
use highwater_security::authorizer::Mode;
use highwater_security::groups::Membership;
use highwater_wire::Array;
use highwater_wire::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use highwater_wire::delete_acls::{
    DeleteAclsRequest, DeleteAclsResponse, FilterResult, MatchingAcl,
};
use highwater_wire::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
use crate::core::Core;
use crate::shard::handlers::as_answer;

/// Filters of one request that may have to look at every ACL.
const SCANS_MAX: usize = 100;

/// Without an authorizer the response is Kafka's, which MirrorMaker relies on.
fn checked<T>(core: &Core, entry: Result<T, String>) -> Result<T, ChangeError> {
    if core.image.security.mode == Mode::Off {
        let message = "no authorizer is configured. With ACLs the console and the metrics need a \
                       login, over loopback (as through `ssh -L`) or with ops_tls. So \
                       run `highwater user create admin` first; then `highwater config set \
                       --all-brokers authorization.mode=audit` enables them";
        return Err(ChangeError::new(ErrorCode::SecurityDisabled, message));
    }
    entry.map_err(|why| ChangeError::new(ErrorCode::InvalidRequest, why))
}

fn change(core: &Core, entries: impl Iterator<Item = Result<SecurityChange, String>>) -> Change {
    Change::Security {
        entries: entries
            .map(|it| checked(core, it).unwrap_or_else(SecurityChange::Invalid))
            .collect(),
        validate_only: false,
    }
}

pub(super) fn handle_describe(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(DescribeAclsRequest::parse)?;
    let filter = filter_of(&decoded);
    match checked(cx.core, filter.check()) {
        Ok(_) => rows::respond(cx, arrived, filter, decoded.lists_roles),
        Err(error) => cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            let response = DescribeAclsResponse {
                error_code: error.code.code(),
                error_message: Some(&error.message),
                ..Default::default()
            };
            response.encode(arrived.request.version, bytes)
        }),
    }
    Ok(())
}

fn filter_of(it: &DescribeAclsRequest<'_>) -> AclFilter {
    AclFilter {
        codes: [
            it.resource_type_filter,
            it.pattern_type_filter,
            it.operation,
            it.permission_type,
        ],
        texts: [it.resource_name_filter, it.principal_filter, it.host_filter]
            .map(|it| it.map(String::from)),
    }
}

pub(super) fn handle_create(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(CreateAclsRequest::parse)?;
    let entries = decoded.creations.iter().map(|it| {
        Acl::from_parts(
            [
                it.resource_type,
                it.pattern_type,
                it.operation,
                it.permission_type,
            ],
            [it.resource_name, it.principal, it.host],
        )
        .map(SecurityChange::CreateAcl)
    });
    let entries = entries.chain(decoded.memberships.iter().map(|it| {
        Ok(SecurityChange::Membership {
            membership: Membership {
                role: it.role.into(),
                member: it.member.into(),
            },
            is_present: it.is_member,
        })
    }));
    owners.request_change(cx, arrived, encode_created, change(cx.core, entries), None);
    Ok(())
}

fn encode_created(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let results = Vec::from_iter(outcome.iter().map(as_answer).map(
        |(error_code, error_message)| AclCreationResult {
            error_code,
            error_message,
        },
    ));
    CreateAclsResponse {
        results: Array::from(&results),
        ..Default::default()
    }
    .encode(to.version, to.bytes)
}

pub(super) fn handle_delete(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(DeleteAclsRequest::parse)?;
    let mut scans = 0;
    let entries = decoded.filters.iter().map(|it| {
        let filter = AclFilter {
            codes: [
                it.resource_type_filter,
                it.pattern_type_filter,
                it.operation,
                it.permission_type,
            ],
            texts: [it.resource_name_filter, it.principal_filter, it.host_filter]
                .map(|it| it.map(String::from)),
        };
        scans += usize::from(
            filter.texts[..2].contains(&None) || it.pattern_type_filter == AclFilter::MATCH,
        );
        (scans <= SCANS_MAX)
            .then_some(SecurityChange::DeleteAcls(filter))
            .ok_or_else(|| {
                format!(
                    "one request has at most {SCANS_MAX} filters \
                    without an exact name and principal"
                )
            })
    });
    owners.request_change(cx, arrived, encode_deleted, change(cx.core, entries), None);
    Ok(())
}

fn row_of(acl: &Acl) -> MatchingAcl<'_> {
    let [resource_type, pattern_type, operation, permission_type] = acl.codes();
    MatchingAcl {
        resource_type,
        resource_name: &acl.name,
        pattern_type,
        principal: &acl.principal,
        host: &acl.host,
        operation,
        permission_type,
        ..Default::default()
    }
}

fn encode_deleted(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let rows = Vec::from_iter(outcome.iter().map(|result| match result {
        Ok(Changed::AclsDeleted(acls)) => acls.iter().map(row_of).collect(),
        Ok(_) | Err(_) => Vec::new(),
    }));
    let results = Vec::from_iter(outcome.iter().map(as_answer).zip(&rows).map(
        |((error_code, error_message), rows)| FilterResult {
            error_code,
            error_message,
            matching_acls: rows.into(),
        },
    ));
    DeleteAclsResponse {
        filter_results: Array::from(&results),
        ..Default::default()
    }
    .encode(to.version, to.bytes)
}
