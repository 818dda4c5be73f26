//! `highwater transaction`: what is open, and how to end it.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use highwater_cli_base::coordinators;
use highwater_client::ClientError;
use highwater_client::calls::{
    AbortInPartition, DescribeProducers, DescribeTransaction, DescribedTransaction,
    InitTransactions, ListTransactions, ListedTransaction, OffsetSpec,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::driver::{Coordinators, Responses};
use highwater_client::group::TopicPartition;
use serde_json::{Value, json};

use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, Execution};
use crate::loss::{Loss, accept, announce};
use crate::offsets::all_offsets;
use crate::output::{Lean, Table, age, counted, or_dash, print_either, warn};
use crate::watch::{Report, Watched};

pub(crate) const HELP: &str = "Examples:
  highwater transaction list --state Ongoing
  highwater transaction list --topic orders        what holds back read_committed consumers
  highwater transaction describe billing-1
  highwater transaction abort billing-1";

pub(crate) const COORDINATORS: Coordinators = Coordinators::TRANSACTIONS;

const STATES: [&str; 6] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
];

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids, or the open transactions of a topic.
    #[command(after_help = "Examples:
  highwater transaction list --state Ongoing
  highwater transaction list --topic orders")]
    List {
        #[command(flatten)]
        watched: Watched,
        /// Only ids in this state.
        #[arg(long, value_name = "STATE", ignore_case = true, value_parser = STATES)]
        state: Vec<String>,
        /// Ask the partitions of this topic, which also shows transactions that no coordinator knows.
        #[arg(long, conflicts_with = "state")]
        topic: Option<String>,
    },
    /// Show the state and the partitions of a transactional id.
    #[command(after_help = "Examples:
  highwater transaction describe billing-1")]
    Describe {
        #[command(flatten)]
        watched: Watched,
        /// The transactional id.
        id: String,
    },
    /// Abort an open transaction. Its producer has to start again.
    #[command(after_help = "Examples:
  highwater transaction abort billing-1
  highwater transaction abort --topic orders --partition 0 --start-offset 4711")]
    Abort(AbortArguments),
    /// Resume transactions after data loss in __transaction_state. Those that were open may be torn. A dry
    /// run unless --execute is given.
    #[command(after_help = "Examples:
  highwater transaction accept-loss --execute")]
    AcceptLoss {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        execution: Execution,
    },
}

/// Of `transaction abort`.
#[derive(Debug, Args)]
pub struct AbortArguments {
    #[command(flatten)]
    common: Common,
    /// The transactional id. Its coordinator aborts the transaction in all partitions.
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    id: Option<String>,
    /// Abort a hanging transaction, which no coordinator knows, in one partition of this topic.
    #[arg(long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// The partition of the hanging transaction.
    #[arg(long, value_name = "N", requires = "topic")]
    partition: Option<i32>,
    /// Its first offset, as `transaction list --topic` shows it.
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn run(command: TransactionCommand) -> Result<(), CommandError> {
    match command {
        TransactionCommand::List {
            watched,
            topic: Some(topic),
            ..
        } => {
            watched
                .show(async |client| list_open(client, &topic).await)
                .await
        }
        TransactionCommand::List { watched, state, .. } => {
            watched
                .show(async |client| list(client, &state).await)
                .await
        }
        TransactionCommand::Describe { watched, id } => {
            watched
                .show(async |client| describe(client, &id).await)
                .await
        }
        TransactionCommand::Abort(arguments) => abort(arguments).await,
        TransactionCommand::AcceptLoss { common, execution } if execution.is_wanted() => {
            let loss = Loss {
                topic: COORDINATORS.topic,
                partitions: &[],
                records: "transactions",
                without_topic: "producers have to start again",
                json: common.json,
            };
            accept(&common.connect.connect().await?, &loss).await
        }
        TransactionCommand::AcceptLoss { common, .. } => {
            let client = common.connect.connect().await?;
            let lost = announce(&client, COORDINATORS.topic, &[]).await?;
            let text = "Nothing was changed. In corrupt partitions of __transaction_state, --execute ends \
                        the transactions whose last record may be lost, and their producers have to start \
                        again. Leaders then abort the transactions that no coordinator knows\n";
            Ok(print_either(
                common.json,
                &json!({"executed": false, "lost_records": lost}),
                text,
            )?)
        }
    }
}

/// The transactions of all coordinators.
struct Listing {
    by_id: BTreeMap<String, ListedTransaction>,
    /// Some may be missing, because a coordinator is down.
    failure: Option<CommandError>,
    /// This user cannot find out whether some are missing.
    is_unverified: bool,
}

const UNVERIFIED: &str = "transactions may be missing: a node is down, and it takes Describe on the topic \
                          __transaction_state to find out whether that matters";

impl Listing {
    fn into_report(self, rows: Vec<Value>, table: &Table) -> Report {
        if self.is_unverified && self.failure.is_none() {
            warn(UNVERIFIED);
        }

        let mut report = Report::new(Value::Array(rows), table.render());
        report.failure = self.failure;
        report
    }

