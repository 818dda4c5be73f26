//! Admin calls as methods of the client.

use std::collections::BTreeMap;
use std::future::{Future, IntoFuture};
use std::pin::Pin;

use super::Client;
use crate::calls::{
    AlterConfig, AlterConfigs, Call, ClusterDescription, CommittedOffset, ConfigEntry,
    ConfigOperation, ConfigResource, CreateAcls, CreatePartitions, CreateTopic, DeleteAcls,
    DeleteGroup, DeleteRecords, DeleteTopic, DescribeAcls, DescribeCluster, DescribeConfigs,
    DescribedGroup, FetchMetadata, GENERATION_NONE, ListedGroup, OffsetCommit, OffsetFetch,
    OffsetSpec, Target,
};
use crate::driver::on_tokio;
use crate::group::TopicPartition;
use crate::metadata::TopicMetadata;
use crate::security::acl::{Acl, AclFilter};
use crate::{ClientError, ErrorCode};

/// A topic to create, from [`Client::create_topic`]. Await it to create the topic. If that is cancelled,
/// the topic may be created all the same.
#[derive(Clone, Debug)]
#[must_use = "the topic is created only when this is awaited"]
pub struct NewTopic {
    client: Client,
    call: CreateTopic,
    may_exist: bool,
}

impl NewTopic {
    /// The number of partitions. The default is the broker's.
    pub fn partitions(mut self, count: i32) -> Self {
        self.call.partitions = count;
        self
    }

    /// The replication factor. The default is the broker's.
    pub fn replicas(mut self, count: i16) -> Self {
        self.call.replication_factor = count;
        self
    }

    /// Adds a setting, such as `retention.ms`.
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.call.configs.push((key.into(), value.into()));
        self
    }

    /// Accepts an existing topic of this name, whatever its settings are.
    pub fn if_not_exists(mut self) -> Self {
        self.may_exist = true;
        self
    }
}

impl IntoFuture for NewTopic {
    type Output = Result<(), ClientError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let NewTopic {
            client,
            call,
            may_exist,
        } = self;
        let create = async move |client: on_tokio::Client| {
            match client.call(Target::Controller, &call).await {
                Err(error) if may_exist && error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
                Err(error) => return Err(error),
                Ok(_) => {}
            }
            client.until_known_everywhere(&call.name, 1).await;
            Ok(())
        };
        Box::pin(async move { client.thread.run(create).await? })
    }
}

/// The present metadata of a topic; the client's own may be older.
async fn renewed(client: &on_tokio::Client, topic: &str) -> Result<TopicMetadata, ClientError> {
    client.refresh(Some(vec![topic.to_owned()])).await?;
    client.topic_partitions(topic).await?;
    let known = client.with_metadata(|metadata| metadata.topic(topic).cloned());
    known.ok_or_else(|| ClientError::UnknownTopic {
        topic: topic.to_owned(),
    })
}

/// Admin calls. Each is retried for [`call_timeout`](super::ClientBuilder::call_timeout), and then returns
/// its last error.
#[allow(clippy::missing_errors_doc)]
impl Client {
    /// Runs any request of [`calls`](crate::calls). If this is cancelled, it may still take effect.
    pub async fn call<C>(&self, target: Target, call: C) -> Result<C::Answer, ClientError>
    where
        C: Call + Send + 'static,
        C::Answer: Send,
    {
        self.thread.call(target, call).await
    }

