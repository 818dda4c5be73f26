//! The configuration of a node as the machine has it: its file, the environment, addresses that resolve.

mod image;

use std::ffi::OsString;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use highwater_cli::text_file::{self, SETTINGS_BYTES_MAX};
use highwater_client::address::{Address, BROKER_PORT};
use highwater_client::file::expand_home;
use highwater_meta::config::cluster::PEER_PORT;
use highwater_meta::config::node::{LISTEN_ALLOWED, OPS_LISTEN_ALLOWED};
use highwater_meta::config::{ConfigError, ConfigFile, NodeConfig};

/// Reads all layers: the file, the environment, and `sets` of the command line. If no file is named,
/// the container image reads the mounted one.
///
/// # Errors
/// A file that cannot be read, a mount that the node would ignore, or what [`NodeConfig::load`] refuses.
pub fn load(file: Option<&Path>, sets: &[(String, String)]) -> Result<NodeConfig, ConfigError> {
    let mount = match file {
        Some(_) => None,
        None => image::ConfigMount::find()?,
    };
    let file = file.or_else(|| mount.as_ref()?.file());
    let file = file.map(read).transpose()?;
    let config = of_layers(file.as_ref(), variables(), sets)?;

    if let Some(mount) = &mount {
        mount.check_is_used(&config)?;
    }
    image::check_volume_is_used(&config)?;
    Ok(config)
}

/// [`NodeConfig::load`], with the default port in a flag's `listen`, and with `~` in paths expanded.
pub(crate) fn of_layers(
    file: Option<&ConfigFile>,
    environment: impl IntoIterator<Item = (String, String)>,
    sets: &[(String, String)],
) -> Result<NodeConfig, ConfigError> {
    let sets = Vec::from_iter(sets.iter().map(|(key, value)| {
        // An invalid address stays as it is, so that the check of its key rejects it.
        let address = plain_address(value, BROKER_PORT)
            .ok()
            .filter(|_| key == "listen");
        (key.clone(), address.unwrap_or_else(|| value.clone()))
    }));
    let mut config = NodeConfig::load(file, environment, &sets)?;
    expand_paths(&mut config).map_err(ConfigError::new)?;
    Ok(config)
}

fn expand_paths(config: &mut NodeConfig) -> Result<(), String> {
    let expand = |path: &Path| expand_home(path).map_err(|why| format!("the path {path:?}: {why}"));
    config.data_dir = expand(&config.data_dir)?;
    let of_node = [
        &mut config.tls_cert_file,
        &mut config.tls_key_file,
        &mut config.tls_ca_file,
        &mut config.tls_key_password_file,
        &mut config.tls_ca_password_file,
        &mut config.tls_crl_file,
        &mut config.peer_key_password_file,
        &mut config.peer_ca_password_file,
        &mut config.peer_crl_file,
        &mut config.peer_cert_file,
        &mut config.peer_key_file,
        &mut config.peer_ca_file,
        &mut config.peer_secret_file,
        &mut config.oauth_keys,
        &mut config.ops_sso_client_secret_file,
        &mut config.kerberos_keytab,
        &mut config.oauth_ca_file,
        &mut config.first_user_file,
        &mut config.audit_log_file,
        &mut config.tier_ca_file,
        &mut config.schema_registry_file,
        &mut config.schema_dir,
        &mut config.mirror_dir,
    ];
    let listeners = config.listener.values_mut();
    let of_listeners = listeners.flat_map(|it| {
        [
            &mut it.tls_cert_file,
            &mut it.tls_key_file,
            &mut it.tls_ca_file,
            &mut it.tls_key_password_file,
            &mut it.tls_ca_password_file,
            &mut it.tls_crl_file,
        ]
    });
    let of_issuers = config
        .issuer
        .values_mut()
        .filter_map(|it| it.get_mut("oauth_keys"));
    for path in of_node.into_iter().chain(of_issuers).chain(of_listeners) {
        *path = expand(Path::new(path))?.to_string_lossy().into_owned();
    }
    Ok(())
}

/// An address in a flag, as `HOST:PORT`. No flag can turn on TLS or SASL, so their schemes are rejected.
fn plain_address(text: &str, default_port: u16) -> Result<String, String> {
    let address = Address::parse(text, default_port)?;
    if address.protocol.is_some_and(|it| it.has_tls || it.has_sasl) {
        return Err("security is set in the node's configuration; write HOST or HOST:PORT".into());
    }
    Ok(address.to_string())
}

/// Parses a flag with the address at which a node listens for other nodes.
pub(crate) fn peer_address(text: &str) -> Result<String, String> {
    plain_address(text, PEER_PORT)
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
    let mut file = ConfigFile::decode(path.to_owned(), &bytes)?;
    // TOML has no line that ends in CR alone.
    file.text = file.text.replace("\r\n", "\n").replace('\r', "\n");
    Ok(file)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_for_the_listener_gets_the_default_port() {
        for text in ["localhost", "PLAINTEXT://localhost"] {
            let config = of_layers(None, [], &[("listen".into(), text.into())]).expect(text);
            assert_eq!(config.listen, "localhost:9092");
        }
    }
}
