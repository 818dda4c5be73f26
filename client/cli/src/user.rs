//! `highwater user`: the users of SCRAM and PLAIN.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use highwater_client::calls::{DeleteCredential, ListUsers, SetCredential, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::security::Sasl;
use highwater_security::Secret;
use highwater_security::sasl::Mechanism;
use highwater_security::scram::Hash;
use serde_json::json;

use crate::arguments::Common;
use crate::confirmation::{Confirmation, deleted};
use crate::output::{Lean, Table, line, print_either};
use crate::watch::{Report, Watched};
use crate::{CommandError, text_file};

pub(crate) const HELP: &str = "Examples:
  highwater user create billing                    asks for the password
  highwater user create billing --generate
  highwater user list

A password is never an argument, because other users of a machine can read those.";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List the users and their mechanisms.
    #[command(after_help = "Examples:
  highwater user list")]
    List(Watched),
    /// Create a user, for SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN.
    #[command(after_help = "Examples:
  highwater user create billing --generate
  highwater user create billing --password-file billing.txt")]
    Create(PasswordArguments),
    /// Change a password. Open connections stay until they must authenticate again.
    #[command(after_help = "Examples:
  highwater user password billing")]
    Password(PasswordArguments),
    /// Delete a user and close its connections. Its ACLs, roles and quotas stay.
    #[command(after_help = "Examples:
  highwater user delete billing --yes")]
    Delete {
        #[command(flatten)]
        common: Common,
        /// Name of the user.
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Of `user create` and `user password`.
#[derive(Debug, Args)]
pub struct PasswordArguments {
    #[command(flatten)]
    common: Common,
    /// Name of the user.
    #[arg(value_name = "USER")]
    name: String,
    /// Read the password from this file. Default: a prompt, or standard input in a pipe.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Generate a random password and print it.
    #[arg(long, conflicts_with = "password_file")]
    generate: bool,
    /// Iterations of PBKDF2.
    #[arg(long, value_name = "N", default_value_t = 4096)]
    #[arg(value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
}

/// 192 random bits that need no quoting.
#[must_use]
pub fn random_password() -> String {
    hex::encode(&Secret::random().expose()[..24])
}

impl PasswordArguments {
    fn password(&self) -> Result<String, String> {
        let ask = |prompt| {
            rpassword::prompt_password(prompt)
                .map_err(|error| format!("cannot read the password: {error}"))
        };
        let text = match self.password_file.as_deref() {
            None if self.generate => random_password(),
            None if std::io::stdin().is_terminal() => {
                let first = ask("Password: ")?;
                (ask("Again: ")? == first)
                    .then_some(first)
                    .ok_or("the passwords differ")?
            }
            path => text_file::read(
                path.unwrap_or(Path::new("/dev/stdin")),
                text_file::SETTINGS_BYTES_MAX,
            )?,
        };
        password_in(&text).map(str::to_owned).map_err(str::to_owned)
    }
}

fn password_in(text: &str) -> Result<&str, &'static str> {
    match text.trim_end_matches('\n') {
        // A properties file could not hold such a password.
        line if line.is_empty() || line.contains('\n') || line.trim() != line => {
            Err("a password is one line, not empty, without spaces at its ends")
        }
        // The prompt and text editors put this character in the place of bytes that are not UTF-8.
        line if line.contains(char::REPLACEMENT_CHARACTER) => Err(
            "the password has U+FFFD, which marks a lost character; type it again in a terminal or an \
             editor that uses UTF-8",
        ),
        line => Ok(line),
    }
}

fn unknown(name: &str) -> CommandError {
    CommandError::Nothing(format!(
        "there is no user {name:?}; `highwater user list` shows what exists"
    ))
}

async fn set_password(arguments: &PasswordArguments, is_new: bool) -> Result<(), CommandError> {
    let (name, client) = (&arguments.name, arguments.common.connect.connect().await?);
    match (
        client
            .call(Target::Any, &ListUsers)
            .await?
            .contains_key(name),
        is_new,
    ) {
        (true, true) => {
            return Err(CommandError::Failed(format!(
                "user {name:?} exists; `highwater user password` changes its password"
            )));
        }
        (false, false) => return Err(unknown(name)),
        _ => {}
    }
    let password = arguments.password().map_err(CommandError::Usage)?;
    for hash in Hash::ALL {
        client
            .call(
                Target::Any,
                &SetCredential::new(
                    name,
                    hash,
                    &Secret::new(&password[..]),
                    arguments.iterations,
                ),
            )
            .await?;
    }
    let shown = arguments.generate.then_some(password);
    let mut text = line(&format!(
        "{} user {name}",
        if is_new {
            "Created"
        } else {
            "Changed the password of"
        }
    ));
    text.extend(shown.as_ref().map(|it| format!("Password: {it}\n")));
    Ok(print_either(
        arguments.common.json,
        &json!({"user": name, "password": shown}),
        &text,
    )?)
}

async fn delete(
    common: &Common,
    name: &str,
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let credentials = client
        .call(Target::Any, &ListUsers)
        .await?
        .remove(name)
        .ok_or_else(|| unknown(name))?;
    if let Some(Sasl::Scram { user, .. } | Sasl::Plain { user, .. }) = &client.security().sasl
        && user == name
    {
        return Err(CommandError::Failed(format!(
            "you are logged in as {name:?}; delete it as another user"
        )));
    }
    let is_done = confirmation.allows(&format!("delete user {name}"))?;
    for (hash, _) in credentials.into_iter().filter(|_| is_done) {
        client
            .call(
                Target::Any,
                &DeleteCredential {
                    user: name.into(),
                    hash,
                },
            )
            .await?;
    }
    Ok(print_either(
        common.json,
        &json!({"user": name, "deleted": is_done}),
        &line(&format!("{} user {name}", deleted(is_done))),
    )?)
}

async fn list(client: &Client) -> Result<Report, CommandError> {
    let (mut table, mut rows) = (
        Table::new(&[("USER", Lean::Left), ("MECHANISMS", Lean::Left)]),
        Vec::new(),
    );
    for (user, credentials) in client.call(Target::Any, &ListUsers).await? {
        let names = Vec::from_iter(credentials.iter().map(|it| Mechanism::Scram(it.0).name()));
        rows.push(json!({"user": user, "mechanisms": names}));
        table.row(vec![user, names.join(", ")]);
    }
    Ok(Report::new(rows.into(), table.render()))
}

pub(crate) async fn run(command: UserCommand) -> Result<(), CommandError> {
    match command {
        UserCommand::List(watched) => watched.show(list).await,
        UserCommand::Create(arguments) => set_password(&arguments, true).await,
        UserCommand::Password(arguments) => set_password(&arguments, false).await,
        UserCommand::Delete {
            common,
            name,
            confirmation,
        } => delete(&common, &name, confirmation).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_has_lost_a_character_is_rejected() {
        assert_eq!(password_in("bär\n"), Ok("bär"));
        assert!(password_in("b\u{fffd}r\n").is_err_and(|why| why.contains("UTF-8")));
    }
}
