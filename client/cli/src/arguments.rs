//! Arguments that every command takes.

use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::ClientError;
use highwater_client::driver::ClientSettings;
use highwater_client::driver::on_tokio::Client;
use highwater_client::producer::Acks;
use highwater_wire::compression::Codec;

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
}

impl Connect {
    /// The brokers to begin with: flags win over the environment, and that over the profile in use.
    ///
    /// # Errors
    /// The file of profiles cannot be read, or lacks the one that is named.
    pub fn address(&self) -> Result<String, ClientError> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let from_environment = || match self.profile {
            Some(_) => None,
            None => variable("HIGHWATER_BOOTSTRAP_SERVER"),
        };
        if let Some(address) = self.bootstrap_server.clone().or_else(from_environment) {
            return Ok(address);
        }
        let named = self
            .profile
            .clone()
            .or_else(|| variable("HIGHWATER_PROFILE"));
        let address = Profiles::read().and_then(|profiles| profiles.address_of(named));
        let address = address.map_err(ClientError::Usage)?;
        Ok(address.unwrap_or_else(|| DEFAULT_ADDRESS.to_string()))
    }

    /// # Errors
    /// No broker answers.
    pub async fn connect(&self) -> Result<Client, ClientError> {
        Client::connect(&self.address()?, client_settings()).await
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
