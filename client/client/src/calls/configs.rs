//! Configuration of topics and brokers: describing it and changing single keys (KIP-339).

use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use highwater_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call, owned};
use crate::calls::group_membership::group_subject;
use crate::error::ClientError;

/// Whose configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigResource {
    Topic(String),
    Broker(i32),
    /// What was changed at run time for all brokers of the cluster.
    AllBrokers,
}

impl ConfigResource {
    fn type_code(&self) -> i8 {
        match self {
            ConfigResource::Topic(_) => 2,
            ConfigResource::Broker(_) | ConfigResource::AllBrokers => 4,
        }
    }

    fn name(&self) -> String {
        match self {
            ConfigResource::Topic(name) => name.clone(),
            ConfigResource::Broker(id) => id.to_string(),
            ConfigResource::AllBrokers => String::new(),
        }
    }

    /// In words.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            ConfigResource::Topic(name) => format!("topic {name:?}"),
            ConfigResource::Broker(id) => format!("broker {id}"),
            ConfigResource::AllBrokers => "all brokers".to_string(),
        }
    }
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    Topic,
    Broker,
    /// Changed at run time for all brokers.
    Cluster,
    /// Of the node, at its start: its file, or what a broker of another kind calls static.
    File,
    /// A variable of the node's environment.
    Environment,
    CommandLine,
    /// A default that the node reduced to its memory.
    Memory,
    /// The node's configuration omits the key, and the node keeps its earlier value.
    Kept,
    Default,
    Other,
}

impl ConfigSource {
    /// `origin` is what our own brokers send beside the code.
    fn of(code: i8, origin: Option<&str>) -> ConfigSource {
        match code {
            4 if origin == Some("environment") => ConfigSource::Environment,
            4 if origin == Some("command line") => ConfigSource::CommandLine,
            4 if origin == Some("memory") => ConfigSource::Memory,
            4 if origin == Some("kept") => ConfigSource::Kept,
            4 if origin == Some("default") => ConfigSource::Default,
            1 => ConfigSource::Topic,
            2 => ConfigSource::Broker,
            3 => ConfigSource::Cluster,
            4 => ConfigSource::File,
            5 => ConfigSource::Default,
            _ => ConfigSource::Other,
        }
    }

    /// In one word.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ConfigSource::Topic => "topic",
            ConfigSource::Broker => "broker",
            ConfigSource::Cluster => "cluster",
            ConfigSource::File => "file",
            ConfigSource::Environment => "environment",
            ConfigSource::CommandLine => "command line",
            ConfigSource::Memory => "memory",
            ConfigSource::Kept => "kept",
            ConfigSource::Default => "default",
            ConfigSource::Other => "other",
        }
    }
}

/// One key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` for values that are kept secret.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub documentation: Option<String>,
}

/// Requests all keys of one resource.
#[derive(Clone, Debug)]
pub struct DescribeConfigs {
    pub resource: ConfigResource,
}

impl Call for DescribeConfigs {
    const API: ApiKey = ApiKey::DescribeConfigs;
    /// Ascending by name.
    type Answer = Vec<ConfigEntry>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode_description(
            self.resource.type_code(),
            &self.resource.name(),
            version,
            out,
        )
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<ConfigEntry>, AnswerError> {
        decode_description(self.resource.subject(), version, body)
    }
}

/// One key of several topics.
#[derive(Clone, Debug)]
pub struct DescribeTopicKey {
    pub key: String,
    pub topics: Vec<String>,
}

impl Call for DescribeTopicKey {
    const API: ApiKey = ApiKey::DescribeConfigs;
    /// The topics with their values. Those that do not exist, or lack the key, are left out.
    type Answer = Vec<(String, String)>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let keys = [self.key.as_str()];
        let resources = Vec::from_iter(self.topics.iter().map(|topic| DescribeConfigsResource {
            resource_type: ConfigResource::Topic(String::new()).type_code(),
            resource_name: topic,
            configuration_keys: Some(Array::from(&keys)),
        }));
        DescribeConfigsRequest {
            resources: Array::from(&resources),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let mut values = Vec::new();
        for result in DescribeConfigsResponse::parse(version, body)?
            .results
            .iter()
        {
            if result.error_code == highwater_base::ErrorCode::UnknownTopicOrPartition.code() {
                continue;
            }
            let subject = ConfigResource::Topic(result.resource_name.to_owned()).subject();
            ClientError::check(&subject, result.error_code, result.error_message)?;

            let entry = result.configs.iter().find(|it| it.name == self.key);
            let value = entry.and_then(|it| it.value);
            values.extend(value.map(|it| (result.resource_name.to_owned(), it.to_owned())));
        }
        Ok(values)
    }
}

