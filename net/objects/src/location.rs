//! From the settings of a bucket to a store. Nothing here has a default that names a host.

use std::sync::Arc;

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use ureq::Proxy;
use ureq::http::Uri;
use ureq::tls::TlsConfig;

use crate::credentials::{Environment, Source, read_text};
use crate::directory::Directory;
use crate::http::{Http, Route};
use crate::objects::Objects;
use crate::providers::{CLOUDS, Cloud, Setup};
use crate::responses::{Client, Transport, address_of, permits};
use crate::store::{Backend, Store};
use crate::uploads::Pace;

const URLS: &str = "tier_url must be s3://BUCKET[/PREFIX], gs://BUCKET[/PREFIX], az://CONTAINER[/PREFIX] \
                    or file:///DIRECTORY, without keys or a query";
const PROXIES: &str = "tier_proxy must be http(s)://HOST:PORT, or file:PATH of a file that has \
                       http(s)://USER:PASSWORD@HOST:PORT with the login percent-encoded";

/// The settings `tier_*` of these names. An empty one has its default.
#[derive(Clone, Debug, Default)]
pub struct Location {
    pub url: String,
    pub endpoint: String,
    pub region: String,
    pub credentials: String,
    pub addressing: String,
    pub proxy: String,
    pub checksum: String,
    pub kms_key: String,
    pub storage_class: String,
    pub upload_bytes_per_second: u64,
}

impl Location {
    /// Makes no request.
    ///
    /// # Errors
    /// A setting is wrong. The message does not repeat a value that may hold a secret.
    pub fn open(&self, tls: TlsConfig) -> Result<Objects, String> {
        self.open_with(&|name| std::env::var(name).ok(), |route| {
            Arc::new(Http::new(route, tls))
        })
    }

    pub(crate) fn open_with(
        &self,
        environment: Environment<'_>,
        transport: impl FnOnce(Route) -> Arc<dyn Transport>,
    ) -> Result<Objects, String> {
        let (scheme, place) = self.url.split_once("://").ok_or(URLS)?;
        if scheme == "file" && place.starts_with('/') {
            return self.open_directory(place);
        }

        let cloud = CLOUDS
            .iter()
            .find(|cloud| cloud.scheme == scheme)
            .ok_or(URLS)?;
        let (bucket, path) = place.split_once('/').unwrap_or((place, ""));
        if !is_name(bucket) || place.contains(['@', '?', '#']) {
            return Err(URLS.into());
        }
        self.reject_ignored(scheme)?;

        let endpoint = self.endpoint_of(cloud, bucket)?;
        let route = Route {
            endpoint: endpoint.clone(),
            proxy: self.proxy_to(&endpoint)?,
            pace: Pace::new(self.upload_bytes_per_second).map(Arc::new),
        };
        let client = Client {
            transport: transport(route),
            endpoint,
            requests: Arc::default(),
        };

        let credentials = Source {
            name: &self.credentials,
            environment,
        };
        Ok(Objects::new(Store {
            prefix: prefix(path)?,
            storage_class: self.storage_class_in(cloud)?,
            requests: Arc::clone(&client.requests),
            backend: Backend::Cloud((cloud.build)(Setup {
                location: self,
                bucket,
                credentials,
                client,
            })?),
        }))
    }

    fn open_directory(&self, root: &str) -> Result<Objects, String> {
        self.reject_ignored("file")?;

        let directory = Directory {
            root: root.into(),
            pace: Pace::new(self.upload_bytes_per_second),
        };
        // The directory may be mounted later, so it is a prefix of the keys rather than the store's root.
        Ok(Objects::new(Store {
            backend: Backend::Directory(LocalFileSystem::new().with_fsync(true), directory),
            prefix: prefix(root)?,
            storage_class: None,
            requests: Arc::default(),
        }))
    }

