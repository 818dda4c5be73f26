//! Arguments that every command takes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::ClientError;
use highwater_client::config::{Config, Role, Source};
use highwater_client::driver::on_tokio::Client;
use highwater_client::producer::Acks;
use highwater_client::security::Security;
use highwater_wire::compression::Codec;

use crate::output::warn;
use crate::profile::Profiles;

/// Where commands go when nothing names a broker.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";
/// What the milliseconds of the protocol can hold.
const DURATION_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// How to reach the cluster.
#[derive(Clone, Debug, Default, Args)]
pub struct Connect {
    /// Bootstrap brokers, separated by commas. Default, in this order: --profile,
    /// $HIGHWATER_BOOTSTRAP_SERVER, $HIGHWATER_PROFILE, the current profile, 127.0.0.1:9092.
    #[arg(short, long, alias = "brokers", value_name = "HOST:PORT")]
    pub bootstrap_server: Option<String>,
    /// The profile to connect with; `highwater profile list` shows them.
    #[arg(long, value_name = "PROFILE")]
    pub profile: Option<String>,
    /// A properties file for Java, librdkafka, kcat or Spring, with TLS, SASL and other settings. Default:
    /// $HIGHWATER_COMMAND_CONFIG, or that of the profile.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Connect {
    /// The address, and the settings of the file. A profile that is only the default gives its credentials
    /// to its own address alone.
    pub fn resolve(&self, role: Role) -> Result<(String, Option<Source>), ClientError> {
        let variable = |name| {
            std::env::var(name)
                .ok()
                .filter(|value| !value.is_empty() && self.profile.is_none())
        };
        // Other programs share this file, and may have keys of their own in it.
        let read = |path: &PathBuf| Source::file(path, role).map(Source::warning_of_unknown_keys);
        let file = self
            .command_config
            .clone()
            .or_else(|| variable("HIGHWATER_COMMAND_CONFIG").map(PathBuf::from));
        let settings = file.as_ref().map(read).transpose()?;
        let of_file = settings
            .as_ref()
            .filter(|_| self.profile.is_none())
            .and_then(|it| it.get("bootstrap.servers").map(String::from));
        let address = self
            .bootstrap_server
            .clone()
            .or_else(|| variable("HIGHWATER_BOOTSTRAP_SERVER"))
            .or(of_file);
        let find = |named| {
            Profiles::read()
                .and_then(|it| it.find(named))
                .map_err(ClientError::Usage)
        };
        let profile = match (&address, self.profile.clone()) {
            (None, named) => find(named.or_else(|| variable("HIGHWATER_PROFILE")))?,
            (Some(_), None) => None,
            (Some(_), named) => find(named)?,
        };
        let settings = match (
            settings,
            profile.as_ref().and_then(|it| it.command_config.as_ref()),
        ) {
            (None, Some(path)) if !path.as_os_str().is_empty() => Some(read(path)?),
            (settings, _) => settings,
        };
        Ok((
            address
                .or(profile.map(|it| it.bootstrap_server))
                .unwrap_or_else(|| DEFAULT_ADDRESS.into()),
            settings,
        ))
    }

    /// The address, and the TLS and SASL settings. It warns of the settings of producers and consumers,
    /// for which the caller has flags. It reads the file once, so that may be a pipe.
    ///
    /// # Errors
    /// The profile does not exist, or the settings are invalid.
    pub fn target(&self) -> Result<(String, Security), ClientError> {
        let (address, file) = self.resolve(Role::Admin)?;
        let config = configure(Role::Admin, address, file.as_slice())?;
        if let Some(file) = file {
            let skipped = Vec::from_iter(file.producer_and_consumer_keys()).join(", ");
            if !skipped.is_empty() {
                warn(&format!(
                    "{}: this command skips {skipped}; use its flags instead",
                    file.name()
                ));
            }
        }
        Ok((config.bootstrap_servers, config.security))
    }

    /// # Errors
    /// No broker answers.
    pub async fn connect(&self) -> Result<Client, ClientError> {
        let (address, file) = self.resolve(Role::Admin)?;
        connect(&configure(Role::Admin, address, file.as_slice())?).await
    }
}

/// Applies the sources to the defaults of commands, and prints the warnings.
pub fn configure(role: Role, address: String, sources: &[Source]) -> Result<Config, ClientError> {
    let mut config = Config::new(role);
    config.client_id = "highwater-cli".to_string();
    let mut config = config.apply(sources)?;
    config.bootstrap_servers = address;
    config.warnings.iter().for_each(|it| warn(it));
    Ok(config)
}

/// How to reach the cluster and how to print.
#[derive(Clone, Debug, Args)]
pub struct Common {
    #[command(flatten)]
    pub connect: Connect,
    /// Print JSON instead of a table.
    #[arg(long)]
    pub json: bool,
}

/// How batches are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// When a record counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AcksArgument {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

impl Compression {
    /// As batches name it.
    #[must_use]
    pub fn codec(self) -> Codec {
        match self {
            Compression::None => Codec::None,
            Compression::Gzip => Codec::Gzip,
            Compression::Snappy => Codec::Snappy,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd => Codec::Zstd,
        }
    }
}

impl AcksArgument {
    /// As the producer names it.
    #[must_use]
    pub fn acks(self) -> Acks {
        match self {
            AcksArgument::None => Acks::None,
            AcksArgument::Leader => Acks::Leader,
            AcksArgument::All => Acks::All,
        }
    }
}

/// A length of time as an argument.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = highwater_times::parse_duration(text);
    let parsed = parsed.filter(|length| *length <= DURATION_MAX);
    parsed.ok_or_else(|| {
        "expected a duration of up to 24 days with larger units first, such as 500ms or 1m30s"
            .to_string()
    })
}

/// `KEY=VALUE` as an argument.
///
/// # Errors
/// There is no `=` or nothing before it.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_string(), value.to_string()))
        }
        _ => Err(format!(
            "{text:?} is not KEY=VALUE, for example retention.ms=86400000"
        )),
    }
}

/// A listener with SASL closes the connection of a client without it, which would look like a restart.
pub async fn connect(config: &Config) -> Result<Client, ClientError> {
    let has_login = config.security.sasl.is_some();
    let mut connected = Client::connect(&config.bootstrap_servers, config.client_settings()).await;
    if let (Err(ClientError::Disconnected { reason, .. }), false) = (&mut connected, has_login) {
        reason.push_str(" (if it requires a login, pass --command-config)");
    }
    connected
}

#[cfg(test)]
mod tests {
    use super::key_value;

    #[test]
    fn pairs_keep_their_value_as_it_is() {
        assert_eq!(
            key_value("a=b=c "),
            Ok(("a".to_string(), "b=c ".to_string()))
        );
        assert_eq!(key_value("a="), Ok(("a".to_string(), String::new())));
        assert!(key_value("a").is_err());
        assert!(key_value("=b").is_err());
    }
}
