//! The configuration of a node as the machine has it: its file, the environment, addresses that resolve.

use std::ffi::OsString;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use highwater_cli::text_file::{self, SETTINGS_BYTES_MAX};
use highwater_meta::config::node::{LISTEN_ALLOWED, OPS_LISTEN_ALLOWED};
use highwater_meta::config::{ConfigError, ConfigFile, NodeConfig};

/// Reads all layers: the file, if one is named, the environment, and `sets` of the command line.
///
/// # Errors
/// A file that cannot be read, or what [`NodeConfig::load`] refuses.
pub fn load(file: Option<&Path>, sets: &[(String, String)]) -> Result<NodeConfig, ConfigError> {
    let file = file.map(read).transpose()?;
    NodeConfig::load(file.as_ref(), variables(), sets)
}

fn read(path: &Path) -> Result<ConfigFile, ConfigError> {
    let shown = path.display();
    if !path.exists() {
        return Err(ConfigError::new(format!(
            "configuration file {shown} does not exist; write one with `highwater config-template > \
             {shown}`"
        )));
    }
    let bytes = text_file::read_bytes(path, SETTINGS_BYTES_MAX).map_err(|error| {
        ConfigError::new(format!(
            "configuration file {shown} cannot be read: {error}"
        ))
    })?;
    ConfigFile::decode(path.to_owned(), bytes)
}

/// The environment, without what is no text.
fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text)
}

/// The address of `listen`.
///
/// # Errors
/// Its host does not resolve.
pub fn listen_address(config: &NodeConfig) -> Result<SocketAddr, ConfigError> {
    resolve(&config.listen).ok_or_else(|| config.refusal("listen", &config.listen, LISTEN_ALLOWED))
}

/// The address of `ops_listen`; `None` when there is to be no endpoint.
///
/// # Errors
/// Its host does not resolve.
pub fn ops_address(config: &NodeConfig) -> Result<Option<SocketAddr>, ConfigError> {
    if config.ops_listen.is_empty() {
        return Ok(None);
    }
    let address = resolve(&config.ops_listen);
    let refusal = || config.refusal("ops_listen", &config.ops_listen, OPS_LISTEN_ALLOWED);
    address.map(Some).ok_or_else(refusal)
}

pub(crate) fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

/// The name of this machine, by which clients reach it unless another one is configured.
#[must_use]
pub fn machine_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "127.0.0.1".to_string(),
        name => name.to_string(),
    }
}

/// A data directory, or the directory in which it would be created.
pub(crate) fn nearest_existing(data_dir: &Path) -> &Path {
    data_dir
        .ancestors()
        .find(|it| it.exists())
        .unwrap_or(Path::new("."))
}
