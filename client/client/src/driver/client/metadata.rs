//! Keeps the client's metadata current.

use super::{Client, RETRY_BACKOFF, Source};
use crate::calls::FetchMetadata;
use crate::driver::Runtime;
use crate::error::{ClientError, ErrorKind};

/// How long a broker may deny that a topic exists because its metadata lags.
const METADATA_LAG_MS: u64 = 2_000;

impl<R: Runtime> Client<R> {
    /// Requests metadata of these topics in the background, unless that is under way.
    pub(crate) fn refresh_in_background(&self, topics: Vec<String>) {
        let mut refreshing = self.inner.refreshing.borrow_mut();
        let topics: Vec<String> = topics
            .into_iter()
            .filter(|topic| refreshing.insert(topic.clone()))
            .collect();
        drop(refreshing);
        if topics.is_empty() {
            return;
        }
        let client = self.clone();
        R::spawn(async move {
            if client.refresh(Some(topics.clone())).await.is_err() {
                R::sleep(RETRY_BACKOFF).await;
            }
            let mut refreshing = client.inner.refreshing.borrow_mut();
            for topic in &topics {
                refreshing.remove(topic);
            }
            drop(refreshing);
            client.inner.changed.notify();
        });
    }

    /// Renews metadata: of all topics, or of some.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn refresh(&self, topics: Option<Vec<String>>) -> Result<(), ClientError> {
        let answer = self.limited(self.ask_any(&FetchMetadata { topics })).await;
        let refreshed = answer.map(|answer| self.learn(answer));
        self.note(Source::Metadata, &refreshed);
        refreshed
    }

    /// Takes in the response to a [`FetchMetadata`] that the caller has sent itself.
    pub fn learn(&self, answer: crate::metadata::MetadataAnswer) {
        let mut metadata = self.inner.metadata.borrow_mut();
        metadata.update(answer);
        // A broker that left the cluster is not waited for.
        let stays = |source: &Source, _: &mut ClientError| match source {
            Source::Broker(id) => metadata.broker(*id).is_some(),
            Source::Metadata | Source::ProducerId => true,
        };
        self.inner.troubles.borrow_mut().retain(stays);
        drop(metadata);
        self.inner.changed.notify();
    }

    /// Drops the metadata of all topics, which otherwise keeps deleted ones.
    pub fn forget_topics(&self) {
        self.inner.metadata.borrow_mut().forget_all();
    }

    /// Makes sure that a topic's metadata is known; returns its number of partitions. A topic that
    /// was just created may take a moment to get its leaders.
    ///
    /// # Errors
    /// The topic does not exist, or no broker answers.
    pub async fn topic_partitions(&self, topic: &str) -> Result<i32, ClientError> {
        match self.with_metadata(|metadata| metadata.partition_count(topic)) {
            Ok(count) => Ok(count),
            Err(_) => self.limited(self.wait_for_topic(topic)).await,
        }
    }

    async fn wait_for_topic(&self, topic: &str) -> Result<i32, ClientError> {
        let deadline_ns = self.call_deadline_ns();
        loop {
            let known = self.with_metadata(|metadata| metadata.partition_count(topic));
            match known {
                Ok(count) => return Ok(count),
                Err(error) if self.now().reached(deadline_ns) => return Err(error),
                Err(_) => {}
            }
            match self.refresh(Some(vec![topic.to_string()])).await {
                // A node that is cut off hangs up, one that hangs does not answer: another one is asked.
                Err(ClientError::Disconnected { .. } | ClientError::Timeout { .. })
                    if !self.now().reached(deadline_ns) =>
                {
                    R::sleep(RETRY_BACKOFF).await;
                    continue;
                }
                refreshed => refreshed?,
            }
            match self.with_metadata(|metadata| metadata.partition_count(topic)) {
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    R::sleep(RETRY_BACKOFF).await;
                }
                settled => return settled,
            }
        }
    }

    /// Asks the brokers whether these topics still exist. Without a response it does not fail.
    ///
    /// # Errors
    /// [`ClientError::UnknownTopic`], once the brokers have said so for two seconds.
    pub async fn require_topics(&self, topics: &[String]) -> Result<(), ClientError> {
        let deadline_ns = self.now().plus_ms(METADATA_LAG_MS);
        while self.refresh(Some(topics.to_vec())).await.is_ok() {
            let is_missing = |name: &&String| self.with_metadata(|it| it.topic(name).is_none());
            let Some(topic) = topics.iter().find(is_missing).cloned() else {
                break;
            };
            if self.now().reached(deadline_ns) {
                return Err(ClientError::UnknownTopic { topic });
            }
            R::sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    /// Waits briefly until every reachable broker knows so many partitions of a topic, because a new
    /// connection may ask any of them.
    #[cfg(feature = "tokio")]
    pub(crate) async fn until_known_everywhere(&self, topic: &str, partitions: usize) {
        const LIMIT: std::time::Duration = std::time::Duration::from_secs(2);
        let call = FetchMetadata {
            topics: Some(vec![topic.to_owned()]),
        };
        let brokers =
            self.with_metadata(|metadata| Vec::from_iter(metadata.brokers().map(|it| it.id)));

        let ask_all = async {
            for broker in brokers {
                while let Ok(link) = self.link(broker).await
                    && let Ok(answer) = self.call_on(&link, &call).await
                    && answer
                        .topics
                        .iter()
                        .all(|it| it.partitions.len() < partitions)
                {
                    R::sleep(RETRY_BACKOFF / 10).await;
                }
            }
        };
        R::timeout(LIMIT, ask_all).await;
    }

    /// Waits until a topic that was made is in the metadata. That it is not is no failure to make it.
    pub(super) async fn until_known(&self, topic: Option<&str>, deadline_ns: u64) {
        let Some(topic) = topic else { return };
        while !self.now().reached(deadline_ns) {
            // A link that fails is opened anew in the next round.
            let _ = self.refresh(Some(vec![topic.to_string()])).await;
            if self.with_metadata(|metadata| metadata.partition_count(topic).is_ok()) {
                return;
            }
            R::sleep(RETRY_BACKOFF).await;
        }
    }
}
