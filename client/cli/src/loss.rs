//! Accepts that part of a coordinator's topic is lost.

use highwater_client::calls::{CreateTopic, DeleteRecords, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode};
use serde_json::json;

use crate::CommandError;
use crate::output::print_either;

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

pub(crate) async fn accept(client: &Client, loss: &Loss<'_>) -> Result<(), CommandError> {
    let topic = loss.topic;
    let count = match client.topic_partitions(topic).await {
        Err(ClientError::UnknownTopic { .. }) => return begin_anew(client, loss).await,
        count => count?,
    };
    let wanted = match loss.partitions.is_empty() {
        true => (0..count).collect(),
        false => loss.partitions.to_vec(),
    };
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
    let document = json!({"executed": true, "accepted": accepted});
    Ok(print_either(loss.json, &document, &text)?)
}
