//! The topics of a Metadata response, in one slice or several. The list of all topics is chosen and
//! authorized when the response begins, and named topics a few at a time.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_meta::{Image, Topic};
use highwater_wire::array::UnreadArray;
use highwater_wire::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_wire::{Array, EncodeError};

use super::{
    TopicRow, all_rows, encode_around, encode_topics, named, partition_row, row_check,
    topic_response,
};
use crate::base::message::QueryResult;
use crate::base::request::Request;
use crate::core::leaders::ReplicaLists;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Rows, Slice, encode_row};

/// A slice ends with the topic that reaches so many topics and partitions. A wider topic is divided.
const SLICE_ENTRIES: usize = 1024;
/// The named topics that one slice looks up.
const SLICE_NAMES: usize = 128;
/// The memory of a topic, and of a partition with three replicas.
const TOPIC_BYTES: usize = 128;
const PARTITION_BYTES: usize = 48;

/// A [`TopicRow`] that does not borrow from the image.
struct ChosenTopic {
    error: ErrorCode,
    name: Option<Arc<str>>,
    id: TopicId,
    entries: usize,
}

struct ChosenTopics {
    topics: VecDeque<ChosenTopic>,
    /// The named topics that follow `topics`.
    unread: UnreadArray,
    /// The named topics that have been chosen. Each has one row however often it is named, as in Kafka:
    /// a small request that repeats a topic of many partitions would get gigabytes.
    seen: BTreeSet<(TopicId, Option<Arc<str>>)>,
    /// The request without its topics.
    options: MetadataRequest<'static>,
    lists_all: bool,
    /// The partitions of the first topic that are encoded, if it is wide.
    partitions: Slice,
}

fn entries_of(row: &TopicRow<'_>) -> usize {
    1 + row.topic.map_or(0, |it| it.partitions as usize)
}

/// An estimate from the table, which finds a name much faster than the image.
fn expected_entries(core: &Core, requested: MetadataRequestTopic<'_>) -> usize {
    let topic = match requested.name.filter(|_| requested.topic_id.is_zero()) {
        Some(name) => core.table.by_name(name),
        None => core.table.by_id(requested.topic_id),
    };
    1 + topic.map_or(0, |it| it.partitions() as usize)
}

/// Whether a look at every requested partition takes longer than a slice.
pub(super) fn is_long(core: &Core, named: Option<Array<'_, MetadataRequestTopic<'_>>>) -> bool {
    let Some(named) = named else {
        return core.image.entry_count() > SLICE_ENTRIES;
    };
    let entries = named.iter().map(|it| expected_entries(core, it));
    named.len() > SLICE_ENTRIES || entries.sum::<usize>() > SLICE_ENTRIES
}

pub(super) fn respond(cx: &mut Context<'_>, request: &Request, decoded: &MetadataRequest<'_>) {
    let named = named(request.version, decoded);
    let unread = UnreadArray::of(named.unwrap_or_default());
    let mut topics = VecDeque::new();
    let entries: usize = if let Some(named) = named {
        named.iter().map(|it| expected_entries(cx.core, it)).sum()
    } else {
        let rows = all_rows(&cx.core.image, row_check(cx.core, request, decoded, true));
        topics.extend(rows.iter().map(ChosenTopic::of));
        rows.iter().map(entries_of).sum()
    };
    // A name is kept in `unread` and in `seen`.
    let bytes = 2 * unread.bytes()
        + (topics.len() + unread.len()) * TOPIC_BYTES
        + entries.min(cx.core.image.entry_count()) * PARTITION_BYTES;

    // An isolated node closes the connection next, so its response cannot wait for slices.
    let is_long = entries > SLICE_ENTRIES && !cx.core.is_isolated();

    let chosen = ChosenTopics {
        topics,
        unread,
        seen: BTreeSet::new(),
        options: MetadataRequest {
            include_cluster_authorized_operations: decoded.include_cluster_authorized_operations,
            include_topic_authorized_operations: decoded.include_topic_authorized_operations,
            allow_auto_topic_creation: decoded.allow_auto_topic_creation,
            ..MetadataRequest::default()
        },
        lists_all: named.is_none(),
        partitions: Slice::default(),
    };
    cx.respond_with(*request, chosen, is_long.then_some(bytes));
}

