//! `highwater profile`: the addresses of clusters under names, in a file of the user.
//!
//! The file is `highwater/profiles.toml` below `$XDG_CONFIG_HOME`, or else below `~/.config`. It is
//! replaced as a whole, so that a command never reads half of it. Which of profile, environment and flags
//! counts is decided by `arguments::Connect`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs, io};

use clap::{Args, Subcommand};
use highwater_client::driver::addresses_of;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::CommandError;
use crate::confirmation::Preview;
use crate::output::{Lean, Table};
use crate::text_file::{self, SETTINGS_BYTES_MAX};
use crate::watch::{Report, Watch};

pub const HELP: &str = "Examples:
  highwater profile create staging -b 10.0.0.1:9092,10.0.0.2:9092
  highwater profile use staging              make it the default
  highwater topic list --profile staging     use it for one command

Profiles are kept in ~/.config/highwater/profiles.toml ($XDG_CONFIG_HOME). The environment wins over
the profile in use, and flags win over both.";

#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Create a profile, or change its address.
    #[command(after_help = "Example:\n  highwater profile create staging -b 10.0.0.1:9092 --use")]
    Create {
        /// Name of the profile.
        name: String,
        /// Bootstrap brokers, separated by commas.
        #[arg(short, long, value_name = "HOST:PORT")]
        bootstrap_server: String,
        /// A properties file with TLS, SASL and other settings. The profile keeps its path.
        #[arg(long, value_name = "FILE")]
        command_config: Option<PathBuf>,
        /// Use it from now on.
        #[arg(long = "use")]
        is_used: bool,
        #[command(flatten)]
        shown: Shown,
    },
    /// Make a profile the default for all commands.
    #[command(after_help = "Examples:
  highwater profile use staging
  highwater profile use --none     back to 127.0.0.1:9092")]
    Use {
        /// Name of the profile.
        #[arg(value_name = "PROFILE", required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
        #[command(flatten)]
        shown: Shown,
    },
    /// List the profiles; the one in use has a star.
    #[command(after_help = "Example:\n  highwater profile list")]
    List {
        #[command(flatten)]
        shown: Shown,
        #[command(flatten)]
        watch: Watch,
    },
    /// Delete a profile.
    #[command(after_help = "Example:\n  highwater profile delete staging")]
    Delete {
        /// Name of the profile.
        #[arg(value_name = "PROFILE")]
        name: String,
        #[command(flatten)]
        shown: Shown,
        #[command(flatten)]
        preview: Preview,
    },
}

#[derive(Debug, Args)]
pub struct Shown {
    /// Print the profiles as JSON instead of a table.
    #[arg(long)]
    json: bool,
}

/// The file.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profiles {
    current: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    pub bootstrap_server: String,
    pub command_config: Option<PathBuf>,
}

fn path() -> Option<PathBuf> {
    let directory = |name| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(base.join("highwater/profiles.toml"))
}

impl Profiles {
    /// Without a file, or in the home of somebody else, there are none.
    pub fn read() -> Result<Profiles, String> {
        let Some(path) = path().filter(|path| path.exists()) else {
            return Ok(Profiles::default());
        };
        let text =
            text_file::read(&path, SETTINGS_BYTES_MAX).map_err(|why| why + "; fix or remove it")?;
        toml::from_str(&text).map_err(|error| {
            let before = text
                .get(..error.span().map_or(0, |it| it.start))
                .unwrap_or_default();
            let (line, why) = (before.matches('\n').count() + 1, error.message());
            format!(
                "cannot read {}: line {line}: {why}; fix or remove it",
                path.display()
            )
        })
    }

