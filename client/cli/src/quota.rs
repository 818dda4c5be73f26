//! `highwater quota`: limits per node for users, client ids and addresses.

use clap::{Args, Subcommand};
use highwater_client::calls::{AlterQuotas, ListQuotas, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_security::quota::{CLIENT_ID, Entity, IP, Kind, USER};
use serde_json::json;

use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Preview;
use crate::output::{Lean, Table, or_dash, print_either, warn};
use crate::watch::{Report, Watched};

pub(crate) const HELP: &str = "Examples:
  highwater quota set --user billing producer_byte_rate=10MB
  highwater quota list

Keys: producer_byte_rate and consumer_byte_rate (bytes per second), request_percentage (of one core) and
connection_creation_rate (per second). Each applies on every node separately.";

/// How output and arguments name the default of an entity type, as Kafka's tools do.
const DEFAULT: &str = "<default>";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List all quotas.
    #[command(after_help = "Examples:
  highwater quota list")]
    List(Watched),
    /// Set quotas.
    #[command(after_help = "Examples:
  highwater quota set --user billing producer_byte_rate=10MB
  highwater quota set --user '<default>' request_percentage=25    for each user without a quota")]
    Set {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        entity: EntityArguments,
        /// The quotas. Byte rates take units.
        #[arg(value_name = "QUOTA=VALUE", required = true, value_parser = quota)]
        values: Vec<(String, Option<f64>)>,
    },
    /// Remove quotas.
    #[command(after_help = "Examples:
  highwater quota unset --user billing producer_byte_rate")]
    Unset {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        entity: EntityArguments,
        /// The quotas.
        #[arg(value_name = "QUOTA", required = true, value_parser = Kind::KEYS)]
        keys: Vec<String>,
        #[command(flatten)]
        preview: Preview,
    },
}

/// Whom a quota is for.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct EntityArguments {
    /// A user, or `<default>`.
    #[arg(long)]
    user: Option<String>,
    /// A client id, or `<default>`. With --user, the quota is for that user's clients with this id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// An IP address, or `<default>`.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

fn quota(text: &str) -> Result<(String, Option<f64>), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or("write it as producer_byte_rate=10MB")?;
    let size = parse_size::parse_size(value)
        .ok()
        .filter(|_| key.ends_with("byte_rate"));
    let number = value
        .parse()
        .ok()
        .or(size.map(|it| it as f64))
        .ok_or(format!("{value:?} is not a number"))?;
    highwater_security::quota::check_value(&Entity::new(), key, Some(number))
        .map(|()| (key.into(), Some(number)))
}

impl EntityArguments {
    fn entity(self) -> Result<Entity, CommandError> {
        let parts = [
            (USER, self.user),
            (CLIENT_ID, self.client_id),
            (IP, self.ip),
        ]
        .into_iter()
        .filter_map(|(kind, name)| Some((kind.to_owned(), Some(name?).filter(|it| it != DEFAULT))));
        highwater_security::quota::entity_of(&Vec::from_iter(parts)).map_err(CommandError::Usage)
    }
}

pub(crate) async fn run(command: QuotaCommand) -> Result<(), CommandError> {
    match command {
        QuotaCommand::List(watched) => {
            watched
                .show(async |client| list(client, None, &[]).await)
                .await
        }
        QuotaCommand::Set {
            common,
            entity,
            values,
        } => change(&common, entity, values).await,
        QuotaCommand::Unset {
            common,
            entity,
            keys,
            preview,
        } if preview.dry_run => {
            let client = common.connect.connect().await?;
            let report = list(&client, Some(&entity.entity()?), &keys).await?;
            let text = format!(
                "{}\nNothing was changed; these quotas would remain\n",
                report.text
            );
            Ok(print_either(common.json, &report.documents[0], &text)?)
        }
        QuotaCommand::Unset {
            common,
            entity,
            keys,
            ..
        } => {
            change(
                &common,
                entity,
                keys.into_iter().map(|key| (key, None)).collect(),
            )
            .await
        }
    }
}

/// Ends with the quotas that the entity has then.
async fn change(
    common: &Common,
    entity: EntityArguments,
    values: Vec<(String, Option<f64>)>,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let call = AlterQuotas {
        entity: entity.entity()?,
        values,
    };
    if call.values.iter().any(|(_, value)| value.is_none()) {
        warn_of_absent(&client, &call).await?;
    }
    client.call(Target::Any, &call).await?;
    list(&client, Some(&call.entity), &[])
        .await?
        .print(common.json)
}

/// Removing an absent quota succeeds, so that a script can be repeated. It may also be a mistyped name.
async fn warn_of_absent(client: &Client, call: &AlterQuotas) -> Result<(), CommandError> {
    let mut quotas = client.call(Target::Any, &ListQuotas).await?.into_iter();
    let (_, known) = quotas
        .find(|(entity, _)| *entity == call.entity)
        .unwrap_or_default();
    for (key, value) in &call.values {
        if value.is_none() && !known.contains_key(key) {
            warn(&format!(
                "{key} was not set there; see `highwater quota list`"
            ));
        }
    }
    Ok(())
}

/// The quotas of one entity or of all, without some keys.
async fn list(
    client: &Client,
    only: Option<&Entity>,
    without: &[String],
) -> Result<Report, CommandError> {
    let mut table =
        Table::new(&["USER", "CLIENT ID", "IP", "QUOTA", "VALUE"].map(|it| (it, Lean::Left)));
    let mut rows = Vec::new();
    for (entity, mut values) in client.call(Target::Any, &ListQuotas).await? {
        values.retain(|key, _| !without.contains(key));
        if values.is_empty() || only.is_some_and(|only| *only != entity) {
            continue;
        }
        rows.push(json!({"entity": entity, "quotas": values}));
        let names = [USER, CLIENT_ID, IP]
            .map(|kind| or_dash(entity.get(kind).map(|it| it.as_deref().unwrap_or(DEFAULT))));
        values.iter().for_each(|(key, value)| {
            table.row([&names[..], &[key.clone(), value.to_string()]].concat())
        });
    }
    Ok(Report::new(rows.into(), table.render()))
}
