//! Lists and changes quotas.

use std::collections::BTreeMap;

use highwater_security::quota::{Entity, Values};
use highwater_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredEntity, QuotaAlteration,
    QuotaOperation,
};
use highwater_wire::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::ClientError;
use crate::calls::{AnswerError, Call};

/// All quotas.
#[derive(Clone, Debug)]
pub struct ListQuotas;

impl Call for ListQuotas {
    const API: ApiKey = ApiKey::DescribeClientQuotas;
    type Answer = BTreeMap<Entity, Values>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeClientQuotasRequest::default().encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeClientQuotasResponse::parse(version, body)?;
        ClientError::check("quotas", response.error_code, response.error_message)?;
        Ok(response
            .entries
            .into_iter()
            .flatten()
            .map(|entry| {
                (
                    entry
                        .entity
                        .iter()
                        .map(|it| (it.entity_type.to_owned(), it.entity_name.map(String::from)))
                        .collect(),
                    entry
                        .values
                        .iter()
                        .map(|it| (it.key.to_owned(), it.value))
                        .collect(),
                )
            })
            .collect())
    }
}

/// Sets quotas of one entity. `None` removes one.
#[derive(Clone, Debug)]
pub struct AlterQuotas {
    pub entity: Entity,
    pub values: Vec<(String, Option<f64>)>,
}

impl Call for AlterQuotas {
    const API: ApiKey = ApiKey::AlterClientQuotas;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let entity = Vec::from_iter(self.entity.iter().map(|it| AlteredEntity {
            entity_type: it.0,
            entity_name: it.1.as_deref(),
        }));
        let ops = Vec::from_iter(self.values.iter().map(|(key, value)| QuotaOperation {
            key,
            value: value.unwrap_or(0.0),
            remove: value.is_none(),
        }));
        let entries = [QuotaAlteration {
            entity: Array::from(&entity),
            ops: Array::from(&ops),
        }];
        AlterClientQuotasRequest {
            entries: Array::from(&entries),
            validate_only: false,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = AlterClientQuotasResponse::parse(version, body)?;
        response
            .entries
            .iter()
            .try_for_each(|it| ClientError::check("quotas", it.error_code, it.error_message))?;
        Ok(())
    }
}
