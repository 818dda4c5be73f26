//! `highwater role`: groups of users that the cluster keeps.

use std::collections::BTreeSet;

use clap::Subcommand;
use highwater_client::calls::{AlterRoles, ListRoles, Target};
use highwater_security::groups::{GROUP, Membership};
use serde_json::json;

use crate::CommandError;
use crate::acl::principal;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, deleted};
use crate::output::{Lean, Table, counted, print_either, warn};
use crate::watch::{Report, Watched};

pub(crate) const HELP: &str = "Examples:
  highwater role add traders pricing risk
  highwater acl create --user Group:traders --operation read --topic orders

ACLs and super_users name a role as Group:NAME. Changes apply to open connections.";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// List all roles and their members.
    #[command(after_help = "Examples:
  highwater role list")]
    List(Watched),
    /// Add members to a role. The first member creates the role.
    #[command(
        alias = "create",
        after_help = "Examples:
  highwater role add traders pricing risk
  highwater role add traders Group:desk-7    everyone whose token or certificate has this group"
    )]
    Add {
        #[command(flatten)]
        common: Common,
        /// Name of the role.
        #[arg(value_parser = role)]
        role: String,
        /// Users, or groups of tokens and certificates as `Group:NAME`.
        #[arg(value_name = "MEMBER", required = true, value_parser = principal)]
        members: Vec<String>,
    },
    /// Remove members from a role, or the whole role. Its ACLs stay.
    #[command(
        alias = "delete",
        after_help = "Examples:
  highwater role remove traders risk --yes
  highwater role remove traders --all --dry-run"
    )]
    Remove {
        #[command(flatten)]
        common: Common,
        /// Name of the role.
        #[arg(value_parser = role)]
        role: String,
        /// The members to remove.
        #[arg(value_name = "MEMBER", required_unless_present = "all", value_parser = principal)]
        members: Vec<String>,
        /// Remove every member.
        #[arg(long, conflicts_with = "members")]
        all: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

fn role(text: &str) -> Result<String, String> {
    principal(&format!(
        "{GROUP}{}",
        text.strip_prefix(GROUP).unwrap_or(text)
    ))
}

fn report(memberships: &[Membership]) -> Report {
    let mut table = Table::new(&[("ROLE", Lean::Left), ("MEMBER", Lean::Left)]);
    for it in memberships {
        table.row(vec![it.role.clone(), it.member.clone()]);
    }
    Report::new(json!(memberships), table.render())
}

/// A role as a member looks as if its members had the outer role's rights and denials.
fn warn_of_nesting(changed_role: &str, all: &[Membership]) {
    let roles = BTreeSet::from_iter(all.iter().map(|it| &it.role));
    for Membership { role, member } in BTreeSet::from_iter(all) {
        if roles.contains(member) && (role == changed_role || member == changed_role) {
            warn(&format!(
                "roles do not nest: the ACLs of {role:?}, denials included, do not apply to the members of \
                 the role {member:?}; add them to {role:?} directly"
            ));
        }
    }
}

/// Without `members`, it removes all.
async fn remove(
    common: &Common,
    role: &str,
    members: &[String],
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let mut memberships = client.call(Target::Any, &ListRoles).await?;
    memberships
        .retain(|it| it.role == role && (members.is_empty() || members.contains(&it.member)));
    let unknown = members
        .iter()
        .find(|name| memberships.iter().all(|it| it.member != **name));
    if memberships.is_empty() || unknown.is_some() {
        let what = unknown.map_or("members".into(), |it| format!("member {it:?}"));
        return Err(CommandError::Nothing(format!(
            "{role:?} has no {what}; `highwater role list` shows what exists"
        )));
    }
    let count = counted(memberships.len() as u64, "membership");
    let is_done = confirmation.allows(&format!("delete {count}"))?;
    let text = format!(
        "{} {count}\n{}",
        deleted(is_done),
        report(&memberships).text
    );
    let document = json!({"memberships": memberships, "deleted": is_done});
    if is_done {
        client
            .call(
                Target::Any,
                &AlterRoles {
                    memberships,
                    is_present: false,
                },
            )
            .await?;
    }
    Ok(print_either(common.json, &document, &text)?)
}

pub(crate) async fn run(command: RoleCommand) -> Result<(), CommandError> {
    match command {
        RoleCommand::List(watched) => {
            watched
                .show(async |client| Ok(report(&client.call(Target::Any, &ListRoles).await?)))
                .await
        }
        RoleCommand::Add {
            common,
            role,
            members,
        } => {
            let memberships = Vec::from_iter(members.into_iter().map(|member| Membership {
                role: role.clone(),
                member,
            }));
            memberships
                .iter()
                .try_for_each(Membership::check)
                .map_err(CommandError::Usage)?;
            let call = AlterRoles {
                memberships,
                is_present: true,
            };
            let client = common.connect.connect().await?;
            // The list serves only the warning, so the change goes ahead without it.
            let mut all = client
                .call(Target::Any, &ListRoles)
                .await
                .unwrap_or_default();
            client.call(Target::Any, &call).await?;
            all.extend_from_slice(&call.memberships);
            warn_of_nesting(&role, &all);
            report(&call.memberships).print(common.json)
        }
        RoleCommand::Remove {
            common,
            role,
            members,
            confirmation,
            ..
        } => remove(&common, &role, &members, confirmation).await,
    }
}
