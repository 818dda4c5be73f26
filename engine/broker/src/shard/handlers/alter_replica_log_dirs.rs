//! AlterReplicaLogDirs (key 34): a replica goes to another directory of its broker (KIP-113).
//!
//! A node has one directory. So a replica is where it is wanted already, or there is no such directory.

use std::collections::VecDeque;

use highwater_base::ErrorCode;
use highwater_meta::Topic;
use highwater_wire::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use highwater_wire::array::UnreadArray;
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::long_responses::{Rows, Slice};

/// A slice ends with the topic that reaches so many topics and partitions.
const SLICE_ENTRIES: usize = 1024;
/// The copy of a request and its response take about this multiple of its size.
const MEMORY_FACTOR: usize = 3;

/// For each directory, the topics that have no row yet, and the error of all their partitions.
struct Moves(VecDeque<(UnreadArray, Option<ErrorCode>)>);

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(AlterReplicaLogDirsRequest::parse)?;

    let denial = cx.core.access(&arrived.request).to_cluster().err();
    let directories = decoded.dirs.iter().filter(|it| !it.topics.is_empty());
    let moves = VecDeque::from_iter(directories.map(|directory| {
        let is_unknown = cx.core.node.config.data_dir != std::path::Path::new(directory.path);
        let error = denial.or(is_unknown.then_some(ErrorCode::LogDirNotFound));
        (UnreadArray::of(directory.topics), error)
    }));

    let bytes = MEMORY_FACTOR * (arrived.body().len() + moves.len() * size_of::<UnreadArray>());
    cx.long_responses
        .begin(cx.core, arrived.request, Box::new(Moves(moves)), bytes);
    Ok(())
}

fn verdict(core: &Core, topic: Option<&Topic>, partition: i32) -> ErrorCode {
    let named = topic.zip(u32::try_from(partition).ok());
    let known = named.filter(|(topic, number)| *number < topic.partitions);
    match known.and_then(|(topic, number)| core.image.core_slot(topic, number)) {
        Some(_) => ErrorCode::None,
        // Tools ask again until it has come to this node.
        None => ErrorCode::ReplicaNotAvailable,
    }
}

impl Rows for Moves {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let (mut slice, mut entries) = (Slice::default(), 0);
        while entries < SLICE_ENTRIES
            && let Some((topics, error)) = self.0.front_mut()
        {
            let Some(topic) = topics.pop::<AlterReplicaLogDirTopic<'_>>() else {
                self.0.pop_front();
                continue;
            };

            let known = core.image.topic_by_name(topic.name);
            let result = |partition_index| AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: as_code(error.unwrap_or_else(|| verdict(core, known, partition_index))),
            };
            let partitions = Vec::from_iter(topic.partitions.iter().map(result));
            let row = AlterReplicaLogDirTopicResult {
                topic_name: topic.name,
                partitions: Array::from(&partitions),
            };
            slice.push(request, &row)?;
            entries += 1 + partitions.len();
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let results = vec![AlterReplicaLogDirTopicResult::default(); count];
        let response = AlterReplicaLogDirsResponse {
            results: Array::from(&results),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
