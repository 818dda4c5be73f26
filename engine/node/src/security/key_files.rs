//! The files of each port that has TLS.

use std::path::PathBuf;

use highwater_meta::config::NodeConfig;
use highwater_tls::TlsPolicy;
use highwater_tls::keys::{ClientAuth, KeyFiles};

use super::path_of;

fn path_if_set(config: &NodeConfig, key: &str, value: &str) -> Option<PathBuf> {
    (!value.is_empty()).then(|| path_of(config, key, value))
}

fn policy(config: &NodeConfig) -> TlsPolicy {
    TlsPolicy {
        requires_1_3: config.tls_min_version.ends_with("1.3"),
        cipher_suites: config.tls_cipher_suites.clone(),
    }
}

/// A listener's own files replace those of the node.
fn of_listener(config: &NodeConfig, name: &str) -> KeyFiles {
    // Not from `listeners()`, which fills in the node's paths: those are relative to another key's origin.
    let own = config.listener.get(name).cloned().unwrap_or_default();
    let path = |key: &str, own: &str, shared: &str| {
        path_if_set(config, &format!("listener.{name}.{key}"), own)
            .or_else(|| path_if_set(config, key, shared))
    };
    KeyFiles {
        chain: path("tls_cert_file", &own.tls_cert_file, &config.tls_cert_file).unwrap_or_default(),
        key: path("tls_key_file", &own.tls_key_file, &config.tls_key_file).unwrap_or_default(),
        authorities: path("tls_ca_file", &own.tls_ca_file, &config.tls_ca_file).unwrap_or_default(),
        revocations: path("tls_crl_file", &own.tls_crl_file, &config.tls_crl_file),
        key_password: path(
            "tls_key_password_file",
            &own.tls_key_password_file,
            &config.tls_key_password_file,
        ),
        authorities_password: path(
            "tls_ca_password_file",
            &own.tls_ca_password_file,
            &config.tls_ca_password_file,
        ),
        client_auth: match &own.client_auth[..] {
            "required" => ClientAuth::Required,
            "requested" => ClientAuth::Requested,
            _ => ClientAuth::None,
        },
        policy: policy(config),
    }
}

fn of_peers(config: &NodeConfig) -> KeyFiles {
    let path = |key, value: &str| path_if_set(config, key, value);
    KeyFiles {
        chain: path("peer_cert_file", &config.peer_cert_file).unwrap_or_default(),
        key: path("peer_key_file", &config.peer_key_file).unwrap_or_default(),
        authorities: path("peer_ca_file", &config.peer_ca_file).unwrap_or_default(),
        revocations: path("peer_crl_file", &config.peer_crl_file),
        key_password: path("peer_key_password_file", &config.peer_key_password_file),
        authorities_password: path("peer_ca_password_file", &config.peer_ca_password_file),
        client_auth: ClientAuth::Nodes,
        policy: policy(config),
    }
}

/// By listener. The endpoint is `ops`, and the port for nodes is `peers`.
pub(super) fn of(config: &NodeConfig) -> Vec<(&str, KeyFiles)> {
    let listeners = config.listeners().filter(|(_, it)| it.protocol().has_tls);
    let peers = (config.peer_tls != "off").then(|| ("peers", of_peers(config)));
    listeners
        .map(|(name, _)| name)
        .chain(config.ops_tls.then_some("ops"))
        .map(|name| (name, of_listener(config, name)))
        .chain(peers)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use highwater_meta::config::Origin;
    use highwater_meta::config::listeners::ListenerSettings;

    use super::*;

    #[test]
    fn a_relative_path_starts_at_the_file_that_names_it() {
        let listener = ListenerSettings {
            protocol: "SSL".into(),
            tls_key_file: "own.key".into(),
            ..Default::default()
        };
        let mut config = NodeConfig {
            tls_cert_file: "node.pem".into(),
            tls_key_file: "node.key".into(),
            listener: [("SECURE".into(), listener)].into(),
            ops_tls: true,
            ..NodeConfig::load(None, [], &[]).expect("valid")
        };
        for key in ["tls_cert_file", "tls_key_file"] {
            config
                .origins
                .insert(key.into(), Origin::File("/etc/highwater.toml".into()));
        }
        let [("SECURE", secure), ("ops", ops)] = &of(&config)[..] else {
            panic!("two ports have TLS");
        };
        assert_eq!(secure.chain, Path::new("/etc/node.pem"));
        assert_eq!(secure.key, Path::new("own.key"));
        assert_eq!(ops.key, Path::new("/etc/node.key"));
    }
}
