//! Counts what a claim loses, and decides whether it may go ahead.
//!
//! | finding | the claim |
//! |---|---|
//! | records under the owner's floor, a lower floor, or an unknown count under a floor | is refused |
//! | other records, missing topics, settings that keep less, or an unknown count | needs `--accept-loss` |

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{
    AnswerError, ArchivedTopic, ArchivedTopics, Call, DescribeReplicaLogs, ReplicaLog, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_wire::list_archived_topics::{
    ClaimedPartition, ListArchivedTopicsRequest, ListArchivedTopicsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};
use serde_json::{Value, json};

use crate::CommandError;
use crate::confirmation::{LossConsent, some_of};
use crate::output::{counted, warn};
use crate::tier::{POLL, WAIT_MS, explain};

/// The limit of a node for one request.
const PARTITIONS_PER_REQUEST: usize = 256;
/// Standard error gets this many counts. The JSON has all.
const COUNTS_SHOWN_MAX: usize = 20;
const FLOOR_SETTING: &str = "retention.floor.ms=";
/// The cause for the records that only the bucket before `--new` has. Nodes name the other causes.
const FORMER_BUCKET: &str = "former_bucket";
const COMPACTION: &str = "compaction";

fn reason_for(cause: &str) -> &str {
    match cause {
        "deleted_records" => "this cluster has deleted them",
        "retention" => "this cluster's retention is shorter",
        COMPACTION => "this cluster's compacted log replaces the backup",
        "accepted_loss" => "this cluster has run `highwater tier accept-loss`",
        "deleted_topic" => "this cluster has deleted the topic",
        "tiering_off" => "this cluster has turned the topic's tiered storage off, or never on",
        "missing_partition" => "this cluster lacks their partitions",
        FORMER_BUCKET => "only the former bucket has them",
        other => other,
    }
}

fn is_upper_bound(cause: &str) -> bool {
    matches!(cause, COMPACTION | FORMER_BUCKET)
}

fn amount(records: u64, is_upper_bound: bool) -> String {
    let prefix = if is_upper_bound { "up to " } else { "" };
    format!("{prefix}{}", counted(records, "record"))
}

/// Has a node count the losses of some partitions.
struct CountLosses(Vec<ClaimedPartition>);

/// A node's count for one partition.
struct PartitionLoss {
    has_floor: bool,
    protected: u64,
    causes: Vec<(String, u64)>,
    uncounted: Option<String>,
}

impl Call for CountLosses {
    const API: ApiKey = ApiKey::ListArchivedTopics;

    /// The counts, and the error of a newer catalog than the one that the node has used.
    type Answer = (Vec<PartitionLoss>, Option<String>);

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = ListArchivedTopicsRequest {
            claimed: Array::from(&self.0),
            ..Default::default()
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ListArchivedTopicsResponse::parse(version, body)?;
        ClientError::check("the claim", response.error_code, response.error_message)?;
        if response.losses.len() != self.0.len() {
            let problem =
                "the controller cannot count what a claim deletes; update the nodes first";
            return Err(ClientError::Usage(problem.into()).into());
        }

        let losses = response.losses.iter().map(|row| PartitionLoss {
            has_floor: row.floor_ms > 0,
            protected: row.protected_records.unsigned_abs(),
            causes: (row.causes.iter())
                .map(|it| (it.cause.to_owned(), it.records.unsigned_abs()))
                .collect(),
            uncounted: row.uncounted.map(str::to_owned),
        });
        let corruption = Some(response.corrupt_catalog).filter(|error| !error.is_empty());
        Ok((losses.collect(), corruption.map(str::to_owned)))
    }
}

/// The leaders' logs of the partitions that this cluster uploads.
type Logs = BTreeMap<TopicPartition, ReplicaLog>;

async fn read_logs(client: &Client) -> Result<Logs, CommandError> {
    client.refresh(None).await?;
    let nodes: Vec<i32> = client.with_metadata(|known| known.brokers().map(|it| it.id).collect());
    let mut replicas = Vec::new();
    for node in nodes {
        replicas.extend(
            client
                .call(Target::Broker(node), &DescribeReplicaLogs)
                .await?,
        );
    }

    let (leaders, followers): (Vec<_>, Vec<_>) = replicas
        .into_iter()
        .partition(|(_, log)| log.local_start.is_some());
    let mut logs: Logs = leaders.into_iter().collect();
    // Each replica compacts by itself, and any of them may upload the next backup.
    for (partition, follower) in followers {
        if let Some(log) = logs.get_mut(&partition) {
            log.compacted_below = log.compacted_below.max(follower.compacted_below);
            log.compacted_ms = log.compacted_ms.max(follower.compacted_ms);
        }
    }
    Ok(logs)
}

/// Waits for the leaders of the continued topics, because a claim often follows the cluster's start.
async fn await_logs(client: &Client, listed: &[ArchivedTopic]) -> Result<Logs, CommandError> {
    let deadline = client.now().plus_ms(WAIT_MS);
    loop {
        let logs = read_logs(client).await?;
        let is_led = |topic: &ArchivedTopic| {
            (0..topic.partitions)
                .all(|index| logs.contains_key(&TopicPartition::new(&topic.name, index)))
        };
        let mut continued = listed.iter().filter(|topic| topic.is_continued);
        if continued.all(is_led) || client.now().reached(deadline) {
            return Ok(logs);
        }
        tokio::time::sleep(POLL).await;
    }
}

fn request_row(topic: &ArchivedTopic, index: i32, log: Option<&ReplicaLog>) -> ClaimedPartition {
    let mut row = ClaimedPartition {
        topic_id: topic.id,
        number: topic.number,
        partition_index: index,
        ..Default::default()
    };
    if let Some(log) = log {
        (row.log_start, row.log_end) = (log.start, log.end);
        row.compacted_below = log.compacted_below;
        row.compacted_ms = log.compacted_ms.unwrap_or(-1);
        row.conflicting_records = log.conflicting_records.map_or(-1, |count| count as i64);
    }
    row
}

/// What a claim loses.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The number of offsets, by topic and cause.
    records: BTreeMap<(String, String), u64>,
    /// By topic, those among them that the owner's floor protects.
    protected: BTreeMap<String, u64>,
    /// What could not be counted, each with the reason.
    pub uncounted: Vec<String>,
    /// The topics with a floor among those.
    uncounted_floors: BTreeSet<String>,
    /// By topic, the `KEY=VALUE` words by which the owner keeps more.
    stricter_settings: BTreeMap<String, String>,
    /// The owner's `delete_retention_hours`, if this cluster has fewer.
    longer_undo_hours: Option<u64>,
    /// The topics of the catalog that this cluster does not upload in full.
    pub missing_topics: Vec<String>,
    pub conflicting_partitions: Vec<String>,
}

