//! The settings of many topics or groups.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use highwater_client::ClientError;
use highwater_client::calls::{AnswerError, Call};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::settings::Settings;
use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{Results, at_brokers};

/// The resources of one request, whose response then has about 2 MB.
const RESOURCES_MAX: usize = 1000;
/// The sources of values that are set on a topic, and on a group.
const OWN_SOURCES: [i8; 2] = [1, 8];

/// Kafka's resource types.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Topic = 2,
    Group = 32,
}

/// The settings of one topic or group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Described {
    pub effective: Settings,
    /// The keys whose values are no defaults.
    pub own: BTreeSet<String>,
}

struct DescribeMany<'a> {
    kind: Kind,
    names: Vec<String>,
    keys: Option<&'a [&'a str]>,
}

impl Call for DescribeMany<'_> {
    const API: ApiKey = ApiKey::DescribeConfigs;
    type Answer = Results<String, Described>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let resources = Vec::from_iter(self.names.iter().map(|name| DescribeConfigsResource {
            resource_type: self.kind as i8,
            resource_name: name,
            configuration_keys: self.keys.map(Array::from),
        }));
        DescribeConfigsRequest {
            resources: Array::from(&resources),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let mut results = Results::new();
        for result in DescribeConfigsResponse::parse(version, body)?.results {
            let mut described = Described::default();
            for entry in result.configs {
                let Some(value) = entry.value else { continue };
                described
                    .effective
                    .insert(entry.name.to_owned(), value.to_owned());
                if OWN_SOURCES.contains(&entry.config_source) {
                    described.own.insert(entry.name.to_owned());
                }
            }
            let checked =
                ClientError::check("its settings", result.error_code, result.error_message);
            results.insert(result.resource_name.to_owned(), checked.map(|()| described));
        }
        Ok(results)
    }
}

/// With `keys`, the results have only those.
pub(crate) async fn describe<R: Runtime>(
    client: &Client<R>,
    kind: Kind,
    names: impl IntoIterator<Item = impl Into<String>>,
    keys: Option<&[&str]>,
) -> Results<String, Described> {
    let names = BTreeSet::from_iter(names.into_iter().map(Into::into));
    let names = Vec::from_iter(names.into_iter().map(|name| (None, name)));
    let pages = names.chunks(RESOURCES_MAX).map(|page| {
        at_brokers(client, page.to_vec(), move |names| DescribeMany {
            kind,
            names,
            keys,
        })
    });
    join_all(pages).await.into_iter().flatten().collect()
}
