//! A Metadata response with many partitions. Its topics are chosen and authorized when it begins.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_meta::{Image, Topic};
use highwater_wire::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_wire::{Array, EncodeError};

use super::{
    TopicRow, encode_around, named, partition_row, permitted_rows, topic_response, with_topics,
};
use crate::base::message::QueryResult;
use crate::base::request::Request;
use crate::core::leaders::ReplicaLists;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Rows, Slice, encode_row};

/// A slice ends with the topic that reaches so many topics and partitions. A wider topic is divided.
const SLICE_ENTRIES: usize = 1024;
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
    /// The request without its topics.
    options: MetadataRequest<'static>,
    lists_all: bool,
    /// The partitions of the first topic that are encoded, if it is wide.
    partitions: Slice,
}

fn entries_of(row: &TopicRow<'_>) -> usize {
    1 + row.topic.map_or(0, |it| it.partitions as usize)
}

pub(super) fn is_long(image: &Image, named: Option<Array<'_, MetadataRequestTopic<'_>>>) -> bool {
    let all_entries = image.topic_count() + image.partition_count();
    all_entries > SLICE_ENTRIES
        && named.is_none_or(|named| {
            let entries = named.iter().map(|it| entries_of(&TopicRow::of(image, &it)));
            entries.take(SLICE_ENTRIES + 1).sum::<usize>() > SLICE_ENTRIES
        })
}

pub(super) fn begin(cx: &mut Context<'_>, request: &Request, decoded: &MetadataRequest<'_>) {
    let rows = permitted_rows(cx.core, request, decoded);
    let topics: VecDeque<_> = rows.iter().map(ChosenTopic::of).collect();
    let bytes = topics
        .iter()
        .map(|it| TOPIC_BYTES + it.entries * PARTITION_BYTES)
        .sum();

    let chosen = ChosenTopics {
        topics,
        options: MetadataRequest {
            include_cluster_authorized_operations: decoded.include_cluster_authorized_operations,
            include_topic_authorized_operations: decoded.include_topic_authorized_operations,
            ..MetadataRequest::default()
        },
        lists_all: named(request.version, decoded).is_none(),
        partitions: Slice::default(),
    };
    cx.long_responses
        .begin(cx.core, *request, Box::new(chosen), bytes, cx.out);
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
        with_topics(core, request, &self.options, &rows, |topics| {
            Slice::of(request, topics)
        })
    }

    fn is_empty(&self) -> bool {
        self.topics.is_empty()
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