impl Losses {
    /// Compares this cluster with the topics of the bucket's catalog.
    pub async fn count(client: &Client, catalog: &ArchivedTopics) -> Result<Losses, CommandError> {
        let logs = await_logs(client, &catalog.topics).await?;
        let mut losses = Losses {
            longer_undo_hours: catalog.longer_undo_hours,
            ..Losses::default()
        };
        let mut partitions = Vec::new();
        for topic in &catalog.topics {
            if !topic.is_continued {
                losses.missing_topics.push(topic.name.clone());
            }
            if !topic.stricter_settings.is_empty() {
                let settings = topic.stricter_settings.clone();
                losses
                    .stricter_settings
                    .insert(topic.name.clone(), settings);
            }
            for index in 0..topic.partitions {
                let log = logs.get(&TopicPartition::new(&topic.name, index));
                if log.is_some_and(|log| log.conflicting_records > Some(0)) {
                    losses
                        .conflicting_partitions
                        .push(format!("{}-{index}", topic.name));
                }
                partitions.push((topic, index, log));
            }
        }

        for part in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let rows = part
                .iter()
                .map(|&(topic, index, log)| request_row(topic, index, log));
            let response = client
                .call(Target::Controller, &CountLosses(rows.collect()))
                .await;
            let (counts, corruption) =
                response.map_err(|error| CommandError::Failed(explain(&error)))?;

            let unknown =
                corruption.map(|error| format!("the owner's latest topics and settings: {error}"));
            let unknown = unknown.filter(|text| !losses.uncounted.contains(text));
            losses.uncounted.extend(unknown);
            for (&(topic, index, _), loss) in part.iter().zip(counts) {
                losses.add(&topic.name, index, loss);
            }
        }
        Ok(losses)
    }

    /// Counts the records that this cluster stops serving when it begins with an unused bucket.
    pub async fn of_new_bucket(client: &Client) -> Result<Losses, CommandError> {
        let mut losses = Losses::default();
        for (partition, log) in read_logs(client).await? {
            if let Some(local_start) = log.local_start.filter(|it| *it > log.start) {
                let key = (partition.topic.to_string(), FORMER_BUCKET.to_owned());
                *losses.records.entry(key).or_default() += local_start.abs_diff(log.start);
            }
        }

        client.with_metadata(|known| {
            for topic in known.topics().filter(|topic| !topic.is_internal) {
                for partition in topic.partitions.iter().filter(|it| it.leader.is_none()) {
                    let text = format!("{}-{}: it has no leader", topic.name, partition.index);
                    losses.uncounted.push(text);
                }
            }
        });
        Ok(losses)
    }

    fn add(&mut self, topic: &str, index: i32, loss: PartitionLoss) {
        for (cause, records) in loss.causes {
            *self.records.entry((topic.to_owned(), cause)).or_default() += records;
        }
        if loss.protected > 0 {
            *self.protected.entry(topic.to_owned()).or_default() += loss.protected;
        }
        if let Some(why) = loss.uncounted {
            self.uncounted.push(format!("{topic}-{index}: {why}"));
            self.uncounted_floors
                .extend(loss.has_floor.then(|| topic.to_owned()));
        }
    }

    /// A phrase such as "700 records". `None` if the claim is known to lose none.
    pub fn amount(&self) -> Option<String> {
        if !self.uncounted.is_empty() {
            return Some("an unknown number of records".to_owned());
        }
        let total = self.records.values().sum();
        let is_bound = self.records.keys().any(|(_, cause)| is_upper_bound(cause));
        (total > 0).then(|| amount(total, is_bound))
    }

    /// The member `losses` of the command's JSON.
    pub fn rows(&self) -> Vec<Value> {
        let row = |((topic, cause), records): (&(String, String), &u64)| {
            json!({
                "topic": topic, "cause": cause, "records": records,
                "is_upper_bound": is_upper_bound(cause),
            })
        };
        self.records.iter().map(row).collect()
    }

    /// The commands that give this cluster the owner's settings, for the topics whose settings match.
    fn setting_commands(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let topics = self.stricter_settings.iter();
        topics
            .filter(|(_, settings)| is_wanted(settings))
            .map(|(topic, settings)| format!("`highwater config set {topic} {settings}`"))
            .collect()
    }

    /// Prints the findings on standard error.
    pub fn announce(&self) {
        for ((topic, cause), records) in self.records.iter().take(COUNTS_SHOWN_MAX) {
            let amount = amount(*records, is_upper_bound(cause));
            warn(&format!(
                "the claim loses {amount} of {topic}: {}",
                reason_for(cause)
            ));
        }
        if let more @ 1.. = self.records.len().saturating_sub(COUNTS_SHOWN_MAX) {
            warn(&format!(
                "the claim has {more} more losses, which --json lists"
            ));
        }

        if let Some(hours) = self.longer_undo_hours {
            warn(&format!(
                "this cluster ends the undo of deletions sooner than the bucket's owner until you restart \
                 it with delete_retention_hours={hours}"
            ));
        }
        for (names, text) in [
            (&self.uncounted, "these losses cannot be counted"),
            (
                &self.missing_topics,
                "later restores leave out topics or partitions that this cluster does not continue",
            ),
            (
                &self.setting_commands(|_| true),
                "this cluster keeps less than the bucket's owner until you run",
            ),
            (
                &self.conflicting_partitions,
                "these partitions have other records than the bucket, and upload nothing until `highwater \
                 tier accept-loss`",
            ),
        ] {
            if !names.is_empty() {
                warn(&format!("{text}: {}", some_of(names)));
            }
        }
    }

    /// Applies the table at the top of this file.
    pub fn check(&self, consent: LossConsent) -> Result<(), CommandError> {
        self.check_floors()?;

        let has_differences = !self.missing_topics.is_empty()
            || !self.stricter_settings.is_empty()
            || self.longer_undo_hours.is_some();
        let loss = match self.amount() {
            Some(amount) => amount,
            None if has_differences => "topics or settings of the bucket's owner".to_owned(),
            None => return Ok(()),
        };
        if consent.is_given() || mutant("O78") {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "nothing was changed, because the claim would lose {loss}; pass --accept-loss to go on, or run \
             `highwater cluster restore` on an empty cluster to keep all that the bucket has"
        )))
    }

    /// No flag overrides a floor, because a copy of the cluster may have lifted its own.
    fn check_floors(&self) -> Result<(), CommandError> {
        let protected: Vec<String> = (self.protected.iter())
            .map(|(topic, records)| format!("{} of {topic}", counted(*records, "record")))
            .collect();
        let commands = self.setting_commands(|settings| settings.contains(FLOOR_SETTING));
        let uncounted: Vec<String> = self.uncounted_floors.iter().cloned().collect();

        let problem = if !protected.is_empty() {
            format!(
                "protects {}; lower it on the owner, or run `highwater cluster restore` on an empty \
                 cluster",
                some_of(&protected)
            )
        } else if !commands.is_empty() {
            format!(
                "is higher than this cluster's; first run {}",
                some_of(&commands)
            )
        } else if !uncounted.is_empty() {
            format!(
                "may protect records of {} that cannot be counted; repair those partitions first",
                some_of(&uncounted)
            )
        } else {
            return Ok(());
        };
        Err(CommandError::Failed(format!(
            "nothing was changed, because the retention floor of the bucket's owner {problem}"
        )))
    }
}
