//! Decides on the deletion of topics.

use highwater_base::ErrorCode;

use super::{check_not_internal, floor, known_topic, once, refuse, repeated};
use crate::change::{ChangeError, ChangeOutcome, Changed, TopicRef};
use crate::image::{Image, Topic};
use crate::record::MetadataRecord;

pub(super) fn delete_topics(
    topics: &[TopicRef],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> ChangeOutcome {
    let found: Vec<Result<&Topic, ChangeError>> = topics
        .iter()
        .map(|reference| referenced_topic(reference, image))
        .collect();
    // A name and an id may mean the same topic.
    let repeated = repeated(found.iter().flatten().map(|topic| &*topic.name));
    found
        .into_iter()
        .map(|topic| {
            let topic = topic?;
            once(&topic.name, &repeated)?;
            check_not_internal(&topic.name)?;
            floor::check_deletion(topic)?;
            records.push(MetadataRecord::TopicDeleted {
                topic_id: topic.id.0,
            });
            Ok(Changed::Deleted {
                topic_id: topic.id,
                name: topic.name.to_string(),
            })
        })
        .collect()
}

fn referenced_topic<'a>(reference: &TopicRef, image: &'a Image) -> Result<&'a Topic, ChangeError> {
    match reference {
        TopicRef::Name(name) => known_topic(name, image),
        TopicRef::Id(id) => match image.topic(*id) {
            Some(topic) => Ok(topic),
            None => {
                let message = format!("there is no topic with id {id}");
                refuse(ErrorCode::UnknownTopicId, message)
            }
        },
        TopicRef::Unclear => refuse(
            ErrorCode::InvalidRequest,
            "a topic is named either by its name or by its id",
        ),
    }
}
