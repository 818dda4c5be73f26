//! One file per Kafka API, and what they share.
//!
//! All handlers have one shape: `handle` decodes the request, has the parts of the shard do what it wants,
//! and answers at once or leaves it held; `encode` writes the response from everything that came in for it.
//! Whoever holds the request knows `encode` and calls it at the end. A body that does not decode closes the
//! connection with the reason logged: after it the byte stream cannot be trusted.

mod acknowledgements;
mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_loggers;
mod alter_replica_log_dirs;
mod api_versions;
mod archive;
mod authorized_operations;
mod client_quotas;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
pub(crate) mod denial;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_health;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod elect_leaders;
mod end_txn;
mod erase_copies;
mod fetch;
mod find_coordinator;
mod group_descriptions;
mod group_members;
mod heartbeat;
mod init_producer_id;
mod inspect_bucket;
mod inspect_restore;
mod join_group;
mod leave_group;
mod list_archived_topics;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_transactions;
mod metadata;
mod mirrors;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod partition_reassignments;
mod preview_deletion;
mod produce;
mod sasl;
mod scram_credentials;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_offsets;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod transaction_requests;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

use bumpalo::Bump;
use highwater_base::ErrorCode;
use highwater_meta::change::{ChangeError, Changed};
use highwater_meta::{Change, ChangeOutcome};
use highwater_wire::{ApiKey, Array, DecodeError};

use crate::base::request::Arrived;
use crate::core::gather::Replies;
use crate::core::{Encoded, Encoder, Respond};
use crate::owners::metadata::changes::Response;
use crate::parts::context::Context;
use crate::shard::Owners;

/// The response of the only coordinator that had a request.
fn answer_of<R>(replies: &Replies<R>) -> &R {
    replies.single().expect("there was one request")
}

/// An array of a response, which lives as long as `arena`.
fn list<T: Copy>(arena: &Bump, items: impl IntoIterator<Item = T>) -> Array<'_, T> {
    bumpalo::collections::Vec::from_iter_in(items, arena)
        .into_bump_slice()
        .into()
}

/// The number of an error code on the wire.
pub(crate) fn as_code(code: ErrorCode) -> i16 {
    code.code()
}

/// What came of one part of a change, as answers say it: an error code, and why.
fn as_answer(result: &Result<Changed, ChangeError>) -> (i16, Option<&str>) {
    match result {
        Ok(_) => (as_code(ErrorCode::None), None),
        Err(error) => (as_code(error.code), Some(&error.message)),
    }
}

/// A handler fails only if the body does not decode, and has done nothing then.
type Handled = Result<(), DecodeError>;
type Handler = fn(&mut Context<'_>, &mut Owners, &Arrived<'_>) -> Handled;

impl Owners {
    /// Requests the permitted entries of a client's change. `encode` gets a result for every entry.
    /// `timeout_ms` is that of the request, if its API has one.
    fn request_change(
        &mut self,
        cx: &mut Context<'_>,
        arrived: &Arrived<'_>,
        encode: Encoder<ChangeOutcome>,
        change: Change,
        timeout_ms: Option<i32>,
    ) {
        let changes = &mut self.metadata.changes;
        changes.request(
            cx,
            arrived.hold(),
            Response::FromOutcome(encode),
            change,
            timeout_ms,
        );
    }
}

macro_rules! define_handlers {
    ($($key:ident: $handler:path { $($rules:tt)* })*) => {
        /// The handler that the API's row in `apis` names.
        pub(crate) fn handler_of(api_key: ApiKey) -> Handler {
            match api_key {
                $(ApiKey::$key => $handler,)*
            }
        }
    };
}
crate::base::apis::with_apis!(define_handlers);

#[cfg(test)]
mod config_tests;
#[cfg(test)]
mod long_response_tests;
#[cfg(test)]
mod named_twice_tests;
