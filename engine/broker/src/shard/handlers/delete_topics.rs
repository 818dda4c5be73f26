//! DeleteTopics (key 20): by name, or from version 6 by topic id (KIP-516). One that is named twice is
//! refused, in one row.

use std::collections::BTreeSet;

use highwater_base::TopicId;
use highwater_meta::change::{Change, ChangeOutcome, Changed, TopicRef};
use highwater_wire::Array;
use highwater_wire::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;

/// The name and the id (zero for none) that the request gives each topic.
fn named<'a>(version: i16, decoded: &DeleteTopicsRequest<'a>) -> Vec<(Option<&'a str>, TopicId)> {
    if version < 6 {
        let names = decoded.topic_names.iter();
        return names.map(|name| (Some(name), TopicId::ZERO)).collect();
    }
    let topics = decoded.topics.iter();
    topics.map(|topic| (topic.name, topic.topic_id)).collect()
}

fn reference(name: Option<&str>, id: TopicId) -> TopicRef {
    match name {
        Some(name) if id.is_zero() => TopicRef::Name(name.to_string()),
        None if !id.is_zero() => TopicRef::Id(id),
        _ => TopicRef::Unclear,
    }
}

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DeleteTopicsRequest::parse)?;
    let change = Change::DeleteTopics {
        topics: named(arrived.request.version, &decoded)
            .into_iter()
            .map(|(name, id)| reference(name, id))
            .collect(),
    };
    owners.request_change(cx, arrived, encode, change, Some(decoded.timeout_ms));
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(DeleteTopicsRequest::parse);
    let requested = named(to.version, &decoded);
    let mut answered = BTreeSet::new();
    let responses: Vec<DeletableTopicResult<'_>> = requested
        .iter()
        .zip(outcome)
        .filter(|(topic, _)| answered.insert(**topic))
        .map(|(&(name, topic_id), result)| match result {
            Ok(Changed::Deleted { topic_id, name }) => DeletableTopicResult {
                name: Some(name),
                topic_id: *topic_id,
                ..Default::default()
            },
            Ok(_) => DeletableTopicResult {
                name,
                topic_id,
                ..Default::default()
            },
            Err(error) => DeletableTopicResult {
                name,
                topic_id,
                error_code: as_code(error.code),
                error_message: Some(&error.message),
                ..Default::default()
            },
        })
        .collect();
    let response = DeleteTopicsResponse {
        responses: Array::from(&responses),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_referred_to_by_its_name_or_by_its_id() {
        let id = TopicId([7; 16]);
        assert_eq!(reference(None, id), TopicRef::Id(id));
        let by_name = TopicRef::Name("a".to_string());
        assert_eq!(reference(Some("a"), TopicId::ZERO), by_name);
        // The name may by now be that of another topic than the id.
        assert_eq!(reference(Some("a"), id), TopicRef::Unclear);
        assert_eq!(reference(None, TopicId::ZERO), TopicRef::Unclear);
    }
}
