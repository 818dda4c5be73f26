//! The topics of a member or a worker.

use crate::ClientError;
use crate::driver::on_tokio;

/// The names of the topics, checked together with that of their group.
pub(super) fn checked_topics(
    group: &str,
    topics: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<Vec<String>, ClientError> {
    let topics = Vec::from_iter(topics.into_iter().map(|name| name.as_ref().to_owned()));
    if group.is_empty() || topics.is_empty() {
        return Err(ClientError::Usage(
            "a subscription needs the name of a group and at least one topic".to_owned(),
        ));
    }
    Ok(topics)
}

pub(super) struct Subscription {
    pub client: on_tokio::Client,
    pub topics: Vec<String>,
}

impl Subscription {
    /// `known`, or else why a topic cannot be read. A group just assigns nothing of such a topic.
    pub async fn trouble(&self, known: Option<ClientError>) -> Option<ClientError> {
        if known.is_some() {
            return known;
        }
        if let Err(error) = self.client.refresh(Some(self.topics.clone())).await {
            return Some(error);
        }
        let mut topics = self.topics.iter();
        self.client.with_metadata(|metadata| {
            topics.find_map(|topic| metadata.partition_count(topic).err())
        })
    }
}
