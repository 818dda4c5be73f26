//! Lists and changes Highwater's roles, in tagged fields of the requests about ACLs.

use highwater_security::acl::AclFilter;
use highwater_security::groups::Membership;
use highwater_wire::create_acls::{CreateAclsRequest, CreateAclsResponse, MembershipChange};
use highwater_wire::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::ClientError;
use crate::calls::{AnswerError, Call};

/// All memberships, sorted by role. Other brokers have none.
#[derive(Clone, Copy, Debug)]
pub struct ListRoles;

impl Call for ListRoles {
    const API: ApiKey = ApiKey::DescribeAcls;
    type Answer = Vec<Membership>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeAclsRequest {
            resource_type_filter: AclFilter::ANY,
            pattern_type_filter: AclFilter::ANY,
            operation: AclFilter::ANY,
            permission_type: AclFilter::ANY,
            // No ACL has this principal.
            principal_filter: Some(""),
            lists_roles: true,
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeAclsResponse::parse(version, body)?;
        ClientError::check("roles", response.error_code, response.error_message)?;
        let all = response.memberships.iter().map(|it| Membership {
            role: it.role.into(),
            member: it.member.into(),
        });
        Ok(std::collections::BTreeSet::from_iter(all)
            .into_iter()
            .collect())
    }
}

/// Adds or removes memberships. Repeating it is no error.
#[derive(Clone, Debug)]
pub struct AlterRoles {
    pub memberships: Vec<Membership>,
    pub is_present: bool,
}

impl Call for AlterRoles {
    const API: ApiKey = ApiKey::CreateAcls;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let changes = Vec::from_iter(self.memberships.iter().map(|it| MembershipChange {
            role: &it.role,
            member: &it.member,
            is_member: self.is_present,
        }));
        CreateAclsRequest {
            memberships: Array::from(&changes),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let results = CreateAclsResponse::parse(version, body)?.results;
        if results.len() != self.memberships.len() {
            return Err(ClientError::Usage(
                "this broker has no roles; they need Highwater 0.3".into(),
            )
            .into());
        }
        Ok(results
            .iter()
            .try_for_each(|it| ClientError::check("roles", it.error_code, it.error_message))?)
    }
}