    fn write(&self) -> Result<(), String> {
        let path = path().ok_or("cannot locate the profiles file; set HOME or XDG_CONFIG_HOME")?;
        let write = || -> io::Result<()> {
            let fresh = path.with_extension(format!("new-{}", std::process::id()));
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            fs::write(&fresh, toml::to_string(self).map_err(io::Error::other)?)?;
            fs::File::open(&fresh)?.sync_all()?;
            fs::rename(&fresh, &path)
        };
        write().map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub fn names(&self) -> Vec<String> {
        self.profiles.keys().cloned().collect()
    }

    /// The named profile, or else the one in use.
    pub fn find(&self, named: Option<String>) -> Result<Option<Profile>, String> {
        let Some(name) = named.or_else(|| self.current.clone()) else {
            return Ok(None);
        };
        match self.profiles.get(&name) {
            Some(profile) => Ok(Some(profile.clone())),
            None => {
                let distance = |known: &&String| strsim::damerau_levenshtein(known, &name);
                let nearest = self
                    .profiles
                    .keys()
                    .min_by_key(distance)
                    .filter(|it| distance(it) <= 2);
                let advice = nearest.map_or(
                    "`highwater profile list` shows what exists".into(),
                    |known| format!("did you mean {known:?}?"),
                );
                Err(format!("there is no profile {name:?}; {advice}"))
            }
        }
    }

    fn report(&self) -> Report {
        let mut table = Table::new(&[("PROFILE", Lean::Left), ("BOOTSTRAP SERVER", Lean::Left)]);
        let mut rows = Vec::new();
        for (
            name,
            Profile {
                bootstrap_server, ..
            },
        ) in &self.profiles
        {
            let current = self.current.as_ref() == Some(name);
            let star = if current { " *" } else { "" };
            table.row(vec![format!("{name}{star}"), bootstrap_server.clone()]);
            rows.push(
                json!({"name": name, "bootstrap_server": bootstrap_server, "current": current}),
            );
        }
        let text = match rows.is_empty() {
            true => "No profiles; `highwater profile create NAME -b HOST:PORT` makes one\n".into(),
            false => table.render(),
        };
        Report::new(json!(rows), text)
    }
}

/// Every command ends with the list as it is then.
pub async fn run(command: ProfileCommand) -> Result<(), CommandError> {
    let mut file = Profiles::read().map_err(CommandError::Failed)?;
    let require = |file: &Profiles, name: &String| {
        file.find(Some(name.clone()))
            .map(drop)
            .map_err(CommandError::Usage)
    };
    let shown = match command {
        ProfileCommand::List { shown, watch } => {
            let look = async || Ok(Profiles::read().map_err(CommandError::Failed)?.report());
            return watch.show(shown.json, look).await;
        }
        ProfileCommand::Create {
            name,
            bootstrap_server,
            command_config,
            is_used,
            shown,
        } => {
            addresses_of(&bootstrap_server)?;
            if is_used {
                file.current = Some(name.clone());
            }
            let absolute = |path: PathBuf| {
                fs::metadata(&path)
                    .and_then(|_| std::path::absolute(&path))
                    .map_err(|error| CommandError::Usage(format!("{}: {error}", path.display())))
            };
            let command_config = command_config.map(absolute).transpose()?;
            file.profiles.insert(
                name,
                Profile {
                    bootstrap_server,
                    command_config,
                },
            );
            shown
        }
        ProfileCommand::Use { name, shown, .. } => {
            name.iter().try_for_each(|name| require(&file, name))?;
            file.current = name;
            shown
        }
        ProfileCommand::Delete {
            name,
            shown,
            preview,
        } => {
            require(&file, &name)?;
            file.profiles.remove(&name);
            file.current.take_if(|current| *current == name);
            if preview.dry_run {
                let mut report = file.report();
                report.text += "\nNothing was changed; these profiles would remain\n";
                return report.print(shown.json);
            }
            shown
        }
    };
    file.write().map_err(CommandError::Failed)?;
    file.report().print(shown.json)
}

/// Adds a profile, and returns false instead if one has this name.
///
/// # Errors
/// The file of profiles cannot be read or written.
pub fn add_profile(
    name: &str,
    bootstrap_server: String,
    command_config: PathBuf,
) -> Result<bool, String> {
    let mut file = Profiles::read()?;
    match file.profiles.insert(
        name.into(),
        Profile {
            bootstrap_server,
            command_config: Some(command_config),
        },
    ) {
        Some(_) => Ok(false),
        None => file.write().map(|()| true),
    }
}
