//! Denies the requests about the whole cluster before their handlers see them. The other APIs have no error
//! code for a whole request, and are denied entry by entry.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_port::Outbox;
use highwater_wire::alter_partition_reassignments::AlterPartitionReassignmentsResponse;
use highwater_wire::describe_acls::DescribeAclsResponse;
use highwater_wire::describe_client_quotas::DescribeClientQuotasResponse;
use highwater_wire::describe_log_dirs::DescribeLogDirsResponse;
use highwater_wire::describe_quorum::DescribeQuorumResponse;
use highwater_wire::describe_user_scram_credentials::DescribeUserScramCredentialsResponse;
use highwater_wire::list_config_resources::ListConfigResourcesResponse;
use highwater_wire::list_partition_reassignments::ListPartitionReassignmentsResponse;
use highwater_wire::unregister_broker::UnregisterBrokerResponse;
use highwater_wire::update_features::UpdateFeaturesResponse;
use highwater_wire::{ApiKey, EncodeError};

use crate::message::Message;
use crate::request::Request;
use crate::security::audit::ChangeLog;
use crate::shard::core::Core;

type Denial = fn(i16, &mut Vec<u8>) -> Result<(), EncodeError>;

macro_rules! denials {
    ($($api:ident => $response:ident,)*) => {
        #[inline]
        fn denial_of(api: ApiKey) -> Option<Denial> {
            const CODE: i16 = ErrorCode::ClusterAuthorizationFailed as i16;
            $(if api == ApiKey::$api {
                return Some(|version, bytes| {
                    $response { error_code: CODE, ..Default::default() }.encode(version, bytes)
                });
            })*
            None
        }
    };
}

denials! {
    DescribeAcls => DescribeAclsResponse,
    DescribeClientQuotas => DescribeClientQuotasResponse,
    DescribeUserScramCredentials => DescribeUserScramCredentialsResponse,
    DescribeLogDirs => DescribeLogDirsResponse,
    DescribeQuorum => DescribeQuorumResponse,
    ListPartitionReassignments => ListPartitionReassignmentsResponse,
    AlterPartitionReassignments => AlterPartitionReassignmentsResponse,
    ListConfigResources => ListConfigResourcesResponse,
    UnregisterBroker => UnregisterBrokerResponse,
    UpdateFeatures => UpdateFeaturesResponse,
}

/// Their handlers call [`is_change_denied`], because the audit log needs the decoded request.
const CHANGES: [ApiKey; 3] = [
    ApiKey::AlterPartitionReassignments,
    ApiKey::UnregisterBroker,
    ApiKey::UpdateFeatures,
];

/// Whether the request was denied, and has its response.
#[inline]
pub(crate) fn is_denied(core: &mut Core, request: &Request, out: &mut Outbox<Message>) -> bool {
    denial_of(request.api_key).is_some()
        && !CHANGES.contains(&request.api_key)
        && deny(core, request, out)
}

/// The same for a change of these entries.
pub(super) fn is_change_denied<T>(
    core: &mut Core,
    request: &Request,
    entries: impl IntoIterator<Item = T>,
    object: fn(T) -> serde_json::Value,
    out: &mut Outbox<Message>,
) -> bool {
    let is_denied = deny(core, request, out);
    if is_denied {
        let mut log = ChangeLog::of(core.access(request));
        for entry in entries {
            log.add(Some(ErrorCode::ClusterAuthorizationFailed), || {
                object(entry)
            });
        }
        log.finish();
    }
    is_denied
}

fn deny(core: &mut Core, request: &Request, out: &mut Outbox<Message>) -> bool {
    let denial = denial_of(request.api_key)
        .filter(|_| core.access(request).to_cluster().is_err() && !mutant("A19"));
    denial
        .map(|encode| core.respond(request, out, |_, bytes| encode(request.version, bytes)))
        .is_some()
}
