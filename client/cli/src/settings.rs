//! `-X KEY=VALUE`: the settings of the client behind `produce` and `consume`, by Kafka's names.
//!
//! Where Java's client and librdkafka have different names, both count. A key of the other command is taken
//! and changes nothing, so that one file serves both. An unknown one is an error: it might have been
//! meant to keep records safe. The file comes first, then `-X`, then the flags of the command.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use highwater_client::Isolation;
use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::ConsumerSettings;
use highwater_client::driver::on_tokio::Client;
use highwater_client::driver::{ClientSettings, GroupProtocol, TransactionSettings};
use highwater_client::group::GroupSettings;
use highwater_client::producer::{Acks, ProducerSettings};
use highwater_client::security::{self, Security};

use crate::CommandError;
use crate::arguments::{AcksArgument, Compression, Connect, client_settings, key_value};
use crate::text_file::{self, SETTINGS_BYTES_MAX};

#[derive(Debug, Args)]
pub struct SettingArguments {
    #[command(flatten)]
    connect: Connect,
    /// A setting of the client by its name in Kafka, like linger.ms=5; may be repeated. `-X list` lists
    /// them.
    #[arg(short = 'X', long = "property", value_name = "KEY=VALUE")]
    properties: Vec<String>,
    /// A file with such a setting in each line; # begins a comment.
    #[arg(short = 'F', long, value_name = "FILE")]
    config_file: Option<PathBuf>,
}

/// Everything that can be set.
pub(crate) struct Settings {
    connect: Connect,
    client: ClientSettings,
    security: BTreeMap<String, String>,
    pub producer: ProducerSettings,
    pub consumer: ConsumerSettings,
    /// Its name is empty outside a group.
    pub group: GroupSettings,
    /// Where a consumer starts that is not told.
    pub start: OffsetSpec,
    pub isolation: Isolation,
    pub protocol: GroupProtocol,
    pub remote_assignor: Option<String>,
    /// Without an id there is no transaction.
    pub transaction: TransactionSettings,
}

type Apply = fn(&mut Settings, &str) -> Result<(), String>;

