//! The private API by which one node removes and reports its copies of erased records.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::TopicId;
use highwater_client::ClientError;
use highwater_client::calls::{AnswerError, Call};
use highwater_wire::erase_copies::{
    EraseCopiesRequest, EraseCopiesResponse, ErasedPartition, PurgedPartition, PurgedTopic,
};
use highwater_wire::{ApiKey, Array, EncodeError};
use serde_json::{Value, json};

/// Where the erased values of a partition may be.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    /// A pass of compaction up to this offset removes the values.
    pub superseded_below: i64,
    /// The offsets that the search for the keys has read.
    pub log_start: i64,
    pub log_end: i64,
}

/// One step of an erasure on one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct EraseCopies {
    /// `None` stands for the deleted topics that have used the bucket.
    pub topic: Option<String>,
    /// Empty for a purge, which is about deleted records only.
    pub extents: BTreeMap<i32, Extent>,
    /// For a purge, the first offset that each partition serves.
    pub log_starts: BTreeMap<i32, i64>,
    /// Those that any node has reported, for a node that has not applied their deletion yet.
    pub deleted_topics: BTreeSet<TopicId>,
    pub validate_only: bool,
    pub accepts_loss: bool,
    pub wipes_journal: bool,
    /// The node's time of the first request with `wipes_journal`.
    pub since_ns: Option<i64>,
    /// Checks that the partitions of `extents` have followed the purge of this time, and nothing else.
    /// Without partitions, it looks for the objects of earlier topics of this name.
    pub checks_purge_ms: Option<i64>,
}

/// The kinds of places that hold copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// Consumers get the value.
    Topic,
    Replica,
    SetAside,
    Journal,
    Bucket,
    /// A deleted topic that had the same name. Only its own purge removes it.
    EarlierTopic,
    /// A segment or an object with both deleted and live records. Neither is ever rewritten.
    SharedFile,
    /// A node that has not responded, so all its places are unknown.
    Node,
}

impl Place {
    fn name(self) -> &'static str {
        match self {
            Place::Topic => "topic",
            Place::Replica => "replica",
            Place::SetAside => "set-aside",
            Place::Journal => "journal",
            Place::Bucket => "bucket",
            Place::EarlierTopic => "earlier-topic",
            Place::SharedFile => "shared-file",
            Place::Node => "node",
        }
    }

    /// A place of a later release counts as a replica, which an erasure waits for.
    fn of(name: &str) -> Place {
        let known = [
            Place::SetAside,
            Place::Journal,
            Place::Bucket,
            Place::EarlierTopic,
            Place::SharedFile,
        ];
        let found = known.into_iter().find(|place| place.name() == name);
        found.unwrap_or(Place::Replica)
    }
}

/// A place that may hold erased records, or that could not be checked.
#[derive(Clone, Debug)]
pub(crate) struct FoundCopy {
    pub place: Place,
    pub node: Option<i32>,
    pub partition: Option<i32>,
    pub detail: String,
    pub bytes: u64,
    /// It may have records that no replica has.
    pub may_be_last: bool,
    pub is_removed: bool,
    /// The copy goes once the leader has compacted the partition up to this offset.
    pub compact_below: Option<i64>,
}

impl FoundCopy {
    pub fn new(place: Place, detail: impl Into<String>) -> FoundCopy {
        FoundCopy {
            place,
            node: None,
            partition: None,
            detail: detail.into(),
            bytes: 0,
            may_be_last: false,
            is_removed: false,
            compact_below: None,
        }
    }

    /// For example "node 2, partition 0: it is offline".
    pub fn text(&self) -> String {
        let names = [
            (self.place == Place::Bucket).then(|| "the bucket".to_owned()),
            self.node.map(|node| format!("node {node}")),
            self.partition.map(|index| format!("partition {index}")),
        ];
        let names: Vec<String> = names.into_iter().flatten().collect();
        if names.is_empty() {
            return self.detail.clone();
        }
        format!("{}: {}", names.join(", "), self.detail)
    }

    pub fn document(&self) -> Value {
        json!({
            "place": self.place.name(),
            "node": self.node,
            "partition": self.partition,
            "detail": self.detail,
            "bytes": (self.place == Place::SetAside).then_some(self.bytes),
            "may_be_last_copy": self.may_be_last,
        })
    }
}

/// The response of one node.
#[derive(Debug)]
pub(crate) struct NodeReport {
    pub copies: Vec<FoundCopy>,
    pub since_ns: Option<i64>,
    pub uses_bucket: bool,
    /// The time of the topic's last purge that the node knows, or 0.
    pub purged_ms: i64,
    pub deleted_topics: Vec<TopicId>,
}

impl Call for EraseCopies {
    const API: ApiKey = ApiKey::EraseCopies;
    type Answer = NodeReport;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let partitions = self.extents.iter().map(|(index, extent)| ErasedPartition {
            partition_index: *index,
            superseded_below: extent.superseded_below,
            log_start: extent.log_start,
            log_end: extent.log_end,
        });
        let partitions: Vec<_> = partitions.collect();
        let purged = self
            .log_starts
            .iter()
            .map(|(&partition_index, &log_start)| PurgedPartition {
                partition_index,
                log_start,
            });
        let purged: Vec<_> = purged.collect();
        let topics = self.deleted_topics.iter();
        let topics: Vec<_> = topics.map(|&topic_id| PurgedTopic { topic_id }).collect();
        EraseCopiesRequest {
            topic: self.topic.as_deref(),
            partitions: Array::from(&partitions),
            purged_partitions: Array::from(&purged),
            deleted_topics: Array::from(&topics),
            validate_only: self.validate_only,
            accepts_loss: self.accepts_loss,
            wipes_journal: self.wipes_journal,
            since_ns: self.since_ns.unwrap_or(-1),
            checks_bucket: self.checks_purge_ms.is_some(),
            purged_ms: self.checks_purge_ms.unwrap_or(0),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<NodeReport, AnswerError> {
        let response = EraseCopiesResponse::parse(version, body)?;
        ClientError::check("the erasure", response.error_code, response.error_message)?;

        let copies = response.copies.iter().map(|row| FoundCopy {
            partition: Some(row.partition_index).filter(|index| *index >= 0),
            bytes: row.bytes.max(0) as u64,
            may_be_last: row.may_be_last,
            is_removed: row.is_removed,
            compact_below: Some(row.compact_below).filter(|offset| *offset > 0),
            ..FoundCopy::new(Place::of(row.place), row.detail)
        });
        Ok(NodeReport {
            copies: copies.collect(),
            since_ns: Some(response.since_ns).filter(|ns| *ns >= 0),
            uses_bucket: response.uses_bucket,
            purged_ms: response.purged_ms,
            deleted_topics: response
                .deleted_topics
                .iter()
                .map(|it| it.topic_id)
                .collect(),
        })
    }
}
