//! `highwater acl`: who may do what.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use highwater_client::calls::{
    ConfigEntry, ConfigResource, CreateAcls, DeleteAcls, DescribeAcls, DescribeConfigs, ListRoles,
    Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_security::acl::{
    ALL_USERS, Acl, AclFilter, CLUSTER, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use highwater_security::authorizer::{Acls, MODE_CONFLICT_KEY, MODE_KEY, Subject, Verdict};
use highwater_security::groups::{GROUP, Groups};
use serde_json::json;

use crate::CommandError;
use crate::arguments::Common;
use crate::config::running_broker;
use crate::confirmation::{Confirmation, deleted};
use crate::output::{Lean, Table, counted, line, print_either};
use crate::watch::{Report, Watch};

pub(crate) const HELP: &str = "Examples:
  highwater acl create --user shop --operation write --topic orders
  highwater acl create --user billing --operation read --topic orders --group billing
  highwater acl check --user billing --operation write --topic orders

A denial wins over any permission, and what no ACL allows is denied. Read, write, delete and alter include
describe.";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// List ACLs: all, or those that apply to the named resources.
    #[command(after_help = "Examples:
  highwater acl list --topic orders")]
    List {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        watch: Watch,
    },
    /// Create an ACL for each combination of user, operation and resource.
    #[command(after_help = "Examples:
  highwater acl create --user shop --operation write,create --topic shop. --prefixed
  highwater acl create --user '*' --operation all --topic salaries --deny")]
    Create(Selection),
    /// Delete the ACLs that have the given values. Denials are selected only with --deny.
    #[command(after_help = "Examples:
  highwater acl delete --user shop --dry-run")]
    Delete {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Explain what the ACLs say about an operation. Exits with 1 if they deny it.
    #[command(after_help = "Examples:
  highwater acl check --user shop --operation write --topic orders --host 10.0.0.7
  highwater acl check --user oauth:app --member-of traders --operation read --topic orders")]
    Check {
        #[command(flatten)]
        selection: Selection,
        /// A group that the user's token or certificate brings. The user's roles count without it.
        #[arg(long, value_name = "NAME")]
        member_of: Vec<String>,
        /// The user's token has no list of groups. PREFIX is its issuer's `oauth_groups_prefix`.
        #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
        unknown_groups: Option<String>,
    },
}

/// The values of ACLs. Most flags may be repeated.
#[derive(Debug, Args)]
pub struct Selection {
    #[command(flatten)]
    common: Common,
    /// A user, with or without `User:`, or a group or role as `Group:NAME`; `*` is everyone.
    #[arg(long, alias = "principal", value_parser = principal)]
    user: Vec<String>,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write or
    /// all.
    #[arg(long, value_delimiter = ',', value_parser = operation)]
    operation: Vec<Operation>,
    /// A topic; `*` is every topic.
    #[arg(long)]
    topic: Vec<String>,
    /// A consumer group; `*` is every group.
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id; `*` is every id.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// The names are prefixes.
    #[arg(long)]
    prefixed: bool,
    /// Denials instead of permissions.
    #[arg(long)]
    deny: bool,
    /// The client's IP address. Default: any.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

const ACLS_PER_REQUEST: usize = 1000;

pub(crate) fn principal(text: &str) -> Result<String, String> {
    if let Some(name) = text.strip_prefix(GROUP) {
        if name == WILDCARD {
            return Err("groups have no wildcard; * alone is everyone".into());
        }
        return highwater_security::check_name("the group", name).map(|()| text.into());
    }
    let name = text.strip_prefix("User:").unwrap_or(text);
    highwater_security::check_name("the user", name).map(|()| format!("User:{name}"))
}

fn operation(text: &str) -> Result<Operation, String> {
    let found = Operation::ALL
        .iter()
        .find(|it| format!("{it:?}").eq_ignore_ascii_case(&text.replace(['-', '_'], "")));
    found
        .copied()
        .ok_or_else(|| "there is no such operation; --help lists them".into())
}

impl Selection {
    fn resources(&self) -> Vec<(ResourceType, &str, PatternType)> {
        let pattern = if self.prefixed {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = lists
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, &name[..], pattern)));
        named
            .chain(
                self.cluster
                    .then_some((ResourceType::Cluster, CLUSTER, PatternType::Literal)),
            )
            .collect()
    }

    fn permission(&self) -> Permission {
        if self.deny {
            Permission::Deny
        } else {
            Permission::Allow
        }
    }

    fn combinations(&self) -> Result<Vec<Acl>, CommandError> {
        let (mut all, host) = (
            Vec::new(),
            self.host
                .map_or(WILDCARD.into(), |it| it.to_canonical().to_string()),
        );
        for (resource_type, name, pattern_type) in self.resources() {
            if resource_type == ResourceType::Topic
                && name.contains('*')
                && (name != WILDCARD || self.prefixed)
            {
                return Err(CommandError::Usage(format!(
                    "{name:?} matches no topic; give a prefix without * and --prefixed, or * alone"
                )));
            }
            for user in &self.user {
                all.extend(self.operation.iter().map(|&operation| Acl {
                    resource_type,
                    name: name.into(),
                    pattern_type,
                    principal: user.clone(),
                    host: host.clone(),
                    operation,
                    permission: self.permission(),
                }));
            }
        }
        let missing =
            "give --user, --operation, and --topic, --group, --transactional-id or --cluster";
        (!all.is_empty())
            .then_some(all)
            .ok_or_else(|| CommandError::Usage(missing.into()))
    }

    /// Unless `is_exact`, an ACL is also selected if it only applies to a resource or a user.
    fn selects(&self, acl: &Acl, is_exact: bool) -> bool {
        let resources = self.resources();
        let has = |&(kind, name, pattern): &(ResourceType, &str, PatternType)| {
            kind == acl.resource_type
                && if is_exact {
                    (name, pattern) == (&acl.name, acl.pattern_type)
                } else {
                    acl.covers(name)
                }
        };
        (resources.is_empty() && (!self.prefixed || acl.pattern_type == PatternType::Prefixed)
            || resources.iter().any(has))
            && (self.user.is_empty()
                || self.user.contains(&acl.principal)
                || !is_exact && acl.principal == ALL_USERS)
            && (self.operation.is_empty() || self.operation.contains(&acl.operation))
            && self.host.is_none_or(|it| acl.host.parse() == Ok(it))
            && (acl.permission == self.permission() || !is_exact && !self.deny)
    }

    async fn find(&self, client: &Client, is_exact: bool) -> Result<Vec<Acl>, CommandError> {
        let all = client
            .call(Target::Any, &DescribeAcls(AclFilter::ALL))
            .await?;
        Ok(all
            .into_iter()
            .filter(|it| self.selects(it, is_exact))
            .collect())
    }
}

