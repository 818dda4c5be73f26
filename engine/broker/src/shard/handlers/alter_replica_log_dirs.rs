//! AlterReplicaLogDirs (key 34): a replica goes to another directory of its broker (KIP-113).
//!
//! A node has one directory. So a replica is where it is wanted already, or there is no such directory.

use highwater_base::ErrorCode;
use highwater_meta::Topic;
use highwater_wire::Array;
use highwater_wire::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use super::{Context, Encoded, Handled, Owners, as_code, check_entries};
use crate::base::request::{Arrived, Request};
use crate::core::Core;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(AlterReplicaLogDirsRequest::parse)?;
    let topics = decoded
        .dirs
        .iter()
        .flat_map(|directory| directory.topics.iter());
    check_entries(topics.map(|topic| 1 + topic.partitions.len()))?;
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, &decoded, &request, bytes)
    });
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

fn encode(
    core: &Core,
    decoded: &AlterReplicaLogDirsRequest<'_>,
    request: &Request,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let denial = core.access(request).to_cluster().err();
    let mut topics: Vec<(&str, Vec<_>)> = Vec::new();
    for directory in decoded.dirs.iter() {
        let is_unknown = core.node.config.data_dir != std::path::Path::new(directory.path);
        let error = denial.or(is_unknown.then_some(ErrorCode::LogDirNotFound));
        for topic in directory.topics.iter() {
            let known = core.image.topic_by_name(topic.name);
            let result = |partition_index| AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: as_code(error.unwrap_or_else(|| verdict(core, known, partition_index))),
            };
            topics.push((topic.name, topic.partitions.iter().map(result).collect()));
        }
    }
    let results = topics
        .iter()
        .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult {
            topic_name,
            partitions: Array::from(partitions),
        });
    let results: Vec<_> = results.collect();
    let response = AlterReplicaLogDirsResponse {
        results: Array::from(&results),
        ..Default::default()
    };
    response.encode(request.version, bytes)
}
