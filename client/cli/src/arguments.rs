//! Arguments that every command takes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::ClientError;
use highwater_client::driver::ClientSettings;
use highwater_client::driver::on_tokio::Client;
use highwater_client::producer::Acks;
use highwater_client::security::Security;
use highwater_wire::compression::Codec;

use crate::profile::Profiles;
use crate::text_file;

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
    /// A properties file for Java or kcat with the TLS and SASL settings. Default:
    /// $HIGHWATER_COMMAND_CONFIG, or that of the profile.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Connect {
    /// The address, and the settings of the file. A profile that is only the default gives its credentials
    /// to its own address alone.
    pub(crate) fn resolve(&self) -> Result<(String, BTreeMap<String, String>), ClientError> {
        let variable = |name| {
            std::env::var(name)
                .ok()
                .filter(|value| !value.is_empty() && self.profile.is_none())
        };
        let read = |path: &PathBuf| {
            let lines = text_file::read_properties(path).map_err(ClientError::Usage)?;
            Ok::<_, ClientError>(BTreeMap::from_iter(
                lines.into_iter().map(|it| (it.1, it.2)),
            ))
        };
        let file = self
            .command_config
            .clone()
            .or_else(|| variable("HIGHWATER_COMMAND_CONFIG").map(PathBuf::from));
        let settings = file.as_ref().map(read).transpose()?;
        let of_file = settings
            .as_ref()
            .filter(|_| self.profile.is_none())
            .and_then(|it| it.get("bootstrap.servers").cloned());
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
            (Some(_), named) => named.and_then(|name| find(Some(name)).ok()?),
        };
        let settings = match (
            settings,
            profile.as_ref().and_then(|it| it.command_config.as_ref()),
        ) {
            (None, Some(path)) => read(path)?,
            (settings, _) => settings.unwrap_or_default(),
        };
        Ok((
            address
                .or(profile.map(|it| it.bootstrap_server))
                .unwrap_or_else(|| DEFAULT_ADDRESS.into()),
            settings,
        ))
    }

    /// The address, and the TLS and SASL settings. It reads the file once, so that may be a pipe.
    ///
    /// # Errors
    /// The profile does not exist, or the settings are invalid.
    pub fn target(&self) -> Result<(String, Security), ClientError> {
        let (address, settings) = self.resolve()?;
        Ok((address, Security::from_settings(&settings)?))
    }

    /// # Errors
    /// No broker answers.
    pub async fn connect(&self) -> Result<Client, ClientError> {
        let (address, security) = self.target()?;
        connect(&address, client_settings(), security).await
    }
}

/// How commands behave as a client, unless they are told otherwise.
pub(crate) fn client_settings() -> ClientSettings {
    ClientSettings {
        client_id: "highwater-cli".to_string(),
        ..Default::default()
    }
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
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let parsed = humantime::parse_duration(text).ok();
    let parsed = parsed.filter(|length| *length <= DURATION_MAX);
    parsed
        .ok_or_else(|| "expected a duration of up to 24 days, such as 500ms, 30s or 5m".to_string())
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
pub(crate) async fn connect(
    address: &str,
    settings: ClientSettings,
    security: Security,
) -> Result<Client, ClientError> {
    let has_login = security.sasl.is_some();
    let mut connected = Client::connect_secure(address, settings, security).await;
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