/// The names of a setting, and what it changes.
const KEYS: &[(&[&str], Apply)] = &[
    (&["bootstrap.servers"], |it, text| {
        set(&mut it.connect.bootstrap_server, Some(text.into()))
    }),
    (&["client.id"], |it, text| {
        set(&mut it.client.client_id, text.into())
    }),
    (&["socket.connection.setup.timeout.ms"], |it, text| {
        number(&mut it.client.connect_timeout_ms, text, 1)
    }),
    (&["socket.timeout.ms"], |it, text| {
        number(&mut it.client.request_timeout_ms, text, 1)
    }),
    (&["default.api.timeout.ms"], |it, text| {
        number(&mut it.client.call_timeout_ms, text, 1)
    }),
    (&["acks", "request.required.acks"], |it, text| {
        set(&mut it.producer.acks, named::<AcksArgument>(text)?.acks())
    }),
    // With acks=all a producer always is idempotent, and without it none is.
    (&["enable.idempotence"], |it, text| match text {
        "true" => set(&mut it.producer.acks, Acks::All),
        "false" => Ok(()),
        _ => Err("allowed are true, false".into()),
    }),
    (&["compression.type", "compression.codec"], |it, text| {
        set(&mut it.producer.codec, named::<Compression>(text)?.codec())
    }),
    (&["linger.ms", "queue.buffering.max.ms"], |it, text| {
        number(&mut it.producer.linger_ms, text, 0)
    }),
    (&["batch.size"], |it, text| {
        number(&mut it.producer.batch_bytes_max, text, 0)
    }),
    (&["max.request.size", "message.max.bytes"], |it, text| {
        number(it.producer.record_bytes_max.insert(0), text, 1)
    }),
    (&["buffer.memory"], |it, text| {
        number(&mut it.producer.buffer_bytes_max, text, 1)
    }),
    (
        &["max.in.flight.requests.per.connection", "max.in.flight"],
        |it, text| match text.parse() {
            Ok(count @ 1..=5) => set(&mut it.producer.in_flight_per_partition_max, count),
            _ => Err("allowed are 1 to 5".into()),
        },
    ),
    (
        &["delivery.timeout.ms", "message.timeout.ms"],
        |it, text| number(&mut it.producer.delivery_timeout_ms, text, 1),
    ),
    (&["request.timeout.ms"], |it, text| {
        number(&mut it.producer.request_timeout_ms, text, 1)
    }),
    (&["partitioner"], |it, text| match text.parse() {
        Ok(partitioner) => set(&mut it.producer.partitioner, partitioner),
        Err(error) => Err(format!("{error}")),
    }),
    (&["fetch.max.wait.ms", "fetch.wait.max.ms"], |it, text| {
        number(&mut it.consumer.max_wait_ms, text, 0)
    }),
    (&["fetch.min.bytes"], |it, text| {
        number(&mut it.consumer.min_bytes, text, 1)
    }),
    (&["fetch.max.bytes"], |it, text| {
        number(&mut it.consumer.max_bytes, text, 1)
    }),
    (&["max.partition.fetch.bytes"], |it, text| {
        number(&mut it.consumer.partition_max_bytes, text, 1)
    }),
    (&["client.rack"], |it, text| {
        set(&mut it.consumer.rack, Some(text.into()))
    }),
    (&["auto.offset.reset"], |it, text| {
        it.start = match text {
            "earliest" | "beginning" | "smallest" => OffsetSpec::Beginning,
            "latest" | "end" | "largest" => OffsetSpec::End,
            _ => return Err("allowed are earliest, latest".into()),
        };
        set(&mut it.consumer.out_of_range, Some(it.start))
    }),
    (&["transactional.id"], |it, text| {
        set(&mut it.transaction.id, text.into())
    }),
    (&["transaction.timeout.ms"], |it, text| {
        number(&mut it.transaction.timeout_ms, text, 1)
    }),
    (&["isolation.level"], |it, text| {
        set(&mut it.isolation, isolation_named(text)?)
    }),
    (&["group.protocol"], |it, text| {
        set(&mut it.protocol, protocol_named(text)?)
    }),
    (&["group.remote.assignor"], |it, text| {
        set(&mut it.remote_assignor, Some(text.into()))
    }),
    (&["group.id"], |it, text| {
        set(&mut it.group.group, text.into())
    }),
    (&["group.instance.id"], |it, text| {
        set(&mut it.group.instance_id, Some(text.into()))
    }),
    (&["session.timeout.ms"], |it, text| {
        number(&mut it.group.session_timeout_ms, text, 1)
    }),
    (&["heartbeat.interval.ms"], |it, text| {
        number(&mut it.group.heartbeat_interval_ms, text, 1)
    }),
    (&["max.poll.interval.ms"], |it, text| {
        number(&mut it.group.poll_interval_max_ms, text, 1)
    }),
    (&["metadata.max.age.ms"], |it, text| {
        number(&mut it.group.metadata_interval_ms, text, 1)
    }),
];

pub(crate) fn isolation_named(text: &str) -> Result<Isolation, String> {
    match &*text.to_lowercase().replace('-', "_") {
        "read_committed" => Ok(Isolation::ReadCommitted),
        "read_uncommitted" => Ok(Isolation::ReadUncommitted),
        _ => Err("allowed are read_committed, read_uncommitted".into()),
    }
}

pub(crate) fn protocol_named(text: &str) -> Result<GroupProtocol, String> {
    match &*text.to_lowercase() {
        "classic" => Ok(GroupProtocol::Classic),
        "consumer" => Ok(GroupProtocol::Consumer { assignor: None }),
        _ => Err("allowed are classic, consumer".into()),
    }
}

fn set<T>(place: &mut T, value: T) -> Result<(), String> {
    *place = value;
    Ok(())
}

fn number<T: TryFrom<i32>>(place: &mut T, text: &str, least: i32) -> Result<(), String> {
    let number = text.parse().ok().filter(|number: &i32| *number >= least);
    match number.and_then(|number| T::try_from(number).ok()) {
        Some(number) => set(place, number),
        None => Err(format!("allowed are {least} to {}", i32::MAX)),
    }
}

fn named<T: ValueEnum>(text: &str) -> Result<T, String> {
    T::from_str(text, true).map_err(|_| {
        let values = T::value_variants().iter().filter_map(T::to_possible_value);
        let names: Vec<String> = values.map(|value| value.get_name().to_string()).collect();
        format!("allowed are {}", names.join(", "))
    })
}

impl SettingArguments {
    /// What `-X list` prints, if it is given.
    pub(crate) fn listing(&self) -> Option<String> {
        let lines = KEYS.iter().map(|(names, _)| names.join(", ") + "\n");
        let lines = lines.chain(
            security::KEYS
                .iter()
                .chain(&security::SECRET_KEYS)
                .map(|key| format!("{key}\n")),
        );
        self.properties
            .iter()
            .any(|word| word == "list")
            .then(|| lines.collect())
    }

