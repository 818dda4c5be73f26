//! Confirmation of destructive commands: a dry run, a prompt on a terminal, or `--yes`.

use std::io::{self, IsTerminal, Write};

use clap::Args;

use crate::{CommandError, printable};

/// Names that a question lists; it counts the others.
const NAMED_MAX: usize = 10;

#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// Do not prompt for confirmation.
    #[arg(short, long, alias = "no-confirm")]
    yes: bool,
    /// Only show what would be done.
    #[arg(long)]
    dry_run: bool,
}

/// For commands that are dry runs unless they are told otherwise. They never prompt.
#[derive(Clone, Copy, Debug, Args)]
pub struct Execution {
    /// Apply the change; without it, the command only shows what would be done.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    /// The same as --execute, unless --dry-run is given.
    #[arg(short, long)]
    yes: bool,
    /// Only show what would be done (the default).
    #[arg(long)]
    dry_run: bool,
}

impl Execution {
    /// Whether to apply the change.
    #[must_use]
    pub fn is_wanted(self) -> bool {
        (self.execute || self.yes) && !self.dry_run
    }
}

/// For commands that can lose acknowledged records although their name does not ask for that.
#[derive(Clone, Copy, Debug, Args)]
pub struct LossConsent {
    /// Go on although records are lost. A dry run counts them.
    #[arg(long)]
    accept_loss: bool,
}

impl LossConsent {
    /// Whether the command has `--accept-loss`.
    #[must_use]
    pub fn is_given(self) -> bool {
        self.accept_loss
    }

    /// Checks that the user has accepted `loss`, a phrase like "deletes 700 records". `--yes` does not
    /// accept it, because scripts pass that flag to every command.
    ///
    /// # Errors
    /// The command lacks `--accept-loss`.
    pub fn require(self, loss: &str) -> Result<(), CommandError> {
        if self.accept_loss {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "this {loss}, so nothing was changed; pass --accept-loss to go on"
        )))
    }
}

/// For commands that do not prompt: they delete no last copy of a record, or scripts already run them.
#[derive(Clone, Copy, Debug, Args)]
pub struct Preview {
    /// Only show what would be done.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    _unprompted: Unprompted,
}

/// Lets a script pass the same flags to every destructive command.
#[derive(Clone, Copy, Debug, Args)]
pub struct Unprompted {
    /// Accepted as by every destructive command; this one never prompts.
    #[arg(id = "yes", short = 'y', long = "yes")]
    _yes: bool,
}

impl Confirmation {
    /// For a command with flags of its own that scripts could always run without `--yes`. It prompts only
    /// where somebody can see the question and answer it.
    pub fn if_attended(yes: bool, dry_run: bool) -> Confirmation {
        let is_attended = io::stdin().is_terminal() && io::stderr().is_terminal();
        Confirmation { yes, dry_run }.implied(!is_attended)
    }

    /// Whether [`allows`](Self::allows) would go ahead without asking anybody.
    #[must_use]
    pub fn is_unasked(self) -> bool {
        self.yes && !self.dry_run
    }

    /// Skips the confirmation if there is no terminal and every target was named literally. This is for
    /// the commands that scripts could run without the flag in an earlier release.
    pub fn implied_in_scripts(self, is_literal: bool) -> Confirmation {
        self.implied(is_literal && !io::stdin().is_terminal())
    }

    /// Skips the confirmation of an action that is harmless this time.
    #[must_use]
    pub fn implied(self, is_harmless: bool) -> Confirmation {
        Confirmation {
            yes: self.yes || is_harmless,
            ..self
        }
    }

    /// Whether to go ahead with `action`, a phrase like "delete topic x". False only for a dry run.
    ///
    /// # Errors
    /// There is nobody to ask, or the answer is no.
    pub fn allows(self, action: &str) -> Result<bool, CommandError> {
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        if !io::stdin().is_terminal() {
            return Err(CommandError::Usage(format!(
                "this would {action}; confirm with --yes, or see it with --dry-run"
            )));
        }
        write!(io::stderr(), "Really {}? [y/N] ", printable::line(action))?;
        let mut answer = String::new();
        // An answer that cannot be read is no yes.
        let _ = io::stdin().read_line(&mut answer);
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(true),
            _ => Err(CommandError::Failed("nothing was changed".to_string())),
        }
    }
}

/// The first of some names, and how many more there are.
pub fn some_of(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// How a sentence about a deletion begins.
pub fn deleted(is_done: bool) -> &'static str {
    if is_done { "Deleted" } else { "Would delete" }
}
