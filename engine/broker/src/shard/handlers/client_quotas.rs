//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::ops::Bound;

use highwater_base::ErrorCode;
use highwater_meta::change::SecurityChange;
use highwater_meta::{Change, ChangeOutcome};
use highwater_security::quota::{Entity, entity_of};
use highwater_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, QuotaResult, ResultEntity,
};
use highwater_wire::answer_text::shortened;
use highwater_wire::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribedEntity, DescribedQuota,
    QuotaFilter, QuotaValue,
};
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::long_responses::{Rows, Slice};
use crate::shard::handlers::as_answer;

const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// The entities that one slice looks at, and the size of a row.
const SLICE_ENTITIES: usize = 256;
const ROW_BYTES: usize = 64;

/// The quotas that a description has not looked at.
struct QuotaRows {
    /// The entity type, match type and name of each filter.
    filters: Vec<(String, i8, Option<String>)>,
    is_strict: bool,
    /// `None` after the last slice.
    from: Option<Bound<Entity>>,
}

pub(super) fn handle_describe(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(DescribeClientQuotasRequest::parse)?;
    let request = arrived.request;
    if let Err(why) = check(decoded.components) {
        let response = DescribeClientQuotasResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(&why),
            ..Default::default()
        };
        cx.core.respond(&request, cx.out, |_, bytes| {
            response.encode(request.version, bytes)
        });
        return Ok(());
    }

    let filters = decoded.components.iter().map(|filter| {
        let name = filter.name.map(String::from);
        (filter.entity_type.to_owned(), filter.match_type, name)
    });
    let rows = QuotaRows {
        filters: filters.collect(),
        is_strict: decoded.strict,
        from: Some(Bound::Unbounded),
    };
    let bytes = arrived.body().len() + cx.core.image.security.quotas.0.len() * ROW_BYTES;
    cx.long_responses
        .begin(cx.core, request, Box::new(rows), bytes);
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

impl QuotaRows {
    fn matches(&self, entity: &Entity) -> bool {
        (!self.is_strict || entity.len() == self.filters.len())
            && self.filters.iter().all(|(entity_type, match_type, name)| {
                entity
                    .get(entity_type)
                    .is_some_and(|it| *match_type == MATCH_ANY || it == name)
            })
    }
}

impl Rows for QuotaRows {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let from = self.from.take().expect("no slice follows the last");
        let mut rest = core.image.security.quotas.0.range((from, Bound::Unbounded));

        let mut slice = Slice::default();
        let next = rest.by_ref().take(SLICE_ENTITIES);
        for (entity, values) in next.filter(|it| self.matches(it.0)) {
            let entity = Vec::from_iter(entity.iter().map(|(entity_type, name)| DescribedEntity {
                entity_type,
                entity_name: name.as_deref(),
            }));
            let values =
                Vec::from_iter(values.iter().map(|(key, &value)| QuotaValue { key, value }));
            let row = DescribedQuota {
                entity: Array::from(&entity),
                values: Array::from(&values),
            };
            slice.push(request, &row)?;
        }

        self.from = rest.next().map(|it| Bound::Included(it.0.clone()));
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.from.is_none()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let entries = vec![DescribedQuota::default(); count];
        let response = DescribeClientQuotasResponse {
            entries: Some(Array::from(&entries)),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

pub(super) fn handle_alter(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(AlterClientQuotasRequest::parse)?;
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
        None,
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