/// What happens to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    Set(String),
    /// Back to the default.
    Unset,
    /// A list gets these entries, separated by commas.
    Append(String),
    /// It loses them.
    Subtract(String),
}

impl ConfigOperation {
    /// As the protocol has it: a number, and the value.
    fn encoded(&self) -> (i8, Option<&str>) {
        match self {
            ConfigOperation::Set(value) => (0, Some(value)),
            ConfigOperation::Unset => (1, None),
            ConfigOperation::Append(value) => (2, Some(value)),
            ConfigOperation::Subtract(value) => (3, Some(value)),
        }
    }
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfig {
    pub name: String,
    pub operation: ConfigOperation,
}

/// Changes some keys of one resource and leaves the others alone.
#[derive(Clone, Debug)]
pub struct AlterConfigs {
    pub resource: ConfigResource,
    pub changes: Vec<AlterConfig>,
    /// Only check whether it would be accepted.
    pub validate_only: bool,
}

impl Call for AlterConfigs {
    const API: ApiKey = ApiKey::IncrementalAlterConfigs;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode_changes(
            self.resource.type_code(),
            &self.resource.name(),
            &self.changes,
            self.validate_only,
            version,
            out,
        )
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        decode_changes(self.resource.subject(), version, body)
    }
}

const GROUP_RESOURCE: i8 = 32;

fn encode_description(
    resource_type: i8,
    name: &str,
    version: i16,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let resources = [DescribeConfigsResource {
        resource_type,
        resource_name: name,
        configuration_keys: None,
    }];
    DescribeConfigsRequest {
        resources: Array::from(&resources),
        include_documentation: true,
        ..Default::default()
    }
    .encode(version, out)
}

fn decode_description(
    subject: String,
    version: i16,
    body: &[u8],
) -> Result<Vec<ConfigEntry>, AnswerError> {
    let response = DescribeConfigsResponse::parse(version, body)?;

    let result = response.results.iter().next();
    let result = result.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
    ClientError::check(&subject, result.error_code, result.error_message)?;
    let entries = result.configs.iter().map(|config| ConfigEntry {
        name: config.name.to_string(),
        value: owned(config.value),
        source: ConfigSource::of(config.config_source, config.origin),
        read_only: config.read_only,
        documentation: owned(config.documentation),
    });
    let mut entries: Vec<ConfigEntry> = entries.collect();
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// [`DescribeConfigs`] for a group. Its own values have the source [`ConfigSource::Other`].
#[derive(Clone, Debug)]
pub struct DescribeGroupConfigs {
    pub group: String,
}

impl Call for DescribeGroupConfigs {
    const API: ApiKey = DescribeConfigs::API;
    type Answer = Vec<ConfigEntry>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode_description(GROUP_RESOURCE, &self.group, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<ConfigEntry>, AnswerError> {
        decode_description(group_subject(&self.group), version, body)
    }
}

fn encode_changes(
    resource_type: i8,
    name: &str,
    changes: &[AlterConfig],
    validate_only: bool,
    version: i16,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let configs: Vec<AlterableConfig<'_>> = changes
        .iter()
        .map(|change| {
            let (config_operation, value) = change.operation.encoded();
            AlterableConfig {
                name: &change.name,
                config_operation,
                value,
            }
        })
        .collect();

    let resources = [AlterConfigsResource {
        resource_type,
        resource_name: name,
        configs: Array::from(&configs),
    }];
    IncrementalAlterConfigsRequest {
        resources: Array::from(&resources),
        validate_only,
    }
    .encode(version, out)
}

fn decode_changes(subject: String, version: i16, body: &[u8]) -> Result<(), AnswerError> {
    let response = IncrementalAlterConfigsResponse::parse(version, body)?;

    let result = response.responses.iter().next();
    let result = result.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
    ClientError::check(&subject, result.error_code, result.error_message)?;
    Ok(())
}

/// [`AlterConfigs`] for a group.
#[derive(Clone, Debug)]
pub struct AlterGroupConfigs {
    pub group: String,
    pub changes: Vec<AlterConfig>,
}

impl Call for AlterGroupConfigs {
    const API: ApiKey = AlterConfigs::API;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode_changes(
            GROUP_RESOURCE,
            &self.group,
            &self.changes,
            false,
            version,
            out,
        )
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        decode_changes(group_subject(&self.group), version, body)
    }
}