    /// The cluster's id, controller and brokers. Safe to cancel.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        self.call(Target::Any, DescribeCluster).await
    }

    /// Begins a topic, which is created when the result is awaited.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// client.create_topic("orders").partitions(3).config("retention.ms", "86400000").await?;
    /// # Ok(()) }
    /// ```
    pub fn create_topic(&self, name: &str) -> NewTopic {
        NewTopic {
            client: self.clone(),
            call: CreateTopic {
                name: name.to_owned(),
                partitions: -1,
                replication_factor: -1,
                configs: Vec::new(),
            },
            may_exist: false,
        }
    }

    /// Deletes a topic with its records. If this is cancelled, it may still take effect.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), ClientError> {
        let name = topic.to_owned();
        self.call(Target::Controller, DeleteTopic { name }).await
    }

    /// Raises the number of a topic's partitions to `total`. If this is cancelled, it may still take
    /// effect.
    pub async fn grow_topic(&self, topic: &str, total: i32) -> Result<(), ClientError> {
        let call = CreatePartitions {
            topic: topic.to_owned(),
            total,
        };
        let grow = async move |client: on_tokio::Client| {
            client.call(Target::Controller, &call).await?;
            client
                .until_known_everywhere(&call.topic, total as usize)
                .await;
            Ok(())
        };
        self.thread.run(grow).await?
    }

    /// The names of the topics, sorted, without the internal ones. Safe to cancel.
    pub async fn list_topics(&self) -> Result<Vec<String>, ClientError> {
        let metadata = self
            .call(Target::Any, FetchMetadata { topics: None })
            .await?;
        let topics = metadata
            .topics
            .into_iter()
            .filter(|topic| !topic.is_internal);
        let mut names = Vec::from_iter(topics.map(|topic| topic.name));
        names.sort();
        Ok(names)
    }

    /// A topic's partitions, with their leaders and replicas. Safe to cancel.
    pub async fn describe_topic(&self, topic: &str) -> Result<TopicMetadata, ClientError> {
        let topic = topic.to_owned();
        self.thread
            .run(async move |client| renewed(&client, &topic).await)
            .await?
    }

    /// All settings of a topic. Safe to cancel.
    pub async fn topic_config(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let resource = ConfigResource::Topic(topic.to_owned());
        self.call(Target::Any, DescribeConfigs { resource }).await
    }

    /// Sets one setting of a topic. If this is cancelled, it may still take effect.
    pub async fn set_topic_config(
        &self,
        topic: &str,
        key: &str,
        value: &str,
    ) -> Result<(), ClientError> {
        self.alter_topic(topic, key, ConfigOperation::Set(value.to_owned()))
            .await
    }

    /// Returns one setting of a topic to its default. If this is cancelled, it may still take effect.
    pub async fn unset_topic_config(&self, topic: &str, key: &str) -> Result<(), ClientError> {
        self.alter_topic(topic, key, ConfigOperation::Unset).await
    }

    async fn alter_topic(
        &self,
        topic: &str,
        key: &str,
        operation: ConfigOperation,
    ) -> Result<(), ClientError> {
        let name = key.to_owned();
        let call = AlterConfigs {
            resource: ConfigResource::Topic(topic.to_owned()),
            changes: vec![AlterConfig { name, operation }],
            validate_only: false,
        };
        self.call(Target::Controller, call).await
    }

    /// The offset at `position` in each partition of a topic. A partition without a record at or after a
    /// time is left out. Safe to cancel.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// for (partition, end) in client.offsets("orders", OffsetSpec::End).await? {
    ///     println!("partition {partition} ends at {end}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn offsets(
        &self,
        topic: &str,
        position: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let topic = topic.to_owned();
        let list = async move |client: on_tokio::Client| {
            renewed(&client, &topic).await?;
            let mut offsets = BTreeMap::new();
            for (partition, offset) in client.list_offsets(&topic, position).await? {
                offsets.extend(offset?.map(|offset| (partition, offset)));
            }
            Ok(offsets)
        };
        self.thread.run(list).await?
    }

    /// Deletes a partition's records before an offset, and returns its new first offset. If this is
    /// cancelled, it may still take effect.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: i32,
        before: i64,
    ) -> Result<i64, ClientError> {
        let call = DeleteRecords {
            topic: topic.to_owned(),
            partition,
            before,
        };
        let delete = async move |client: on_tokio::Client| {
            renewed(&client, &call.topic).await?;
            client.call_leader(&call.topic, partition, &call).await
        };
        self.thread.run(delete).await?
    }

    /// The groups of all kinds, sorted by name. Safe to cancel.
    pub async fn list_groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let groups = self
            .thread
            .run(async |client| client.list_groups(&[]).await)
            .await??;
        Ok(groups.into_values().collect())
    }

    /// A group's state and members. One that does not exist [is dead](DescribedGroup::is_dead). Safe to
    /// cancel.
    pub async fn describe_group(&self, group: &str) -> Result<DescribedGroup, ClientError> {
        let group = group.to_owned();
        self.thread
            .run(async move |client| client.describe_group(&group).await)
            .await?
    }

    /// Deletes a group without members, and its offsets. If this is cancelled, it may still take effect.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let call = DeleteGroup {
            group: group.to_owned(),
        };
        self.thread.call_coordinator(group, call).await
    }

    /// The offsets that a consumer group has committed. Safe to cancel.
    pub async fn group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let call = OffsetFetch {
            group: group.to_owned(),
            partitions: None,
            require_stable: false,
        };
        let committed = self.thread.call_coordinator(group, call).await?;
        Ok(committed
            .into_iter()
            .map(|(place, it)| (place, it.offset))
            .collect())
    }

    /// Sets offsets of a consumer group without members. After an error or a cancellation, some may be set.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// client.set_group_offsets("billing", [(TopicPartition::new("orders", 0), 42)]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn set_group_offsets(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, i64)>,
    ) -> Result<(), ClientError> {
        let call = OffsetCommit {
            group: group.to_owned(),
            generation: GENERATION_NONE,
            member_id: String::new(),
            instance_id: None,
            offsets: offsets
                .into_iter()
                .map(|(place, it)| (place, CommittedOffset::at(it)))
                .collect(),
        };
        self.thread
            .call_coordinator(group, call)
            .await?
            .into_values()
            .collect()
    }

    /// The ACLs that match a filter. Safe to cancel.
    pub async fn list_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, ClientError> {
        self.call(Target::Any, DescribeAcls(filter)).await
    }

    /// Creates ACLs. If this is cancelled, it may still take effect.
    pub async fn create_acls(
        &self,
        acls: impl IntoIterator<Item = Acl>,
    ) -> Result<(), ClientError> {
        self.call(Target::Controller, CreateAcls(Vec::from_iter(acls)))
            .await
    }

    /// Deletes the ACLs that match a filter, and returns them. If this is cancelled, it may still take
    /// effect.
    pub async fn delete_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, ClientError> {
        self.call(Target::Controller, DeleteAcls(vec![filter]))
            .await
    }
}