fn table(acls: &[Acl]) -> String {
    let mut table = Table::new(
        &[
            "PERMISSION",
            "PRINCIPAL",
            "HOST",
            "OPERATION",
            "TYPE",
            "PATTERN",
            "NAME",
        ]
        .map(|it| (it, Lean::Left)),
    );
    for Acl {
        resource_type,
        name,
        pattern_type,
        principal,
        host,
        operation,
        permission,
    } in acls.iter().cloned()
    {
        table.row(vec![
            format!("{permission:?}"),
            principal,
            host,
            format!("{operation:?}"),
            format!("{resource_type:?}"),
            format!("{pattern_type:?}"),
            name,
        ]);
    }
    table.render()
}

async fn delete(selection: &Selection, confirmation: Confirmation) -> Result<(), CommandError> {
    if selection.user.is_empty() && selection.resources().is_empty() {
        return Err(CommandError::Usage(
            "name a user or a resource whose ACLs are to be deleted".into(),
        ));
    }
    let client = selection.common.connect.connect().await?;
    let acls = selection.find(&client, true).await?;
    if acls.is_empty() {
        return Err(CommandError::Nothing(
            "no ACL has these values; `highwater acl list` shows what exists".into(),
        ));
    }
    let count = counted(acls.len() as u64, "ACL");
    let is_done = confirmation.allows(&format!("delete {count}"))?;
    for some in acls.chunks(ACLS_PER_REQUEST).filter(|_| is_done) {
        client
            .call(
                Target::Any,
                &DeleteAcls(some.iter().map(AclFilter::exactly).collect()),
            )
            .await?;
    }
    let text = format!("{} {count}\n{}", deleted(is_done), table(&acls));
    Ok(print_either(
        selection.common.json,
        &json!({"acls": acls, "deleted": is_done}),
        &text,
    )?)
}

