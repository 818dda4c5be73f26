//! Gives back the disk space of temporary topics.

use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, DeleteRecords, DeleteTopic,
    DescribeLogDirs, Target,
};
use highwater_client::driver::on_monoio::Client;
use highwater_client::{ClientError, Config};

use crate::clock::now_ns;
use crate::reporting::print_line;
use crate::worker::{in_words, with_client};

/// Topics that have less together are not worth a wait. Their files may reserve several times as much.
const NEGLIGIBLE_BYTES: i64 = 512 << 10;
const EXPIRY_WAIT_NS: u64 = 20_000_000_000;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Requests that are under way at once.
const CALLS_MAX: usize = 64;

/// The bytes of these topics on Highwater's brokers. Other brokers free a deleted topic's space at once.
async fn bytes_to_expire(client: &Client, topics: &[String]) -> Result<i64, ClientError> {
    let brokers: Vec<i32> = client.with_metadata(|it| it.brokers().map(|it| it.id).collect());
    let mut bytes = 0;
    for topic in topics {
        let call = DescribeLogDirs {
            topic: topic.clone(),
            partitions: (0..client.topic_partitions(topic).await?).collect(),
        };
        for broker in &brokers {
            // The others may still have much to free.
            let on_disk = client
                .call(Target::Broker(*broker), &call)
                .await
                .unwrap_or_default();
            let of_highwater = on_disk.values().filter(|it| it.segments.is_some());
            bytes += of_highwater.map(|it| it.size_bytes).sum::<i64>();
        }
    }
    Ok(bytes)
}

/// Highwater keeps the records of a deleted topic for a day, so they have to expire first.
async fn expire(client: &Client, topics: &[String]) -> Result<(), String> {
    let bytes = async || bytes_to_expire(client, topics).await.map_err(in_words);
    if bytes().await? <= NEGLIGIBLE_BYTES {
        return Ok(());
    }

    for topic in topics {
        let set = |(name, value): (&str, &str)| AlterConfig {
            name: name.to_owned(),
            operation: ConfigOperation::Set(value.to_owned()),
        };
        let call = AlterConfigs {
            resource: ConfigResource::Topic(topic.clone()),
            changes: [("cleanup.policy", "delete"), ("retention.ms", "1")]
                .map(set)
                .into(),
            validate_only: false,
        };
        client
            .call(Target::Controller, &call)
            .await
            .map_err(in_words)?;
    }

    let deadline_ns = now_ns() + EXPIRY_WAIT_NS;
    while bytes().await? > 0 {
        if now_ns() > deadline_ns {
            return Err("the records have not expired in time".to_owned());
        }
        monoio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Deletes topics that the run has created. What was measured is worth more, so this only warns.
pub fn remove(admin: &Config, topics: &[String]) {
    let mut left = topics;
    if left.is_empty() {
        return;
    }

    let removed = with_client(admin, async |client| {
        if let Err(why) = expire(client, topics).await {
            print_line(&format!(
                "highwater: the run's records stay on the disk for delete_retention_hours: {why}"
            ));
        }
        while let [name, rest @ ..] = left {
            let call = DeleteTopic { name: name.clone() };
            client
                .call(Target::Controller, &call)
                .await
                .map_err(in_words)?;
            left = rest;
        }
        Ok(())
    });
    if let (Err(why), [name, rest @ ..]) = (removed, left) {
        let others = if rest.is_empty() {
            ""
        } else {
            ", with others of the run"
        };
        print_line(&format!(
            "highwater: the topic {name} is still there{others}: {why}"
        ));
    }
}

/// Deletes the records of one step of a ladder, so that the steps together do not fill the disk.
pub fn empty(admin: &Config, topics: &[String]) {
    let emptied = with_client(admin, async |client| {
        for topic in topics {
            let partitions = client.topic_partitions(topic).await.map_err(in_words)?;
            let delete = async |partition| {
                let call = DeleteRecords {
                    topic: topic.clone(),
                    partition,
                    before: -1,
                };
                client.call_leader(topic, partition, &call).await.map(drop)
            };
            for some in Vec::from_iter(0..partitions).chunks(CALLS_MAX) {
                let results = join_all(some.iter().copied().map(delete)).await;
                results
                    .into_iter()
                    .collect::<Result<(), _>>()
                    .map_err(in_words)?;
            }
        }
        Ok(())
    });
    if let Err(why) = emptied {
        print_line(&format!(
            "highwater: the records of this rate stay until the end: {why}"
        ));
    }
}