impl ChosenTopic {
    fn is_wide(&self) -> bool {
        self.entries > SLICE_ENTRIES
    }

    fn of(row: &TopicRow<'_>) -> ChosenTopic {
        let known_name = row.topic.map(|it| Arc::clone(&it.name));
        ChosenTopic {
            error: row.error,
            name: known_name.or_else(|| row.name.map(Arc::from)),
            id: row.id,
            entries: entries_of(row),
        }
    }

    fn row<'a>(&'a self, image: &'a Image) -> TopicRow<'a> {
        let error = match (self.error, image.topic(self.id)) {
            (ErrorCode::None, Some(topic)) => return TopicRow::known(topic),
            // It has been deleted meanwhile.
            (ErrorCode::None, None) => ErrorCode::UnknownTopicOrPartition,
            (error, _) => error,
        };
        TopicRow {
            error,
            name: self.name.as_deref(),
            id: self.id,
            topic: None,
        }
    }
}

impl ChosenTopics {
    fn choose_named(&mut self, core: &Core, request: &Request) {
        let check = row_check(core, request, &self.options, self.lists_all);
        for _ in 0..SLICE_NAMES {
            let Some(requested) = self.unread.pop() else {
                break;
            };
            let topic = ChosenTopic::of(&TopicRow::checked(&core.image, &requested, &check));

            // The id of a name may change between two slices.
            let id = if topic.name.is_some() {
                TopicId::ZERO
            } else {
                topic.id
            };
            if self.seen.insert((id, topic.name.clone())) {
                self.topics.push_back(topic);
            }
        }
    }

    /// Encodes the next partitions of the first topic. The slice has its row after the last of them.
    fn encode_wide(
        &mut self,
        core: &Core,
        request: &Request,
        topic: &Topic,
    ) -> Result<Slice, EncodeError> {
        let from = self.partitions.rows() as u32;
        let to = topic.partitions.min(from + SLICE_ENTRIES as u32);
        let lists = ReplicaLists::of_ranges(core, std::iter::once((topic, from..to)))
            .for_request(core, request);
        for partition in from..to {
            let row = partition_row(core, topic, partition, &lists);
            self.partitions.push(request, &row)?;
        }

        let mut slice = Slice::default();
        if to == topic.partitions {
            let partitions = std::mem::take(&mut self.partitions);
            slice.push_around(request, partitions, |count, bytes| {
                let blank = vec![MetadataResponsePartition::default(); count];
                let row = topic_response(
                    core,
                    request,
                    &self.options,
                    &TopicRow::known(topic),
                    &blank,
                );
                encode_row(request, &row, bytes)
            })?;
            self.topics.pop_front();
        }
        Ok(slice)
    }
}

impl Rows for ChosenTopics {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        if self.topics.is_empty() {
            self.choose_named(core, request);
        }

        if let Some(first) = self.topics.front().filter(|it| it.is_wide())
            && let Some(topic) = core.image.topic(first.id)
        {
            return self.encode_wide(core, request, topic);
        }
        // A wide topic may have been deleted between two of its slices.
        self.partitions = Slice::default();

        let (mut next, mut entries) = (Vec::new(), 0);
        while entries < SLICE_ENTRIES
            && let Some(topic) = self
                .topics
                .pop_front_if(|it| next.is_empty() || !it.is_wide())
        {
            entries += topic.entries;
            next.push(topic);
        }

        // Clients expect no unknown topic in the list of all.
        let rows = next.iter().map(|it| it.row(&core.image));
        let rows: Vec<_> = rows
            .filter(|it| it.topic.is_some() || !self.lists_all)
            .collect();
        encode_topics(core, request, &self.options, &rows)
    }

    fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.unread.is_empty()
    }

    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let blank = MetadataResponseTopic {
            name: Some(""),
            ..Default::default()
        };
        encode_around(core, request, &self.options, &vec![blank; count], bytes)
    }
}