    /// An operator who names a key for encryption must not get a store that ignores it.
    fn reject_ignored(&self, scheme: &str) -> Result<(), String> {
        let (is_cloud, is_s3) = (scheme != "file", scheme == "s3");
        for (key, value, applies) in [
            ("tier_endpoint", &self.endpoint, is_cloud),
            ("tier_credentials", &self.credentials, is_cloud),
            ("tier_proxy", &self.proxy, is_cloud),
            ("tier_storage_class", &self.storage_class, is_cloud),
            ("tier_addressing", &self.addressing, is_s3),
            ("tier_checksum", &self.checksum, is_s3),
            ("tier_kms_key", &self.kms_key, is_s3),
        ] {
            if !applies && !value.is_empty() {
                return Err(format!(
                    "{key} does not apply to a tier_url with {scheme}://; remove it"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn is_virtual_hosted(&self) -> Result<bool, String> {
        match &self.addressing[..] {
            "" | "path" => Ok(false),
            "virtual" => Ok(true),
            other => wrong("tier_addressing", other, "path or virtual"),
        }
    }

    fn endpoint_of(&self, cloud: &Cloud, bucket: &str) -> Result<Uri, String> {
        let parse = |text: &str| {
            let example = cloud.example_endpoint;
            let uri = http_uri(text).filter(|_| !text.contains(['@', '?', '#']));
            uri.ok_or_else(|| {
                format!("tier_endpoint must be http(s)://HOST[:PORT], such as {example}")
            })
        };
        let endpoint = parse(&self.endpoint)?;
        if !self.is_virtual_hosted()? {
            return Ok(endpoint);
        }

        if address_of(&endpoint).is_some() {
            return Err("tier_addressing is virtual, so tier_endpoint needs a host name".into());
        }
        parse(&self.endpoint.replacen("://", &format!("://{bucket}."), 1))
    }

    fn proxy_to(&self, endpoint: &Uri) -> Result<Option<Proxy>, String> {
        let url = match self.proxy.strip_prefix("file:") {
            Some(path) => read_text("tier_proxy", path.as_ref())?,
            None if self.proxy.is_empty() => return Ok(None),
            // Settings are shown to operators, and are in debug bundles.
            None if self.proxy.contains('@') => return Err(PROXIES.into()),
            None => self.proxy.clone(),
        };

        if !permits(endpoint, &http_uri(&url).ok_or(PROXIES)?) {
            return Err(
                "tier_proxy is on another machine, but tier_endpoint is on this one".into(),
            );
        }
        Ok(Some(tunnel_through(&url).or(Err(PROXIES))?))
    }

    fn storage_class_in(&self, cloud: &Cloud) -> Result<Option<String>, String> {
        let class = &self.storage_class;
        if class.is_empty() {
            return Ok(None);
        }

        if !is_name(class)
            || cloud
                .offline_classes
                .iter()
                .any(|it| it.eq_ignore_ascii_case(class))
        {
            return wrong(
                "tier_storage_class",
                class,
                "a class whose objects can be read at once",
            );
        }
        Ok(Some(class.clone()))
    }
}

/// Plain HTTP uses `CONNECT` too. A proxy that forwards requests could respond from its cache, and its own
/// errors would pass for the store's.
fn tunnel_through(url: &str) -> Result<Proxy, ureq::Error> {
    let given = Proxy::new(url)?;
    let mut proxy = Proxy::builder(given.protocol())
        .host(given.host())
        .port(given.port())
        .force_tunnel(true);

    if let Some(username) = given.username() {
        proxy = proxy.username(username);
    }
    if let Some(password) = given.password() {
        proxy = proxy.password(password);
    }
    proxy.build()
}

pub(crate) fn wrong<T>(key: &str, value: &str, allowed: &str) -> Result<T, String> {
    Err(format!("{key} is {value:?}; allowed is {allowed}"))
}

pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

fn http_uri(text: &str) -> Option<Uri> {
    let uri = text.parse::<Uri>().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    // The parser takes an invalid port for none.
    let has_valid_port = uri.port().is_some() || uri.authority()?.as_str().ends_with(host);
    (matches!(uri.scheme_str(), Some("http" | "https")) && has_valid_port).then_some(uri)
}

fn prefix(path: &str) -> Result<Path, String> {
    Path::parse(path).map_err(|error| format!("tier_url: {error}"))
}
