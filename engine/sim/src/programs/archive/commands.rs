//! The operator's commands, as the requests that the CLI sends.

use highwater_base::prng::Prng;
use highwater_client::calls::{
    AcceptBucketLoss, AlterConfig, AlterConfigs, AttachTopic, Call, ClaimBucket, ConfigOperation,
    ConfigResource, DeleteRecords, DeleteTopic, InspectBucket, ListArchivedTopics, OffsetSpec,
    Target,
};
use highwater_client::driver::Runtime;
use highwater_client::{ClientError, ErrorCode};
use highwater_restore::{Options, RestoreError, Source};

use super::Site;
use crate::bucket::Link;
use crate::client::new_topic;
use crate::lan::Lan;
use crate::oracle::archive::{FLOOR_MS, LEDGER, STATE};
use crate::programs::pause;

const FLOOR: &str = "retention.floor.ms";
const TIERING: &str = "remote.storage.enable";

/// A command that drops records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    RetentionMs,
    RetentionBytes,
    DeleteRecords,
    DeleteTopic,
    TieringOff,
}

impl Site {
    /// Repeats a request to the controller until it succeeds, or gets one of these errors.
    pub async fn command(&self, call: &impl Call, final_errors: &[ErrorCode]) {
        self.insist(
            async |client| match client.call(Target::Controller, call).await {
                Err(error) if error.code().is_none_or(|it| !final_errors.contains(&it)) => {
                    Err(error)
                }
                _ => Ok(()),
            },
        )
        .await;
    }

    /// Creates a tiered topic, unless it exists.
    pub async fn create_topic(&self, topic: &str) {
        let floor_ms = FLOOR_MS.to_string();
        let settings: &[(&str, &str)] = match topic {
            LEDGER => &[(FLOOR, &floor_ms)],
            STATE => &[
                ("cleanup.policy", "compact"),
                ("max.compaction.lag.ms", "400"),
            ],
            _ => &[],
        };
        let mut create = new_topic(&self.scene.borrow(), topic, 1);
        create.replication_factor = self.machines.len().min(3) as i16;
        create.configs.extend(
            settings
                .iter()
                .map(|&(key, value)| (key.to_owned(), value.to_owned())),
        );
        self.command(&create, &[ErrorCode::TopicAlreadyExists])
            .await;
    }

    /// `topic delete`, which a floor may reject.
    pub async fn delete_topic(&self, topic: &str) {
        let call = DeleteTopic {
            name: topic.to_owned(),
        };
        self.command(
            &call,
            &[
                ErrorCode::PolicyViolation,
                ErrorCode::UnknownTopicOrPartition,
            ],
        )
        .await;
    }

    /// `config set`, which a floor may reject.
    async fn set(&self, topic: &str, settings: &[(&str, &str)]) {
        let change = |&(key, value): &(&str, &str)| AlterConfig {
            name: key.to_owned(),
            operation: ConfigOperation::Set(value.to_owned()),
        };
        let call = AlterConfigs {
            resource: ConfigResource::Topic(topic.to_owned()),
            changes: settings.iter().map(change).collect(),
            validate_only: false,
        };
        self.command(
            &call,
            &[
                ErrorCode::PolicyViolation,
                ErrorCode::UnknownTopicOrPartition,
            ],
        )
        .await;
    }

    /// Makes a mistake, and a little later corrects the setting or creates the topic again.
    pub async fn make_mistake(&self, mistake: Mistake, topic: &str, mut prng: Prng) {
        match mistake {
            Mistake::RetentionMs => {
                self.set(topic, &[("retention.ms", &prng.below(500).to_string())])
                    .await
            }
            Mistake::RetentionBytes => {
                self.set(
                    topic,
                    &[("retention.bytes", &prng.below(9_000).to_string())],
                )
                .await
            }
            Mistake::DeleteRecords => return self.delete_records(topic, &mut prng).await,
            Mistake::DeleteTopic => self.delete_topic(topic).await,
            Mistake::TieringOff => {
                self.set(
                    topic,
                    &[(TIERING, "false"), ("remote.log.delete.on.disable", "true")],
                )
                .await
            }
        }

        pause(&mut prng, 300).await;
        self.create_topic(topic).await;
        self.set(
            topic,
            &[
                ("retention.ms", "-1"),
                ("retention.bytes", "-1"),
                (TIERING, "true"),
            ],
        )
        .await;
    }

