//! `highwater group config`.

use clap::Args;
use highwater_client::calls::{
    AlterConfig, AlterGroupConfigs, ConfigOperation, ConfigSource, DescribeGroupConfigs, Target,
};
use serde_json::json;

use crate::CommandError;
use crate::arguments::{Common, key_value};
use crate::output::{Lean, Table, line, or_dash, print_either};

#[derive(Debug, Args)]
pub struct ConfigArguments {
    #[command(flatten)]
    common: Common,
    /// Name of the group.
    #[arg(value_name = "GROUP")]
    group: String,
    /// Settings to change. Without any, all are shown.
    #[arg(value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Return this key to its default; may be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
}

pub(super) async fn run(
    ConfigArguments {
        common,
        group,
        set,
        unset,
    }: ConfigArguments,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let set = set
        .into_iter()
        .map(|(name, value)| (name, ConfigOperation::Set(value)));
    let changes = set.chain(unset.into_iter().map(|name| (name, ConfigOperation::Unset)));
    let changes = Vec::from_iter(changes.map(|(name, operation)| AlterConfig { name, operation }));
    if !changes.is_empty() {
        let names = Vec::from_iter(changes.iter().map(|it| it.name.clone()));
        let text = line(&format!("Changed {} of group {group}", names.join(", ")));
        let document = json!({"group": group, "changed": names});
        client
            .call(Target::Controller, &AlterGroupConfigs { group, changes })
            .await?;
        return Ok(print_either(common.json, &document, &text)?);
    }
    let mut table = Table::new(&["KEY", "VALUE", "SOURCE"].map(|it| (it, Lean::Left)));
    let mut rows = Vec::new();
    for entry in client
        .call(
            Target::Any,
            &DescribeGroupConfigs {
                group: group.clone(),
            },
        )
        .await?
    {
        let source = if entry.source == ConfigSource::Other {
            "group"
        } else {
            entry.source.name()
        };
        rows.push(json!({"key": entry.name, "value": entry.value, "source": source}));
        table.row(vec![entry.name, or_dash(entry.value), source.to_owned()]);
    }
    Ok(print_either(
        common.json,
        &json!({"group": group, "settings": rows}),
        &table.render(),
    )?)
}
