//! Lists, creates and deletes ACLs.

use highwater_security::acl::{Acl, AclFilter};
use highwater_wire::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use highwater_wire::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};
use highwater_wire::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::ClientError;
use crate::calls::{AnswerError, Call};

/// The ACLs that a filter selects.
#[derive(Clone, Debug)]
pub struct DescribeAcls(pub AclFilter);

impl Call for DescribeAcls {
    const API: ApiKey = ApiKey::DescribeAcls;
    type Answer = Vec<Acl>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let (
            [
                resource_type_filter,
                pattern_type_filter,
                operation,
                permission_type,
            ],
            [resource_name_filter, principal_filter, host_filter],
        ) = (self.0.codes, self.0.texts.each_ref().map(Option::as_deref));
        DescribeAclsRequest {
            resource_type_filter,
            resource_name_filter,
            pattern_type_filter,
            principal_filter,
            host_filter,
            operation,
            permission_type,
            lists_roles: false,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeAclsResponse::parse(version, body)?;
        ClientError::check("ACLs", response.error_code, response.error_message)?;
        response
            .resources
            .iter()
            .flat_map(|of| {
                of.acls.iter().map(move |it| {
                    known(
                        [
                            of.resource_type,
                            of.pattern_type,
                            it.operation,
                            it.permission_type,
                        ],
                        [of.resource_name, it.principal, it.host],
                    )
                })
            })
            .collect()
    }
}

/// Creates ACLs. One that exists is no error.
#[derive(Clone, Debug)]
pub struct CreateAcls(pub Vec<Acl>);

impl Call for CreateAcls {
    const API: ApiKey = ApiKey::CreateAcls;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let creations = Vec::from_iter(self.0.iter().map(|acl| {
            let [resource_type, pattern_type, operation, permission_type] = acl.codes();
            AclCreation {
                resource_type,
                resource_name: &acl.name,
                pattern_type,
                principal: &acl.principal,
                host: &acl.host,
                operation,
                permission_type,
            }
        }));
        CreateAclsRequest {
            creations: Array::from(&creations),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = CreateAclsResponse::parse(version, body)?;
        response
            .results
            .iter()
            .try_for_each(|it| ClientError::check("ACLs", it.error_code, it.error_message))?;
        Ok(())
    }
}

/// Deletes the ACLs that the filters select, and returns them.
#[derive(Clone, Debug)]
pub struct DeleteAcls(pub Vec<AclFilter>);

impl Call for DeleteAcls {
    const API: ApiKey = ApiKey::DeleteAcls;
    type Answer = Vec<Acl>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let filters = Vec::from_iter(self.0.iter().map(|it| {
            let (
                [
                    resource_type_filter,
                    pattern_type_filter,
                    operation,
                    permission_type,
                ],
                [resource_name_filter, principal_filter, host_filter],
            ) = (it.codes, it.texts.each_ref().map(Option::as_deref));
            DeleteAclsFilter {
                resource_type_filter,
                resource_name_filter,
                pattern_type_filter,
                principal_filter,
                host_filter,
                operation,
                permission_type,
            }
        }));
        DeleteAclsRequest {
            filters: Array::from(&filters),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DeleteAclsResponse::parse(version, body)?;
        response
            .filter_results
            .iter()
            .try_for_each(|it| ClientError::check("ACLs", it.error_code, it.error_message))?;
        response
            .filter_results
            .iter()
            .flat_map(|it| it.matching_acls)
            .map(|it| {
                ClientError::check("ACLs", it.error_code, it.error_message)?;
                known(
                    [
                        it.resource_type,
                        it.pattern_type,
                        it.operation,
                        it.permission_type,
                    ],
                    [it.resource_name, it.principal, it.host],
                )
            })
            .collect()
    }
}

fn known(codes: [i8; 4], texts: [&str; 3]) -> Result<Acl, AnswerError> {
    Acl::from_parts(codes, texts).map_err(|why| AnswerError::Missing(format!("a valid ACL: {why}")))
}
