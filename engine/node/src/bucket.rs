//! Opens the node's bucket, and connects its threads to the cores.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_broker::message::Message;
use highwater_meta::config::NodeConfig;
use highwater_objects::{Buckets, Deliver, Location, Objects, Threads};
use highwater_tiering::TierError;
use highwater_tiering::host::Runner;
use highwater_tls::pem::Pem;

use crate::boot::BootError;
use crate::ops::Shards;

/// Startup waits no longer for the probe. Otherwise the first write repeats it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) fn open(config: &NodeConfig) -> Result<Objects, String> {
    let location = Location {
        url: config.tier_url.clone(),
        endpoint: config.tier_endpoint.clone(),
        region: config.tier_region.clone(),
        credentials: config.tier_credentials.clone(),
        addressing: config.tier_addressing.clone(),
        proxy: config.tier_proxy.clone(),
        checksum: config.tier_checksum.clone(),
        kms_key: config.tier_kms_key.clone(),
        storage_class: config.tier_storage_class.clone(),
        upload_bytes_per_second: config.tier_upload_bytes_per_second,
    };
    open_at(location, &config.tier_ca_file)
}

/// A `[bucket.NAME]` inherits only the region, so the node's own keys never go to another store.
pub(crate) fn open_named(config: &NodeConfig, name: &str) -> Result<Objects, BootError> {
    let table = &config.bucket[name];
    let get = |key: &str| table.get(key).cloned().unwrap_or_default();
    let location = Location {
        url: get("tier_url"),
        endpoint: get("tier_endpoint"),
        region: table
            .get("tier_region")
            .unwrap_or(&config.tier_region)
            .clone(),
        credentials: get("tier_credentials"),
        addressing: get("tier_addressing"),
        proxy: get("tier_proxy"),
        ..Location::default()
    };
    open_at(location, &get("tier_ca_file"))
        .map_err(|why| BootError(format!("[bucket.{name}]: {why}")))
}

fn open_at(location: Location, ca_file: &str) -> Result<Objects, String> {
    let trusted = Some(ca_file)
        .filter(|it| !it.is_empty())
        .map(Pem::read)
        .transpose()?;
    let tls = if location.endpoint.is_empty() {
        Default::default()
    } else {
        highwater_cli::http::tls_config(trusted.as_ref())?
    };
    location.open(tls)
}

/// Runs requests to the bucket on this thread, and abandons them after `timeout`.
pub(crate) fn within<T>(
    timeout: Duration,
    requests: impl Future<Output = Result<T, TierError>>,
) -> Result<T, TierError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(|error| TierError::Unavailable(error.to_string()))?;
    let result = runtime.block_on(async { tokio::time::timeout(timeout, requests).await });
    runtime.shutdown_background();
    result.unwrap_or_else(|_| {
        Err(TierError::Unavailable(format!(
            "no response within {timeout:?}"
        )))
    })
}

fn open_probed(config: &NodeConfig) -> Result<Objects, BootError> {
    let objects = open(config).map_err(BootError)?;
    match within(PROBE_TIMEOUT, objects.probe()) {
        Err(error @ TierError::Unconditional) => return Err(BootError::of(error)),
        Err(error) => {
            tracing::warn!(%error, "starting without the bucket; it is used once it responds")
        }
        Ok(()) => {}
    }
    Ok(objects)
}

/// `None` without any bucket. `shards` is set once the cores run.
pub(crate) fn start(
    config: &NodeConfig,
    cores: usize,
    shards: Arc<OnceLock<Shards>>,
) -> Result<Option<Arc<dyn Runner>>, BootError> {
    if !config.has_buckets() {
        return Ok(None);
    }
    let buckets = Buckets {
        own: (!config.tier_url.is_empty())
            .then(|| open_probed(config))
            .transpose()?,
        others: config
            .bucket
            .keys()
            .map(|name| open_named(config, name))
            .collect::<Result<_, _>>()?,
    };

    let deliver: Deliver = Arc::new(move |core, done| {
        match shards
            .wait()
            .post
            .send(core, Message::Bucket(done))
            .err()?
            .0
        {
            Message::Bucket(done) => Some(done),
            _ => unreachable!("a full mailbox returns the message"),
        }
    });
    let threads = Threads::start(buckets, cores, highwater_reactor::lower_priority, &deliver)
        .map_err(BootError::of)?;
    Ok(Some(Arc::new(threads)))
}