    pub(crate) fn read(&self) -> Result<Settings, CommandError> {
        let producer = ProducerSettings::default();
        let mut settings = Settings {
            connect: Connect::default(),
            client: client_settings(),
            security: BTreeMap::new(),
            producer: ProducerSettings {
                record_bytes_max: Some(producer.batch_bytes_max),
                ..producer
            },
            consumer: ConsumerSettings::default(),
            group: GroupSettings::new(""),
            start: OffsetSpec::End,
            isolation: Isolation::default(),
            protocol: GroupProtocol::default(),
            remote_assignor: None,
            transaction: TransactionSettings::new(""),
        };
        if let Some(path) = &self.config_file {
            let text = text_file::read(path, SETTINGS_BYTES_MAX).map_err(CommandError::Usage)?;
            let applied = settings.apply_properties(&text);
            applied.map_err(|why| CommandError::Usage(format!("{}: {why}", path.display())))?;
        }
        for pair in &self.properties {
            let applied = key_value(pair).and_then(|(key, value)| {
                match security::SECRET_KEYS.contains(&&*key) {
                    true => Err(format!(
                        "other users can read arguments; put {key} into the file of -F"
                    )),
                    false => settings.apply(&key, &value),
                }
            });
            applied.map_err(CommandError::Usage)?;
        }
        if self.connect.bootstrap_server.is_some() || self.connect.profile.is_some() {
            settings.connect = self.connect.clone();
        }
        settings
            .connect
            .command_config
            .clone_from(&self.connect.command_config);
        Ok(settings)
    }
}

impl Settings {
    /// Applies a file in the syntax of Java properties.
    fn apply_properties(&mut self, text: &str) -> Result<(), String> {
        for (line, key, value) in security::parse_properties(text)? {
            self.apply(&key, &value)
                .map_err(|why| format!("line {line}: {why}"))?;
        }
        Ok(())
    }

    fn apply(&mut self, key: &str, value: &str) -> Result<(), String> {
        if Security::owns(key) {
            self.security.insert(key.into(), value.trim().into());
            return Ok(());
        }
        let known = KEYS.iter().find(|(names, _)| names.contains(&key));
        let (_, apply) =
            known.ok_or_else(|| format!("there is no setting {key}; `-X list` lists them"))?;
        apply(self, value.trim()).map_err(|allowed| format!("{key} is {value:?}; {allowed}"))
    }

    pub async fn connect(&self) -> Result<Client, CommandError> {
        let (address, mut settings) = self.connect.resolve()?;
        // Credentials of two sources do not mix.
        settings.retain(|_, _| !self.security.contains_key("security.protocol"));
        settings.extend(self.security.clone());
        Ok(crate::arguments::connect(
            &address,
            self.client.clone(),
            Security::from_settings(&settings)?,
        )
        .await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[&str]) -> Result<Settings, String> {
        let arguments = SettingArguments {
            connect: Connect::default(),
            properties: pairs.iter().map(ToString::to_string).collect(),
            config_file: None,
        };
        arguments.read().map_err(|error| error.to_string())
    }

    #[test]
    fn the_last_value_counts_under_either_name_and_a_wrong_one_is_explained() {
        let settings = read(&["linger.ms=5", "queue.buffering.max.ms = 7", "acks=1"]);
        let producer = settings.expect("all are known").producer;
        assert_eq!((producer.linger_ms, producer.acks), (7, Acks::Leader));
        for (pair, words) in [
            (
                "linger.ms=-1",
                "linger.ms is \"-1\"; allowed are 0 to 2147483647",
            ),
            ("compression.type=brotli", "allowed are none, gzip"),
            ("max.in.flight=6", "1 to 5"),
            ("sasl.password=x", "sasl.password"),
            ("lingr.ms=1", "no setting lingr.ms"),
        ] {
            let error = read(&[pair]).map(drop).expect_err(pair);
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn a_file_has_the_syntax_of_java_properties() {
        let mut settings = read(&[]).expect("the defaults");
        let text = "! für\n  # 🌊\nacks : 1\nlinger.ms \\\n   7\nclient.id=bär\\:1\n";
        settings.apply_properties(text).expect("it is valid");
        assert_eq!(
            (settings.producer.acks, settings.producer.linger_ms),
            (Acks::Leader, 7)
        );
        assert_eq!(settings.client.client_id, "bär:1");
        let error = settings
            .apply_properties("acks=1\n\nlingr.ms=1")
            .map(drop)
            .expect_err("unknown");
        assert!(
            error.starts_with("line 3: there is no setting lingr.ms"),
            "{error}"
        );
    }
}