    /// Why it cannot show that a transaction has no coordinator.
    fn doubt(&self) -> Option<String> {
        let unverified = self.is_unverified.then(|| UNVERIFIED.to_owned());
        self.failure
            .as_ref()
            .map(ToString::to_string)
            .or(unverified)
    }
}

async fn listed(client: &Client, states: Vec<String>) -> Result<Listing, ClientError> {
    let call = ListTransactions { states };
    let is_rejected = |it: &Responses<_>| it.rejection().is_some();
    let responses = COORDINATORS.ask(client, &call, is_rejected).await?;
    if let Some(error) = responses.rejection() {
        return Err(error.clone());
    }

    let gaps = coordinators::sentences(COORDINATORS, "transactions", &responses.gaps);
    let found = responses.found.into_iter().flat_map(|(_, list)| list);
    Ok(Listing {
        by_id: found.map(|it| (it.id.clone(), it)).collect(),
        failure: coordinators::failure(&gaps),
        is_unverified: responses.is_unverified,
    })
}

async fn described(client: &Client, id: &str) -> Result<DescribedTransaction, ClientError> {
    client
        .call_transaction_coordinator(id, &DescribeTransaction { id: id.to_owned() })
        .await
}

/// The transactional id whose coordinator is going to end a producer's transaction in a partition.
async fn owner(
    client: &Client,
    open: &Listing,
    (producer_id, at): (i64, &TopicPartition),
) -> Result<Option<String>, ClientError> {
    let Some(it) = open.by_id.values().find(|it| it.producer_id == producer_id) else {
        return Ok(None);
    };
    // A coordinator that has lost its majority still lists its ids, but does not describe them.
    if open.doubt().is_some() {
        return Ok(Some(it.id.clone()));
    }

    Ok(described(client, &it.id)
        .await?
        .partitions
        .contains(at)
        .then(|| it.id.clone()))
}

fn open_states() -> Vec<String> {
    STATES[1..4].iter().map(ToString::to_string).collect()
}

async fn list(client: &Client, states: &[String]) -> Result<Report, CommandError> {
    let states = STATES
        .iter()
        .filter(|name| states.iter().any(|it| it.eq_ignore_ascii_case(name)))
        .map(ToString::to_string)
        .collect();
    let (mut table, mut rows) = (
        Table::new(&[
            ("TRANSACTIONAL ID", Lean::Left),
            ("PRODUCER", Lean::Right),
            ("STATE", Lean::Left),
        ]),
        Vec::new(),
    );
    let listing = listed(client, states).await?;
    for it in listing.by_id.values() {
        rows.push(
            json!({"transactional_id": it.id, "producer_id": it.producer_id, "state": it.state}),
        );
        table.row(vec![
            it.id.clone(),
            it.producer_id.to_string(),
            it.state.clone(),
        ]);
    }
    Ok(listing.into_report(rows, &table))
}

async fn list_open(client: &Client, topic: &str) -> Result<Report, CommandError> {
    let mut table = Table::new(&[
        ("PARTITION", Lean::Right),
        ("START OFFSET", Lean::Right),
        ("PRODUCER", Lean::Right),
        ("LAST RECORD", Lean::Right),
        ("TRANSACTIONAL ID", Lean::Left),
    ]);
    let (open, mut rows) = (listed(client, open_states()).await?, Vec::new());
    for partition in 0..client.topic_partitions(topic).await? {
        let call = DescribeProducers {
            partition: TopicPartition::new(topic, partition),
        };
        for it in client
            .call_leader(topic, partition, &call)
            .await?
            .into_iter()
            .filter(|it| it.open_from.is_some())
        {
            let id = owner(client, &open, (it.producer.id, &call.partition)).await?;
            rows.push(json!({
                "partition": partition,
                "start_offset": it.open_from,
                "producer_id": it.producer.id,
                "last_timestamp_ms": it.last_timestamp_ms,
                "transactional_id": id,
            }));
            table.row(vec![
                partition.to_string(),
                or_dash(it.open_from),
                it.producer.id.to_string(),
                age(client.now().wall_ms.saturating_sub(it.last_timestamp_ms)),
                or_dash(id),
            ]);
        }
    }
    Ok(open.into_report(rows, &table))
}

async fn describe(client: &Client, id: &str) -> Result<Report, CommandError> {
    let it = described(client, id).await?;
    let partitions = Vec::from_iter(
        it.partitions
            .iter()
            .map(|at| json!({"topic": at.topic, "partition": at.partition})),
    );
    let document = json!({
        "transactional_id": id,
        "state": it.state,
        "producer_id": it.producer.id,
        "producer_epoch": it.producer.epoch,
        "timeout_ms": it.timeout_ms,
        "started_ms": it.started_ms,
        "partitions": partitions,
    });
    let mut table = Table::new(&[
        ("STATE", Lean::Left),
        ("PRODUCER", Lean::Right),
        ("EPOCH", Lean::Right),
        ("AGE", Lean::Right),
        ("TIMEOUT", Lean::Right),
        ("PARTITIONS", Lean::Left),
    ]);
    table.row(vec![
        it.state,
        it.producer.id.to_string(),
        it.producer.epoch.to_string(),
        or_dash(
            it.started_ms
                .map(|ms| age(client.now().wall_ms.saturating_sub(ms))),
        ),
        age(it.timeout_ms.into()),
        Vec::from_iter(it.partitions.iter().map(ToString::to_string)).join(", "),
    ]);
    Ok(Report::new(document, table.render()))
}

/// The offsets of a partition from the beginning of a producer's open transaction on. `None` if its leader
/// does not tell.
async fn open_offsets(client: &Client, producer_id: i64, at: &TopicPartition) -> Option<u64> {
    let call = DescribeProducers {
        partition: at.clone(),
    };
    let producers = client
        .call_leader(&at.topic, at.partition, &call)
        .await
        .ok()?;
    let producer = producers.iter().find(|it| it.producer.id == producer_id);
    let Some(start) = producer.and_then(|it| it.open_from) else {
        return Some(0);
    };

    let ends = all_offsets(client, &at.topic, &[at.partition], OffsetSpec::End)
        .await
        .ok()?;
    Some((ends.first()? - start).max(0).unsigned_abs())
}

/// Says how many records an abort discards. The number is an upper bound, because the records of other
/// producers lie between them.
async fn announce_abort(client: &Client, producer_id: i64, partitions: &[TopicPartition]) {
    let mut records = Some(0);
    for at in partitions {
        // One leader that is down makes the number unknown, so the command waits for no second one.
        let Some(sum) = records else { break };
        records = open_offsets(client, producer_id, at)
            .await
            .map(|open| sum + open);
    }

    let amount = records.map_or_else(
        || "an unknown number of records".to_owned(),
        |records| format!("up to {}", counted(records, "record")),
    );
    let partitions = counted(partitions.len() as u64, "partition");
    warn(&format!("This discards {amount} in {partitions}."));
}

async fn abort(arguments: AbortArguments) -> Result<(), CommandError> {
    let (client, confirmation) = (
        arguments.common.connect.connect().await?,
        arguments.confirmation,
    );
    let is_done = match (
        arguments.id,
        arguments
            .topic
            .zip(arguments.partition)
            .zip(arguments.start_offset),
    ) {
        (_, Some(((topic, partition), offset))) => {
            abort_hanging(
                &client,
                TopicPartition { topic, partition },
                offset,
                confirmation,
            )
            .await?
        }
        (id, None) => {
            let id = id.expect("clap requires an id or a topic");
            let it = described(&client, &id).await?;
            if it.state != "Ongoing" {
                return Err(CommandError::Nothing(format!(
                    "{id:?} has no undecided transaction; its state is {}",
                    it.state
                )));
            }
            announce_abort(&client, it.producer.id, &it.partitions).await;
            let is_allowed = confirmation.allows(&format!(
                "abort the transaction of {id:?} and fence its producer"
            ))?;
            if is_allowed {
                client
                    .call_transaction_coordinator(
                        &id,
                        &InitTransactions {
                            id: id.clone(),
                            timeout_ms: 1,
                            resumes: None,
                        },
                    )
                    .await?;
            }
            is_allowed
        }
    };
    let text = if is_done {
        "Aborted the transaction\n"
    } else {
        "Would abort the transaction\n"
    };
    Ok(print_either(
        arguments.common.json,
        &json!({"executed": is_done}),
        text,
    )?)
}

async fn abort_hanging(
    client: &Client,
    at: TopicPartition,
    offset: i64,
    confirmation: Confirmation,
) -> Result<bool, CommandError> {
    let find = async || {
        let producers = client
            .call_leader(
                &at.topic,
                at.partition,
                &DescribeProducers {
                    partition: at.clone(),
                },
            )
            .await?;
        producers
            .into_iter()
            .find(|it| it.open_from == Some(offset))
            .ok_or_else(|| {
                CommandError::Nothing(format!(
                    "no open transaction begins at offset {offset} of {at}"
                ))
            })
    };
    let producer_id = find().await?.producer.id;
    announce_abort(client, producer_id, std::slice::from_ref(&at)).await;
    let is_allowed =
        confirmation.allows(&format!("abort the transaction at offset {offset} of {at}"))?;

    // An absent coordinator may have committed the transaction in other partitions.
    let open = listed(client, open_states()).await?;
    if let Some(doubt) = open.doubt() {
        return Err(CommandError::Failed(format!(
            "it is unknown whether it hangs, so nothing was aborted: {doubt}"
        )));
    }
    if let Some(id) = owner(client, &open, (producer_id, &at)).await? {
        return Err(CommandError::Failed(format!(
            "it does not hang, and aborting one partition would tear it; abort {id:?} instead"
        )));
    }

    // If it has ended by itself meanwhile, the marker would hit the producer's next transaction.
    let call = AbortInPartition {
        partition: at.clone(),
        open: find().await?,
    };
    if is_allowed {
        client.call_leader(&at.topic, at.partition, &call).await?;
    }
    Ok(is_allowed)
}
