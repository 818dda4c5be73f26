//! What the group commands do differently for a share group.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::{
    DeleteShareOffsets, DescribedGroup, FetchShareOffsets, OffsetDelete, QueueStanding,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use serde_json::{Value, json};

use super::lag::{Lag, Lags};
use crate::CommandError;
use crate::output::{Lean, Table, age, complain, counted, or_dash};

pub(super) const PROTOCOL_TYPE: &str = "share";
pub(super) const COLUMNS: [(&str, Lean); 11] = [
    ("GROUP", Lean::Left),
    ("TOPIC", Lean::Left),
    ("PARTITION", Lean::Right),
    ("START-OFFSET", Lean::Right),
    ("BACKLOG", Lean::Right),
    ("IN-FLIGHT", Lean::Right),
    ("REDELIVERIES", Lean::Right),
    ("ARCHIVED", Lean::Right),
    ("OLDEST", Lean::Right),
    ("WORKERS", Lean::Right),
    ("REMOVED", Lean::Right),
];

/// After an error it is false, and the command's own request reports the cause.
pub(super) async fn is_queue(client: &Client, group: &str) -> bool {
    client
        .describe_group(group)
        .await
        .is_ok_and(|it| it.protocol_type == PROTOCOL_TYPE)
}

pub(super) struct QueueRow {
    pub at: TopicPartition,
    pub standing: QueueStanding,
    pub lag: Lag,
}

pub(super) async fn fetch(
    client: &Client,
    group: &str,
    lags: &mut Lags,
) -> Result<Vec<QueueRow>, CommandError> {
    let mut rows = Vec::new();
    for (at, standing) in client
        .call_coordinator(
            group,
            &FetchShareOffsets {
                group: group.to_owned(),
            },
        )
        .await?
    {
        let mut lag = lags.at(client, &at, standing.start).await?;
        lag.records = standing.backlog.or(lag.records);
        rows.push(QueueRow { at, standing, lag });
    }
    Ok(rows)
}

/// A partition has no row until the group has a start offset there, although it may have jobs.
async fn warn_of_unstarted(client: &Client, group: &str, rows: &[QueueRow]) {
    let mut started = BTreeMap::<&str, i32>::new();
    for row in rows {
        *started.entry(&row.at.topic).or_default() += 1;
    }

    for (topic, count) in started {
        let unstarted = client
            .topic_partitions(topic)
            .await
            .map_or(0, |all| all - count);
        if unstarted > 0 {
            let partitions = counted(unstarted as u64, "partition");
            complain(&format_args!(
                "the backlog of {group} is unknown in {partitions} of {topic}, which no worker has \
                 fetched yet"
            ));
        }
    }
}

pub(super) async fn describe(
    client: &Client,
    (name, group): (&str, &DescribedGroup),
    lags: &mut Lags,
    table: &mut Table,
    rows: &mut Vec<Value>,
) -> Result<(), CommandError> {
    lags.renew();
    let found = fetch(client, name, lags).await?;
    warn_of_unstarted(client, name, &found).await;

    for QueueRow {
        at,
        standing: it,
        lag,
    } in found
    {
        let workers = group
            .members
            .iter()
            .filter(|it| it.assigned.contains(&at))
            .count();
        rows.push(json!({
            "group": name, "topic": at.topic, "partition": at.partition, "current_offset": it.start,
            "is_uncertain": false, "log_end_offset": lags.end(client, &at).await?, "lag": lag.records,
            "lag_ms": lag.ms, "next_timestamp": lag.next_timestamp,
            "consumer_id": null, "host": null, "client_id": null, "workers": workers,
            "in_flight": it.in_flight, "redeliveries": it.redeliveries, "archived": it.archived,
            "removed": it.removed,
        }));
        let mut cells = vec![name.to_owned(), at.topic, at.partition.to_string()];
        cells.extend(
            [
                Some(it.start),
                lag.records,
                it.in_flight,
                it.redeliveries,
                it.archived,
            ]
            .map(or_dash),
        );
        cells.extend([
            or_dash(lag.ms.map(age)),
            workers.to_string(),
            or_dash(it.removed),
        ]);
        table.row(cells);
    }
    Ok(())
}

pub(super) async fn delete_offsets(
    client: &Client,
    wanted: &OffsetDelete,
    executes: bool,
) -> Result<(), CommandError> {
    let named = BTreeSet::from_iter(&wanted.partitions);
    let topics = BTreeSet::from_iter(named.iter().map(|it| it.topic.clone()));
    for topic in &topics {
        if named.iter().filter(|it| it.topic == *topic).count()
            < client.topic_partitions(topic).await? as usize
        {
            return Err(CommandError::Usage(format!(
                "a share group forgets whole topics; write --topic {topic} without partitions"
            )));
        }
    }
    if executes {
        client
            .call_coordinator(
                &wanted.group,
                &DeleteShareOffsets {
                    group: wanted.group.clone(),
                    topics,
                },
            )
            .await?;
    }
    Ok(())
}
