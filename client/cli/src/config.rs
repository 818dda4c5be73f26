//! `highwater config`. A command that is given several topics prints a JSON document for each.

use clap::{Args, Subcommand};
use highwater_base::ErrorCode;
use highwater_cli_base::deletions::{Forecast, Proposal, Survey};
use highwater_client::ClientError;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, ConfigSource, DescribeCluster,
    DescribeConfigs, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use crate::CommandError;
use crate::arguments::{Common, key_value};
use crate::confirmation::{Confirmation, LossConsent};
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, print_either};
use crate::watch::{Report, Watched};

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show the configuration of a topic or a broker: its overrides, or every key.
    #[command(after_help = "Examples:
  highwater config describe orders          overrides of the topic
  highwater config describe orders --all    every key, its value and its source
  highwater config describe --broker 1      overrides of broker 1
  highwater config describe --all-brokers   cluster-wide dynamic defaults")]
    Describe {
        #[command(flatten)]
        watched: Watched,
        #[command(flatten)]
        resource: Resource,
        #[command(flatten)]
        syntax: Syntax,
        /// Show defaults too.
        #[arg(long)]
        all: bool,
    },
    /// Set configuration of a topic or of running brokers; the other keys stay as they are.
    #[command(after_help = "Examples:
  highwater config set orders retention.ms=86400000       records are kept for a day
  highwater config set orders retention.ms=1h --dry-run   how many records that would delete
  highwater config set orders retention.floor.ms=30d      nothing deletes younger records
  highwater config set orders 'clicks-*' retention.bytes=1073741824 compression.type=zstd
  highwater config set --broker 1 log.retention.ms=86400000   for topics without an override
  highwater config set --all-brokers message.max.bytes=2097152 --validate-only

If the change deletes records, the command counts them first, and asks on a terminal. In a script or
with --yes it needs --accept-loss, unless it sets retention.ms or retention.bytes of named topics.")]
    Set {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        change: Change,
        /// Names or patterns of topics (omit them for brokers), then the settings.
        #[arg(required = true, value_name = "TOPIC | KEY=VALUE")]
        words: Vec<String>,
    },
    /// Return configuration of a topic or of running brokers to its default.
    #[command(after_help = "Examples:
  highwater config unset orders retention.ms
  highwater config unset --broker 1 log.retention.ms

If the default deletes records, the command counts them first, and asks on a terminal. In a script or
with --yes it needs --accept-loss.")]
    Unset {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        change: Change,
        /// Comma-separated names or patterns of topics (omit them for brokers), then the keys.
        #[arg(required = true, value_name = "TOPIC | KEY")]
        words: Vec<String>,
    },
}

/// What `set` and `unset` have in common.
#[derive(Debug, Args)]
pub struct Change {
    /// Change the broker with this id instead of a topic.
    #[arg(long, value_name = "ID", conflicts_with = "all_brokers")]
    broker: Option<i32>,
    /// Change all brokers of the cluster instead of a topic.
    #[arg(long)]
    all_brokers: bool,
    /// Only validate the change, and show how many records it would delete.
    #[arg(long, visible_alias = "dry-run")]
    validate_only: bool,
    /// Do not prompt on a terminal if the change deletes records.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    consent: LossConsent,
    #[command(flatten)]
    syntax: Syntax,
}

impl Change {
    /// The brokers that are meant instead of topics.
    fn brokers(&self) -> Option<ConfigResource> {
        brokers_of(self.broker, self.all_brokers)
    }
}

fn brokers_of(broker: Option<i32>, all_brokers: bool) -> Option<ConfigResource> {
    let all = all_brokers.then_some(ConfigResource::AllBrokers);
    broker.map(ConfigResource::Broker).or(all)
}

