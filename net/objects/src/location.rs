//! From the settings of a bucket to a store. Nothing here has a default that names a host.

use std::sync::Arc;

use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;
use object_store::client::HttpConnector;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use ureq::http::Uri;
use ureq::tls::TlsConfig;

use crate::credentials::{self, Environment};
use crate::http::Http;
use crate::store::Objects;

const URLS: &str =
    "tier_url must be s3://BUCKET[/PREFIX] or file:///DIRECTORY, without keys or a query";
const ENDPOINTS: &str =
    "tier_endpoint must be http(s)://HOST[:PORT], such as https://s3.eu-west-1.amazonaws.com";

/// The settings `tier_*` of these names.
#[derive(Clone, Debug, Default)]
pub struct Location {
    pub url: String,
    pub endpoint: String,
    pub region: String,
    pub credentials: String,
}

impl Location {
    /// Makes no request.
    ///
    /// # Errors
    /// A setting is wrong. The message does not repeat a value that may hold a secret.
    pub fn open(&self, tls: TlsConfig) -> Result<Objects, String> {
        self.open_with(&|name| std::env::var(name).ok(), |endpoint| {
            Http::new(endpoint, tls)
        })
    }

    fn open_directory(&self, directory: &str) -> Result<Objects, String> {
        if !(self.endpoint.is_empty() && self.credentials.is_empty()) {
            return Err(
                "tier_url is a directory, which takes no tier_endpoint or tier_credentials".into(),
            );
        }
        // The directory may be mounted later, so it is a prefix of the keys rather than the store's root.
        let store = LocalFileSystem::new().with_fsync(true);
        Ok(Objects::new(
            Arc::new(store),
            prefix(directory)?,
            Some(directory.into()),
        ))
    }

    pub(crate) fn open_with<C: HttpConnector>(
        &self,
        environment: Environment<'_>,
        connector: impl FnOnce(&Uri) -> C,
    ) -> Result<Objects, String> {
        if let Some(directory) = self
            .url
            .strip_prefix("file://")
            .filter(|it| it.starts_with('/'))
        {
            return self.open_directory(directory);
        }
        let is_name = |it: &str| {
            !it.is_empty()
                && it
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
        };
        let place = self
            .url
            .strip_prefix("s3://")
            .filter(|it| !it.contains(['@', '?', '#']));
        let (bucket, path) = place
            .map(|it| it.split_once('/').unwrap_or((it, "")))
            .filter(|(bucket, _)| is_name(bucket))
            .ok_or(URLS)?;
        let endpoint = self
            .endpoint
            .parse::<Uri>()
            .ok()
            .filter(|it| {
                matches!(it.scheme_str(), Some("http" | "https"))
                    && !self.endpoint.contains(['@', '?', '#'])
            })
            .ok_or(ENDPOINTS)?;
        if !is_name(&self.region) {
            return Err(format!(
                "tier_region is {:?}; allowed is a name such as eu-west-1",
                self.region
            ));
        }
        let builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&self.region)
            .with_endpoint(&self.endpoint)
            .with_allow_http(true)
            .with_disable_bulk_delete(true)
            // The leader has to see every unknown outcome.
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            });
        let store = credentials::apply(builder, &self.credentials, environment)?
            .with_http_connector(connector(&endpoint))
            .build();
        Ok(Objects::new(
            Arc::new(store.map_err(|error| format!("tier_url: {error}"))?),
            prefix(path)?,
            None,
        ))
    }
}

fn prefix(path: &str) -> Result<Path, String> {
    Path::parse(path).map_err(|error| format!("tier_url: {error}"))
}
