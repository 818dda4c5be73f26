//! The temporary groups of a run.

use std::time::Duration;

use highwater_client::calls::{
    AlterConfig, AlterGroupConfigs, CommittedOffset, ConfigOperation, DeleteGroup, GENERATION_NONE,
    OffsetCommit, OffsetSpec, Target,
};
use highwater_client::driver::on_monoio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Config, ErrorCode, Isolation};

use crate::clock::now_ns;
use crate::crew::Order;
use crate::reporting::print_line;
use crate::worker::{in_words, with_client};
use crate::workload::{Consumers, GroupKind, Workload};

/// By default, brokers hold a group's first rebalance for 3 s, and again after each further member.
const REBALANCE_WAIT_NS: u64 = 10_000_000_000;
const DELETE_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// In a share group, the isolation level is a setting of the group.
async fn set_isolation(
    client: &Client,
    group: &str,
    consumers: &Consumers,
    operation: ConfigOperation,
) -> Result<(), ClientError> {
    let reads_committed = consumers.config.consumer.isolation == Isolation::ReadCommitted;
    if consumers.group != Some(GroupKind::Share) || !reads_committed {
        return Ok(());
    }

    let name = "share.isolation.level".to_owned();
    let call = AlterGroupConfigs {
        group: group.to_owned(),
        changes: vec![AlterConfig { name, operation }],
    };
    client.call(Target::Controller, &call).await
}

/// Gives each group its start, so that its members miss no record, however late they join.
pub async fn create(client: &Client, workload: &Workload, order: &Order) -> Result<(), String> {
    let topics = workload.topic_names(order.id);
    for reading in workload.readings() {
        let (group, topic) = (order.group_of(reading.number), &topics[reading.topic].0);
        let created = match (reading.consumers.group, reading.consumers.reads_history) {
            (Some(GroupKind::Share), reads_history) => {
                let start = if reads_history {
                    OffsetSpec::Beginning
                } else {
                    OffsetSpec::End
                };
                let topics = std::slice::from_ref(topic);
                let level = ConfigOperation::Set("read_committed".to_owned());
                let isolated = set_isolation(client, &group, reading.consumers, level).await;
                isolated.map_err(in_words)?;
                client.create_share_group(&group, topics, start).await
            }
            (Some(_), false) => {
                let offset = |(at, offset): (i32, &i64)| {
                    (TopicPartition::new(topic, at), CommittedOffset::at(*offset))
                };
                let commit = OffsetCommit {
                    group: group.clone(),
                    generation: GENERATION_NONE,
                    member_id: String::new(),
                    instance_id: None,
                    offsets: (0..)
                        .zip(&order.starts[reading.topic])
                        .map(offset)
                        .collect(),
                };
                let results = client.call_coordinator(&group, &commit).await;
                results.and_then(|it| it.into_values().collect())
            }
            // Without offsets, a member starts at the beginning.
            (Some(_), true) | (None, _) => Ok(()),
        };
        created.map_err(in_words)?;
    }
    Ok(())
}

/// The groups that have to be stable at the start, each with its number of members.
pub fn to_await(workload: &Workload, order: &Order) -> Vec<(String, usize)> {
    let readings = workload.readings().into_iter();
    readings
        .filter(|it| it.consumers.group.is_some() && it.consumers.start.is_none())
        .map(|it| (order.group_of(it.number), it.consumers.members))
        .collect()
}

/// Removes groups from the list up to one that is not stable with all its members.
pub fn retain_unstable(admin: &Config, groups: &mut Vec<(String, usize)>) -> Result<(), String> {
    if groups.is_empty() {
        return Ok(());
    }
    with_client(admin, async |client| {
        while let Some((group, members)) = groups.last() {
            let described = client.describe_group(group).await.map_err(in_words)?;
            if described.state != "Stable" || described.members.len() != *members {
                break;
            }
            groups.pop();
        }
        Ok(())
    })
}

/// A group that all its members have left during a rebalance cannot be deleted until that has ended.
async fn delete(client: &Client, group: String, deadline_ns: u64) -> Result<(), ClientError> {
    let call = DeleteGroup { group };
    loop {
        let deleted = client.call_coordinator(&call.group, &call).await;
        let code = deleted.as_ref().err().and_then(ClientError::code);
        if code != Some(ErrorCode::NonEmptyGroup) || now_ns() > deadline_ns {
            return deleted;
        }
        monoio::time::sleep(DELETE_AGAIN_AFTER).await;
    }
}

/// Deletes the groups. What was measured is worth more than one that is left, so this only warns.
pub fn remove(workload: &Workload, order: &Order) {
    let mut readings = workload.readings();
    readings.retain(|it| it.consumers.group.is_some());
    if readings.is_empty() {
        return;
    }

    let removed = with_client(&workload.admin, async |client| {
        let (mut outcome, deadline_ns) = (Ok(()), now_ns() + REBALANCE_WAIT_NS);
        for reading in readings {
            let group = order.group_of(reading.number);
            let unset =
                set_isolation(client, &group, reading.consumers, ConfigOperation::Unset).await;
            match delete(client, group, deadline_ns).await.and(unset) {
                // The run may have ended before the group began.
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                // Every further group would wait for the same broker.
                Err(error) if error.code().is_none() => return Err(in_words(error)),
                deleted => outcome = outcome.and(deleted.map_err(in_words)),
            }
        }
        outcome
    });
    if let Err(why) = removed {
        print_line(&format!(
            "highwater: a group of the run is still there: {why}"
        ));
    }
}