/// The brokers, or else each topic that the words select.
async fn resources(
    client: &Client,
    brokers: Option<ConfigResource>,
    (topics, syntax): (&[String], Syntax),
) -> Result<Vec<ConfigResource>, CommandError> {
    if let Some(brokers) = brokers {
        return Ok(vec![brokers]);
    }
    let topics = Names::parse(topics, syntax)?.topics(client).await?;
    Ok(topics.into_iter().map(ConfigResource::Topic).collect())
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Resource {
    /// Names or patterns of topics.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Id of the broker; `highwater cluster describe` lists them.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The cluster-wide dynamic defaults.
    #[arg(long)]
    all_brokers: bool,
}

pub(crate) async fn run(command: ConfigCommand) -> Result<(), CommandError> {
    let (common, change, topics, changes) = match command {
        ConfigCommand::Describe {
            watched,
            resource,
            syntax,
            all,
        } => {
            return watched
                .show(async |client| describe(client, (&resource, syntax), all).await)
                .await;
        }
        ConfigCommand::Set {
            common,
            change,
            words,
        } => {
            let is_topic = |word: &String| change.brokers().is_none() && !word.contains('=');
            let (topics, pairs) =
                words.split_at(words.iter().take_while(|it| is_topic(it)).count());
            let mut changes = Vec::new();
            for pair in pairs {
                let (name, value) = key_value(pair).map_err(CommandError::Usage)?;
                changes.push(AlterConfig {
                    name,
                    operation: ConfigOperation::Set(value),
                });
            }
            (common, change, topics.to_vec(), changes)
        }
        ConfigCommand::Unset {
            common,
            change,
            words,
        } => {
            let mut words = words.into_iter();
            let topics = if change.brokers().is_none() {
                words.next()
            } else {
                None
            };
            let topics = topics
                .iter()
                .flat_map(|word| word.split(','))
                .map(String::from);
            let changes = words.map(|name| AlterConfig {
                name,
                operation: ConfigOperation::Unset,
            });
            (common, change, topics.collect(), changes.collect())
        }
    };
    if changes.is_empty() || (topics.is_empty() && change.brokers().is_none()) {
        let usage = "name a topic, --broker ID or --all-brokers, and what to change";
        return Err(CommandError::Usage(usage.to_string()));
    }
    let client = common.connect.connect().await?;
    let resources = resources(&client, change.brokers(), (&topics, change.syntax)).await?;
    let is_literal = Names::parse(&topics, change.syntax)?.is_literal();
    alter_all(&client, &common, &change, resources, &changes, is_literal).await
}

/// Says what the changes delete, has that accepted once, and then makes them in order. `is_literal` says
/// that no pattern has selected the topics.
async fn alter_all(
    client: &Client,
    common: &Common,
    flags: &Change,
    resources: Vec<ConfigResource>,
    changes: &[AlterConfig],
    is_literal: bool,
) -> Result<(), CommandError> {
    let mut survey = Survey::new(client);
    let (mut plan, mut ending) = (Vec::new(), Ok(()));
    for resource in resources {
        let mut call = AlterConfigs {
            resource,
            changes: changes.to_vec(),
            validate_only: true,
        };
        let forecast = survey.preview(&Proposal::of_settings(&call)).await;
        // A change that will be rejected deletes nothing. The command ends there, after the earlier ones.
        if !forecast.is_harmless()
            && let Err(error) = send(client, &call).await
        {
            ending = Err(error);
            break;
        }
        call.validate_only = flags.validate_only;
        plan.push((call, forecast));
    }

    let total = Forecast::total(plan.iter().map(|(_, forecast)| forecast));
    total.announce();
    if flags.validate_only && total.is_harmless() && !total.partitions.is_empty() {
        crate::output::warn("This keeps less than before, but deletes no record yet.");
    }

    // An answer to the question accepts the count. Where nobody is asked, a warning would come too late.
    let confirmation = Confirmation::if_attended(flags.yes, flags.validate_only)
        .implied(total.is_harmless() || flags.consent.is_given());
    let is_requested = is_literal
        && plan
            .iter()
            .all(|(call, _)| Proposal::of_settings(call).names_its_deletion());
    if confirmation.is_unasked() && !total.is_harmless() && !is_requested {
        flags
            .consent
            .require(&format!("deletes {}", total.amount()))?;
    }
    confirmation.allows(&format!("delete {}", total.amount()))?;

    for (call, forecast) in &plan {
        alter(client, common, call, forecast).await?;
    }
    ending
}

async fn send(client: &Client, call: &AlterConfigs) -> Result<(), CommandError> {
    let target = match &call.resource {
        ConfigResource::Broker(id) => Target::Broker(*id),
        ConfigResource::Topic(_) | ConfigResource::AllBrokers => Target::Controller,
    };
    reject_unknown_unsets(client, call).await?;
    Ok(client.call(target, call).await?)
}

async fn alter(
    client: &Client,
    common: &Common,
    call: &AlterConfigs,
    forecast: &Forecast,
) -> Result<(), CommandError> {
    send(client, call).await?;
    if let ConfigResource::Topic(topic) = &call.resource {
        let set = call
            .changes
            .iter()
            .filter(|it| matches!(it.operation, ConfigOperation::Set(_)));
        warn_of_ineffective(
            client,
            topic,
            &Vec::from_iter(set.map(|it| it.name.clone())),
        )
        .await;
    }

    let names = Vec::from_iter(call.changes.iter().map(|change| change.name.as_str()));
    let done = match call.validate_only {
        true => "Could change",
        false => "Changed",
    };
    let subject = match &call.resource {
        ConfigResource::Topic(topic) => format!("topic {topic}"),
        other => other.subject(),
    };
    let text = format!("{done} {} of {subject}\n", names.join(", "));
    let mut document = json!({"changed": names, "validated_only": call.validate_only});
    document["deletes"] = forecast.to_json();
    match &call.resource {
        ConfigResource::Topic(topic) => document["topic"] = json!(topic),
        ConfigResource::Broker(id) => document["broker"] = json!(id),
        ConfigResource::AllBrokers => document["all_brokers"] = json!(true),
    }
    Ok(print_either(common.json, &document, &text)?)
}

/// Warns of those keys that the broker accepts for Kafka's sake, and ignores.
pub(crate) async fn warn_of_ineffective(client: &Client, topic: &str, keys: &[String]) {
    if keys.is_empty() {
        return;
    }
    let resource = ConfigResource::Topic(topic.to_owned());
    // The change has succeeded, whatever becomes of this request.
    let entries = client
        .call(Target::Any, &DescribeConfigs { resource })
        .await
        .unwrap_or_default();
    for entry in entries.iter().filter(|it| keys.contains(&it.name)) {
        if let Some(why) = entry
            .documentation
            .as_deref()
            .and_then(|it| it.strip_prefix(highwater_wire::NO_EFFECT))
        {
            crate::output::warn(&format!("{} has no effect: {why}", entry.name));
        }
    }
}

async fn describe(
    client: &Client,
    (resource, syntax): (&Resource, Syntax),
    all: bool,
) -> Result<Report, CommandError> {
    let brokers = brokers_of(resource.broker, resource.all_brokers);
    let resources = resources(client, brokers, (&resource.topics, syntax)).await?;
    let (mut texts, mut documents) = (Vec::new(), Vec::new());
    for resource in &resources {
        let (text, document) = entries_of(client, resource.clone(), all).await?;
        texts.push(match resource {
            ConfigResource::Topic(name) if resources.len() > 1 => format!("Topic {name}\n{text}"),
            _ => text,
        });
        documents.push(document);
    }
    Ok(Report {
        text: texts.join("\n"),
        documents,
        failure: None,
    })
}

async fn entries_of(
    client: &Client,
    resource: ConfigResource,
    all: bool,
) -> Result<(String, Value), CommandError> {
    let (target, topic) = match &resource {
        ConfigResource::Broker(id) => (Target::Broker(*id), None),
        ConfigResource::Topic(name) => (Target::Any, Some(name.clone())),
        ConfigResource::AllBrokers => (Target::Any, None),
    };
    let entries = client.call(target, &DescribeConfigs { resource }).await?;
    let mut table = Table::new(&[
        ("KEY", Lean::Left),
        ("VALUE", Lean::Left),
        ("SOURCE", Lean::Left),
    ]);
    let mut document = Vec::new();
    for entry in entries
        .iter()
        .filter(|one| all || one.source != ConfigSource::Default)
    {
        table.row(vec![
            entry.name.clone(),
            entry
                .value
                .clone()
                .unwrap_or_else(|| "(no value)".to_string()),
            entry.source.name().to_string(),
        ]);
        document.push(json!({
            "topic": topic,
            "key": entry.name,
            "value": entry.value,
            "source": entry.source.name(),
            "read_only": entry.read_only,
            "documentation": entry.documentation,
        }));
    }
    let text = match document.is_empty() {
        true => "No overrides; --all shows the defaults\n".to_string(),
        false => table.render(),
    };
    Ok((text, json!(document)))
}

/// A broker lists these keys only while they are set.
const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// A broker that can be asked for its settings. Metadata also lists brokers that are down, so it only
/// serves where the cluster cannot be described.
pub(crate) async fn running_broker(client: &Client) -> i32 {
    let cluster = client.call(Target::Any, &DescribeCluster).await.ok();
    let running = cluster.and_then(|it| it.brokers.into_iter().find(|it| !it.fenced));

    let first_listed = || client.with_metadata(|it| it.brokers().next().map_or(0, |it| it.id));
    running.map_or_else(first_listed, |it| it.id)
}

/// All keys of a resource, set or not; `None` if the broker does not tell.
async fn known_keys(client: &Client, resource: &ConfigResource) -> Option<Vec<String>> {
    let of_broker = |id| (Target::Broker(id), ConfigResource::Broker(id));
    let (target, resource) = match resource {
        ConfigResource::Topic(_) => (Target::Any, resource.clone()),
        ConfigResource::Broker(id) => of_broker(*id),
        // Only a single broker lists the keys that are not set.
        ConfigResource::AllBrokers => of_broker(running_broker(client).await),
    };
    let entries = client
        .call(target, &DescribeConfigs { resource })
        .await
        .ok()?;

    let mut known = Vec::from_iter(entries.into_iter().map(|it| it.name));
    if matches!(target, Target::Broker(_)) {
        known.extend(THROTTLES.map(String::from));
    }
    Some(known)
}

/// A broker ignores the removal of an unknown key, which would hide a typing error.
async fn reject_unknown_unsets(client: &Client, call: &AlterConfigs) -> Result<(), CommandError> {
    let mut unset = call
        .changes
        .iter()
        .filter(|it| it.operation == ConfigOperation::Unset)
        .peekable();
    if unset.peek().is_some()
        && let Some(known) = known_keys(client, &call.resource).await
        && let Some(unknown) = unset.find(|it| !known.contains(&it.name))
    {
        let kind = match call.resource {
            ConfigResource::Topic(_) => "topic",
            ConfigResource::Broker(_) | ConfigResource::AllBrokers => "broker",
        };
        let detail = Some(format!("unknown {kind} configuration {}", unknown.name));
        return Err(ClientError::Broker {
            subject: call.resource.subject(),
            code: ErrorCode::InvalidConfig,
            detail,
        }
        .into());
    }
    Ok(())
}
