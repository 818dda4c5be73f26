//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use highwater_base::ErrorCode;
use highwater_meta::change::SecurityChange;
use highwater_meta::{Change, ChangeOutcome};
use highwater_security::quota::{Entity, entity_of};
use highwater_wire::Array;
use highwater_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, QuotaResult, ResultEntity,
};
use highwater_wire::answer_text::shortened;
use highwater_wire::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribedEntity, DescribedQuota,
    QuotaFilter, QuotaValue,
};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
use crate::core::Core;
use crate::shard::handlers::{as_answer, check_entries};

const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(super) fn handle_describe(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(DescribeClientQuotasRequest::parse)?;
    cx.core.respond(&arrived.request, cx.out, |core, bytes| {
        encode_described(core, arrived.request.version, &decoded, bytes)
    });
    Ok(())
}

fn check(filters: Array<'_, QuotaFilter<'_>>) -> Result<(), String> {
    if filters.iter().any(|it| {
        !matches!(
            (it.match_type, it.name),
            (MATCH_NAME, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None)
        )
    }) {
        return Err("a filter's match type is 0 with a name, or 1 or 2 without one".into());
    }
    let types = Vec::from_iter(
        filters
            .iter()
            .take(3)
            .map(|it| (it.entity_type.to_owned(), None)),
    );
    if types.is_empty() {
        Ok(())
    } else {
        entity_of(&types).map(drop).map_err(shortened)
    }
}

fn encode_described(
    core: &Core,
    version: i16,
    decoded: &DescribeClientQuotasRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    if let Err(why) = check(decoded.components) {
        return DescribeClientQuotasResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(&why),
            ..Default::default()
        }
        .encode(version, bytes);
    }
    let matches = |entity: &Entity| {
        (!decoded.strict || entity.len() == decoded.components.len())
            && decoded.components.iter().all(|it| {
                entity
                    .get(it.entity_type)
                    .is_some_and(|name| it.match_type == MATCH_ANY || name.as_deref() == it.name)
            })
    };
    let rows = Vec::from_iter(
        core.image
            .security
            .quotas
            .0
            .iter()
            .filter(|it| matches(it.0))
            .map(|(entity, values)| {
                (
                    Vec::from_iter(entity.iter().map(|it| DescribedEntity {
                        entity_type: it.0,
                        entity_name: it.1.as_deref(),
                    })),
                    Vec::from_iter(values.iter().map(|(key, &value)| QuotaValue { key, value })),
                )
            }),
    );
    let entries = Vec::from_iter(rows.iter().map(|(entity, values)| DescribedQuota {
        entity: entity.into(),
        values: values.into(),
    }));
    DescribeClientQuotasResponse {
        entries: Some(Array::from(&entries)),
        ..Default::default()
    }
    .encode(version, bytes)
}

pub(super) fn handle_alter(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(AlterClientQuotasRequest::parse)?;
    check_entries(
        decoded
            .entries
            .iter()
            .map(|it| 1 + it.entity.len() + it.ops.len()),
    )?;
    let entries = decoded.entries.iter().map(|entry| SecurityChange::Quota {
        entity: entry
            .entity
            .iter()
            .map(|it| (it.entity_type.to_owned(), it.entity_name.map(String::from)))
            .collect(),
        values: entry
            .ops
            .iter()
            .map(|it| {
                (
                    it.key.to_owned(),
                    (!it.remove).then_some(it.value.to_bits()),
                )
            })
            .collect(),
    });
    owners.request_change(
        cx,
        arrived,
        encode_altered,
        Change::Security {
            entries: entries.collect(),
            validate_only: decoded.validate_only,
        },
    );
    Ok(())
}

fn encode_altered(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(AlterClientQuotasRequest::parse);
    let entities = Vec::from_iter(decoded.entries.iter().map(|entry| {
        Vec::from_iter(entry.entity.iter().map(|it| ResultEntity {
            entity_type: it.entity_type,
            entity_name: it.entity_name,
        }))
    }));
    let entries = Vec::from_iter(outcome.iter().map(as_answer).zip(&entities).map(
        |((error_code, error_message), entity)| QuotaResult {
            error_code,
            error_message,
            entity: entity.into(),
        },
    ));
    AlterClientQuotasResponse {
        entries: Array::from(&entries),
        ..Default::default()
    }
    .encode(to.version, to.bytes)
}