/// Appends the verdict to `text`, and returns it as JSON.
fn explain(question: &Acl, verdict: Verdict<'_>, text: &mut String) -> serde_json::Value {
    let Acl {
        resource_type,
        name,
        principal,
        operation,
        ..
    } = question;
    let (reason, acl) = match verdict {
        Verdict::SuperUser | Verdict::SuperGroup(_) => ("it is one of super_users", None),
        Verdict::Allowed(acl) => ("this ACL allows it", Some(acl)),
        Verdict::Denied(acl) => ("this ACL denies it", Some(acl)),
        Verdict::NoMatch => ("no ACL allows it", None),
    };
    let word = if verdict.allows() { "may" } else { "may not" };
    let through = verdict
        .group()
        .map(|it| format!(", through {it}"))
        .unwrap_or_default();
    *text += &line(&format!(
        "{principal} {word} {operation:?} {resource_type:?} {name}: {reason}{through}"
    ));
    text.extend(acl.map(|it| table(std::slice::from_ref(it))));
    json!({
        "principal": principal, "operation": operation, "resource_type": resource_type, "name": name,
        "allowed": verdict.allows(), "reason": reason, "acl": acl, "group": verdict.group(),
    })
}

/// Runs the broker's authorizer on the broker's ACLs.
async fn check(
    selection: &Selection,
    member_of: &[String],
    unknown_groups: Option<&str>,
) -> Result<(), CommandError> {
    if selection.deny || selection.prefixed {
        return Err(CommandError::Usage(
            "--deny and --prefixed describe ACLs, not requests; leave them out".into(),
        ));
    }
    let (questions, client) = (
        selection.combinations()?,
        selection.common.connect.connect().await?,
    );
    let (acls, settings) = rules_of(&client).await?;
    let setting = |key| {
        settings
            .iter()
            .find(|it| it.name == key)
            .and_then(|it| it.value.as_deref())
            .unwrap_or_default()
    };
    let super_users = Vec::from_iter(setting("super.users").split(';').map(String::from));
    let (mut rows, mut text) = (Vec::new(), String::new());
    for question in questions {
        let names = member_of
            .iter()
            .map(|it| it.strip_prefix(GROUP).unwrap_or(it).to_owned());
        let groups =
            Groups::new(names, unknown_groups).map_err(|why| CommandError::Usage(why.into()))?;
        let subject = Subject::new(
            question.principal.clone(),
            groups,
            selection.host.unwrap_or([0; 4].into()),
            &super_users,
        );
        let verdict = acls.decide(
            &subject,
            question.operation,
            (question.resource_type, &question.name),
        );
        rows.push(explain(&question, verdict, &mut text));
    }
    if selection.host.is_none() && acls.matching(&AclFilter::ALL).any(|it| it.host != WILDCARD) {
        text += "ACLs for single addresses were left out; pass --host\n";
    }
    if setting(MODE_KEY) == "audit" {
        text += "The mode is audit, so denials are only logged\n";
    }
    text.extend(setting(MODE_CONFLICT_KEY).lines().map(line));
    print_either(selection.common.json, &json!(rows), &text)?;
    rows.iter()
        .all(|it| it["allowed"] == true)
        .then_some(())
        .ok_or(CommandError::Shown)
}

pub(crate) async fn run(command: AclCommand) -> Result<(), CommandError> {
    let report = |acls: &[Acl]| Report::new(json!(acls), table(acls));
    match &command {
        AclCommand::Check {
            selection,
            member_of,
            unknown_groups,
        } => check(selection, member_of, unknown_groups.as_deref()).await,
        AclCommand::Delete {
            selection,
            confirmation,
        } => delete(selection, *confirmation).await,
        AclCommand::List { selection, watch } => {
            let client = selection.common.connect.connect().await?;
            let look = async || Ok(report(&selection.find(&client, false).await?));
            watch.show(selection.common.json, look).await
        }
        AclCommand::Create(selection) => {
            let call = CreateAcls(selection.combinations()?);
            let client = selection.common.connect.connect().await?;
            client.call(Target::Any, &call).await?;
            report(&call.0).print(selection.common.json)
        }
    }
}

/// All ACLs and roles, and the settings of one broker.
async fn rules_of(client: &Client) -> Result<(Acls, Vec<ConfigEntry>), CommandError> {
    let mut acls = Acls::default();
    client
        .call(Target::Any, &DescribeAcls(AclFilter::ALL))
        .await?
        .iter()
        .for_each(|it| acls.set(it, true));
    for it in client.call(Target::Any, &ListRoles).await? {
        acls.roles.set(&it, true);
    }

    let broker = running_broker(client).await;
    let settings = client
        .call(
            Target::Broker(broker),
            &DescribeConfigs {
                resource: ConfigResource::Broker(broker),
            },
        )
        .await?;
    Ok((acls, settings))
}
