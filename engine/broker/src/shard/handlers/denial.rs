//! Denies the requests about the whole cluster before their handlers see them. The other APIs have no error
//! code for a whole request, and are denied entry by entry.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_port::Outbox;

use crate::base::apis::{Api, Check};
use crate::base::message::Message;
use crate::base::request::Request;
use crate::core::Core;
use crate::core::audit::ChangeLog;

/// Whether the request was denied, and has its response.
#[inline]
pub(crate) fn is_denied(
    core: &mut Core,
    api: &Api,
    request: &Request,
    out: &mut Outbox<Message>,
) -> bool {
    api.denial.is_some_and(|it| it.check == Check::AtAdmission) && deny(core, request, out)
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
    let denial = Api::of(request.api_key)
        .denial
        .filter(|_| core.access(request).to_cluster().is_err() && !mutant("A19"));
    denial
        .map(|it| core.respond(request, out, |_, bytes| (it.encode)(request.version, bytes)))
        .is_some()
}
