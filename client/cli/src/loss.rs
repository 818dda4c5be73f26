//! Accepts that part of a coordinator's topic is lost.

use highwater_client::calls::{CreateTopic, DeleteRecords, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode};
use serde_json::json;

use crate::CommandError;
use crate::corruption::Corruption;
use crate::output::print_either;
use crate::partition::accept_loss::make_gaps_for_coordinator;

/// In DeleteRecords of a damaged partition of offsets: what is known is all there is.
const ALL: i64 = -1;

pub(crate) struct Loss<'a> {
    pub topic: &'a str,
    /// Empty for all that are corrupt.
    pub partitions: &'a [i32],
    /// What its records are, and what happens if the whole topic is lost.
    pub records: &'a str,
    pub without_topic: &'a str,
    pub json: bool,
}

/// The internal topic does not exist: it was lost, or no client has needed it yet.
async fn begin_anew(client: &Client, loss: &Loss<'_>) -> Result<(), CommandError> {
    let topic = loss.topic;
    let call = CreateTopic {
        name: topic.to_string(),
        partitions: -1,
        replication_factor: -1,
        configs: Vec::new(),
    };
    client.call(Target::Controller, &call).await?;
    let text = &format!("Created {topic}; {}\n", loss.without_topic);
    let document = json!({"executed": true, "accepted": [], "begins_anew": true});
    Ok(print_either(loss.json, &document, text)?)
}

/// The partitions that are named, or else all. `None` if the topic does not exist.
async fn chosen(
    client: &Client,
    topic: &str,
    named: &[i32],
) -> Result<Option<Vec<i32>>, CommandError> {
    match client.topic_partitions(topic).await {
        Err(ClientError::UnknownTopic { .. }) => Ok(None),
        Err(error) => Err(error.into()),
        Ok(count) if named.is_empty() => Ok(Some((0..count).collect())),
        Ok(_) => Ok(Some(named.to_vec())),
    }
}

/// Says how many corrupt records the named partitions have, or all if none is named. Returns that number if
/// it is known, which it is not for a topic that may be lost as a whole.
pub(crate) async fn announce(
    client: &Client,
    topic: &str,
    named: &[i32],
) -> Result<Option<u64>, CommandError> {
    let Some(partitions) = chosen(client, topic, named).await? else {
        return Ok(None);
    };
    let corruption = Corruption::count(client, topic, &partitions).await;
    corruption.announce();
    Ok(corruption.records())
}

pub(crate) async fn accept(client: &Client, loss: &Loss<'_>) -> Result<(), CommandError> {
    let topic = loss.topic;
    let Some(wanted) = chosen(client, topic, loss.partitions).await? else {
        return begin_anew(client, loss).await;
    };
    let lost = announce(client, topic, &wanted).await?;
    make_gaps_for_coordinator(client, topic, &wanted).await?;

    let (mut text, mut accepted) = (String::new(), Vec::new());
    for partition in wanted {
        let call = DeleteRecords {
            topic: topic.to_string(),
            partition,
            before: ALL,
        };
        let done = client.call_leader(topic, partition, &call).await;
        match done {
            Ok(log_start) => {
                text.push_str(&format!(
                    "{topic}-{partition} starts at offset {log_start}, with the surviving {}\n",
                    loss.records
                ));
                accepted.push(json!({"partition": partition, "log_start": log_start}));
            }
            // It is whole.
            Err(ClientError::Broker {
                code: ErrorCode::PolicyViolation,
                ..
            }) if loss.partitions.is_empty() => {}
            Err(ClientError::Broker {
                code: ErrorCode::PolicyViolation,
                ..
            }) => {
                return Err(CommandError::Failed(format!(
                    "{topic}-{partition} is not corrupt: there is no loss to accept"
                )));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if accepted.is_empty() {
        text.push_str(&format!("No data is lost in {topic}\n"));
    }
    let document = json!({"executed": true, "accepted": accepted, "lost_records": lost});
    Ok(print_either(loss.json, &document, &text)?)
}
