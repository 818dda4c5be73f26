//! Highwater's private API for the conditions of a node.

use highwater_wire::describe_health::{DescribeHealthRequest, DescribeHealthResponse};
use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call};
use crate::ClientError;

/// Asks one node for its conditions. Repeat it with [`NodeHealth::since`] until the response has them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeHealth {
    /// `None` starts an evaluation.
    pub since: Option<i64>,
}

/// The response to [`DescribeHealth`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeHealth {
    pub node: i32,
    /// Identifies the evaluation.
    pub since: i64,
    /// `None` until the evaluation has ended.
    pub conditions: Option<Vec<NodeCondition>>,
    /// The user may not describe the cluster, and gets only the conditions of its topics and groups.
    pub is_partial: bool,
}

/// Something that is wrong with a node, or worth a look.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeCondition {
    pub name: String,
    /// `critical`, `warning` or `notice`.
    pub severity: String,
    pub cause: String,
    pub remedy: String,
    /// Some or all of the affected ones.
    pub topics: Vec<String>,
    pub groups: Vec<String>,
}

impl Call for DescribeHealth {
    const API: ApiKey = ApiKey::DescribeHealth;
    type Answer = NodeHealth;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let since_ns = self.since.unwrap_or(-1);
        DescribeHealthRequest { since_ns }.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<NodeHealth, AnswerError> {
        let response = DescribeHealthResponse::parse(version, body)?;
        ClientError::check("the node's health", response.error_code, None)?;

        let conditions = response.conditions.iter().map(|it| NodeCondition {
            name: it.name.to_owned(),
            severity: it.severity.to_owned(),
            cause: it.cause.to_owned(),
            remedy: it.remedy.to_owned(),
            topics: it.topics.iter().map(str::to_owned).collect(),
            groups: it.groups.iter().map(str::to_owned).collect(),
        });
        Ok(NodeHealth {
            node: response.node_id,
            since: response.since_ns,
            conditions: response.is_ready.then(|| conditions.collect()),
            is_partial: response.is_partial,
        })
    }
}
