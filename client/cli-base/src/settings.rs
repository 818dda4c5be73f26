//! `-F FILE` and `-X KEY=VALUE`: the settings of the client behind `produce` and `consume`.
//!
//! The file of `--command-config` comes first, then that of `-F`, then `-X`, then the flags of the command.
//! `highwater_client::config` reads them all.

use std::path::PathBuf;

use clap::Args;
use highwater_client::config::{self, Role, Source};
pub use highwater_client::config::{Config as Settings, isolation_named, protocol_named};
use highwater_client::security::Security;

use crate::CommandError;
use crate::arguments::{Connect, configure, key_value};
use crate::output::warn;

#[derive(Debug, Args)]
pub struct SettingArguments {
    #[command(flatten)]
    connect: Connect,
    /// A setting of the client by its name in Kafka, like linger.ms=5; may be repeated. `-X list` lists
    /// them.
    #[arg(short = 'X', long = "property", value_name = "KEY=VALUE")]
    properties: Vec<String>,
    /// A properties file for Java, librdkafka, kcat or Spring. It overrides --command-config.
    #[arg(short = 'F', long, value_name = "FILE")]
    config_file: Option<PathBuf>,
}

/// A key with which a command would act as the application that the file belongs to.
struct Identity {
    key: &'static str,
    role: Role,
    flag: &'static str,
    /// What the command does with the key.
    effect: &'static str,
}

const IDENTITIES: [Identity; 3] = [
    Identity {
        key: "transactional.id",
        role: Role::Producer,
        flag: "--transactional-id",
        effect: "fence any other producer with this id",
    },
    Identity {
        key: "group.id",
        role: Role::Consumer,
        flag: "--group",
        effect: "join this group and commit its offsets",
    },
    Identity {
        key: "group.instance.id",
        role: Role::Consumer,
        flag: "--instance-id",
        effect: "fence any other member with this id",
    },
];

/// Removes the identities from a file, because nothing shows that no application uses it. Returns a warning
/// for each that the arguments do not override.
fn remove_identities(file: &mut Source, arguments: &Source, role: Role) -> Vec<String> {
    let is_member = arguments.get("group.id").is_some_and(|it| !it.is_empty());
    let mut warnings = Vec::new();
    for Identity {
        key, flag, effect, ..
    } in IDENTITIES.iter().filter(|it| it.role == role)
    {
        let counts = arguments.get(key).is_none() && (is_member || *key != "group.instance.id");
        if let Some(value) = file.get(key).filter(|it| counts && !it.is_empty()) {
            warnings.push(format!(
                "{}: {key} is {value:?}; skipped, because it would {effect}; pass {flag} to do that",
                file.name()
            ));
        }
        file.remove(key);
    }
    warnings
}

impl SettingArguments {
    /// What `-X list` prints, if it is given.
    pub fn listing(&self) -> Option<String> {
        let lines = config::applied_keys().map(|names| names.join(", ") + "\n");
        self.properties
            .iter()
            .any(|word| word == "list")
            .then(|| lines.collect())
    }

    fn arguments(&self, flags: &[(&str, &Option<String>)]) -> Result<Source, String> {
        let mut pairs = Vec::new();
        for pair in &self.properties {
            let (key, value) = key_value(pair)?;
            if Security::is_secret(&key) || crate::schemas::registry::is_secret(&key) {
                return Err(format!(
                    "other users can read arguments; put {key} into the file of -F"
                ));
            }
            pairs.push((key, value));
        }
        pairs.extend(
            flags
                .iter()
                .filter_map(|(key, value)| Some(((*key).to_owned(), (*value).clone()?))),
        );
        Ok(Source::pairs(pairs))
    }

    /// `flags` are the keys that the command has flags for, with the values of those.
    pub fn read(
        &self,
        role: Role,
        flags: &[(&str, &Option<String>)],
    ) -> Result<(Settings, Vec<Source>), CommandError> {
        let arguments = self.arguments(flags).map_err(CommandError::Usage)?;
        let file = self
            .config_file
            .as_deref()
            .map(|path| Source::file(path, role));
        let mut file = file.transpose()?;
        file.iter().try_for_each(Source::require_known_key)?;
        let mut connect = self.connect.clone();
        if connect.bootstrap_server.is_none() && connect.profile.is_none() {
            let mut sources = std::iter::once(&arguments).chain(&file);
            connect.bootstrap_server = sources
                .find_map(|it| it.get("bootstrap.servers"))
                .map(String::from);
        }
        let (address, mut common) = connect.resolve(role)?;

        let mut warnings = Vec::new();
        for source in common.iter_mut().chain(&mut file) {
            warnings.extend(remove_identities(source, &arguments, role));
        }
        let sources = Vec::from_iter(common.into_iter().chain(file).chain([arguments]));
        let settings = configure(role, address, &sources)?;
        warnings.iter().for_each(|it| warn(it));
        Ok((settings, sources))
    }
}