    /// One attempt. The oracle sees its effect in the bucket.
    async fn delete_records(&self, topic: &str, prng: &mut Prng) {
        let client = self.connect().await;
        let ends = client
            .list_offsets(topic, OffsetSpec::End)
            .await
            .unwrap_or_default();
        let Some(&Ok(Some(end))) = ends.get(&0) else {
            return;
        };

        let before = end - (prng.below(end as u64 + 1) >> prng.below(6)) as i64;
        let call = DeleteRecords {
            topic: topic.to_owned(),
            partition: 0,
            before,
        };
        let result = client.call_leader(topic, 0, &call).await;
        self.scene.borrow_mut().counts.deletions += u64::from(result.is_ok());
    }

    /// `topic delete-records`, until it succeeds.
    pub async fn delete_before(&self, topic: &str, before: i64) {
        let call = DeleteRecords {
            topic: topic.to_owned(),
            partition: 0,
            before,
        };
        self.insist(async |client| client.call_leader(topic, 0, &call).await)
            .await;
    }

    /// `tier claim`, without waiting for its effect.
    pub async fn claim(&self) {
        self.insist(async |client| {
            let bucket = client
                .call(Target::Controller, &InspectBucket { probes: true })
                .await?;
            let catalog = client
                .call(Target::Controller, &ListArchivedTopics::default())
                .await?;
            let claim = ClaimBucket {
                replaces: bucket.owner,
                last_number: catalog.last_number,
                next_producer_id: catalog.next_producer_id,
                validate_only: false,
            };
            client.call(Target::Controller, &claim).await
        })
        .await;
    }

    /// `tier accept-loss`.
    pub async fn accept_loss(&self, topic: &'static str) {
        let call = AcceptBucketLoss {
            topic: topic.to_owned(),
            validate_only: false,
        };
        self.oracle().overridden.insert(topic);
        self.without_floor(topic, self.command(&call, &[])).await;
    }

    /// Lifts the topic's floor for one command, if it has one.
    pub async fn without_floor(&self, topic: &str, command: impl Future<Output = ()>) {
        if topic != LEDGER {
            return command.await;
        }
        self.oracle().floor_lifted_ms = i64::MAX;
        self.set(topic, &[(FLOOR, "0")]).await;

        command.await;

        self.set(topic, &[(FLOOR, &FLOOR_MS.to_string())]).await;
        let now_ms = self.scene.borrow().now.wall_ms;
        self.oracle().floor_lifted_ms = now_ms;
    }

    /// `tier attach --until`.
    pub async fn attach(&self, topic: &str, name: &str, until_ms: i64) {
        let list = ListArchivedTopics {
            bucket: String::new(),
            topics: vec![topic.to_owned()],
            until_ms: Some(until_ms),
        };
        let mut listed = self
            .insist(async |client| client.call(Target::Any, &list).await)
            .await;
        let call = AttachTopic {
            name: name.to_owned(),
            bucket: list.bucket,
            until_ms: list.until_ms,
            source: listed.topics.pop().expect("a catalog lists the topic"),
            replication_factor: Some(self.machines.len().min(3) as i16),
            validate_only: false,
        };
        self.command(&call, &[]).await;
    }

    /// `cluster restore`, once.
    pub async fn try_restore(&self, options: &Options) -> Result<(), RestoreError> {
        let bucket = Link::new(&self.scene, None, Lan::unique_bits());
        let options = Options {
            replication_factor: Some(self.machines.len().min(3) as i32),
            ..options.clone()
        };
        let source = Source::read_for::<Lan>(&bucket, &options).await?;
        highwater_restore::restore(&self.connect().await, &bucket, source, &options)
            .await
            .map(drop)
    }

    /// `cluster restore`, until it succeeds.
    pub async fn restore(&self, options: &Options) {
        self.insist(async |_| self.try_restore(options).await).await;
    }

    /// Whether the site has neither a topic nor an id for a bucket.
    pub async fn is_unused(&self) -> bool {
        self.insist::<_, ClientError>(async |client| {
            client.refresh(None).await?;
            let bucket = client
                .call(Target::Any, &InspectBucket { probes: false })
                .await?;
            Ok(bucket.cluster_owner.is_none()
                && client.with_metadata(|it| it.topics().next().is_none()))
        })
        .await
    }
}
