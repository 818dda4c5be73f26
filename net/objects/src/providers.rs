//! What differs between the clouds: one row and one file for each.

pub(crate) mod azure;
mod google;
pub(crate) mod s3;

use object_store::RetryConfig;

use crate::credentials::Source;
use crate::location::Location;
use crate::responses::Client;
use crate::store::CloudStore;

pub(crate) type Built = Result<Box<dyn CloudStore>, String>;

pub(crate) struct Cloud {
    pub scheme: &'static str,
    pub example_endpoint: &'static str,
    /// The storage classes whose objects cannot be read at once.
    pub offline_classes: &'static [&'static str],
    pub build: fn(Setup<'_>) -> Built,
}

pub(crate) const CLOUDS: [Cloud; 3] = [
    Cloud {
        scheme: "s3",
        example_endpoint: "https://s3.eu-west-1.amazonaws.com",
        offline_classes: &["GLACIER", "DEEP_ARCHIVE"],
        build: s3::build,
    },
    Cloud {
        scheme: "gs",
        example_endpoint: "https://storage.googleapis.com",
        offline_classes: &[],
        build: google::build,
    },
    Cloud {
        scheme: "az",
        example_endpoint: "https://ACCOUNT.blob.core.windows.net",
        offline_classes: &["Archive"],
        build: azure::build,
    },
];

/// What a store is built from.
pub(crate) struct Setup<'a> {
    pub location: &'a Location,
    pub bucket: &'a str,
    pub credentials: Source<'a>,
    pub client: Client,
}

impl Setup<'_> {
    fn endpoint(&self) -> String {
        self.client
            .endpoint
            .to_string()
            .trim_end_matches('/')
            .to_owned()
    }
}

/// The library would repeat a write that has landed, and then report that another writer was first.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

fn built(store: object_store::Result<impl CloudStore>) -> Built {
    Ok(Box::new(
        store.map_err(|error| format!("tier_url: {error}"))?,
    ))
}
