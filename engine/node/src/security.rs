//! Loads a node's certificates, secrets and keys, and hands them to the reactor, the shards and the
//! endpoint.

mod audit_log;
mod authority;
mod groups_claim;
pub mod init;
mod kerberos;
mod key_files;
mod placement;
pub(crate) mod private_files;
mod reload;
mod sso;
mod token_keys;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_broker::identity::{KerberosService, Listener, NodeSecurity};
use highwater_cli::text_file::SETTINGS_BYTES_MAX;
use highwater_console::SsoSettings;
use highwater_meta::config::{Advertise, NodeConfig, OpsLogin, Origin};
use highwater_ops::access::OpsSecurity;
use highwater_ops::login_health::LoginHealth;
use highwater_reactor::{ListenerSecurity, PeerSecurity, PeerStep, TransportSecurity, now};
use highwater_security::Secret;
use highwater_security::sasl::{Mechanism, Protocol};
use highwater_security::token::Issuers;
use highwater_security::users::User;
use highwater_tls::certificate::Certificate;
use highwater_tls::keys::Keys;
use highwater_tls::pem::Pem;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::configuration;

/// What the settings name, read and checked.
#[derive(Clone)]
pub(crate) struct Material {
    /// By listener. The endpoint is `ops`, and the port for nodes is `peers`.
    certificates: BTreeMap<String, Arc<Keys>>,
    pub peers: Option<Arc<PeerSecurity>>,
    tokens: Arc<Issuers>,
    sso: Option<Arc<SsoSettings>>,
    kerberos: Option<Arc<KerberosService>>,
    login_health: Arc<LoginHealth>,
    first_user: Option<User>,
}

fn now_s() -> i64 {
    now().wall_ms / 1000
}

/// A relative path in a configuration file starts at that file's directory.
pub(crate) fn path_of(config: &NodeConfig, key: &str, value: &str) -> PathBuf {
    match config.origins.get(key) {
        Some(Origin::File(file)) => file.with_file_name("").join(value),
        Some(_) | None => value.into(),
    }
}

fn read(config: &NodeConfig, key: &str, value: &str) -> Result<Secret, String> {
    highwater_cli::text_file::read(&path_of(config, key, value), SETTINGS_BYTES_MAX)
        .map(Secret::new)
        .map_err(|why| format!("{key}: {why}"))
}

fn read_secrets(config: &NodeConfig) -> Result<Vec<Secret>, String> {
    let text = read(config, "peer_secret_file", &config.peer_secret_file)?;
    let words = text
        .expose()
        .split(u8::is_ascii_whitespace)
        .filter(|it| !it.is_empty());
    let secrets = Option::<Vec<_>>::from_iter(words.map(|it| {
        STANDARD
            .decode(it)
            .ok()
            .filter(|it| it.len() == 32)
            .map(Secret::new)
    }));
    secrets.filter(|it| (1..=4).contains(&it.len())).ok_or(
        "peer_secret_file must have 1 to 4 lines, each from `openssl rand -base64 32`".into(),
    )
}

fn read_first_user(config: &NodeConfig) -> Result<User, String> {
    #[derive(serde::Deserialize)]
    struct Login {
        name: String,
        password: String,
    }
    let text = read(config, "first_user_file", &config.first_user_file)?;
    let with_password = || {
        let login: Login = serde_json::from_slice(text.expose()).ok()?;
        (!login.name.is_empty() && !login.password.is_empty()).then(|| User {
            name: login.name,
            credentials: init::credentials_of(&login.password),
        })
    };
    // The parser's error could quote a key.
    serde_json::from_slice(text.expose())
        .ok()
        .or_else(with_password)
        .ok_or(format!(
            "first_user_file {} is not as `highwater security init` wrote it, and no JSON object \
             with a name and a password",
            config.first_user_file
        ))
}

pub(crate) fn is_public(address: &str) -> bool {
    configuration::resolve(address).is_some_and(|it| !it.ip().to_canonical().is_loopback())
}

/// The ports beyond loopback that need no credentials.
pub(crate) fn open_ports(config: &NodeConfig) -> Vec<String> {
    let listeners = config
        .listeners()
        .filter(|it| it.1.is_open())
        .map(|it| (it.0, it.1.address));
    let ops = (!config.closes_endpoint()).then(|| ("ops_listen", config.ops_listen.clone()));
    let peers = highwater_meta::config::cluster::peer_address(&config.peer_address)
        .filter(|_| config.peer_tls != "require")
        .map(|it| ("peer_address", it));
    listeners
        .chain(ops)
        .chain(peers)
        .filter(|it| is_public(&it.1))
        .map(|(name, address)| format!("{name} at {address}"))
        .collect()
}

/// The listeners that offer PLAIN or OAUTHBEARER without TLS, each with that mechanism's name.
pub(crate) fn cleartext_listeners(config: &NodeConfig) -> Vec<(&str, &'static str)> {
    let mut found = Vec::new();
    for (name, listener) in config.listeners().filter(|(_, it)| !it.protocol().has_tls) {
        for mechanism in listener.mechanisms(config).unwrap_or_default() {
            if let Mechanism::Plain | Mechanism::OauthBearer = mechanism {
                found.push((name, mechanism.name()));
            }
        }
    }
    found
}

/// The keys of the prefixes that let an issuer's tokens name the users of another source.
pub(crate) fn shared_prefixes(config: &NodeConfig) -> Vec<String> {
    let issuers = config.issuers();
    let is_shared = |prefix: &str| {
        prefix.is_empty()
            || issuers
                .iter()
                .filter(|it| it.rules.prefix == prefix)
                .count()
                > 1
    };
    issuers
        .iter()
        .filter(|issuer| is_shared(&issuer.rules.prefix))
        .map(|issuer| issuer.key("oauth_principal_prefix"))
        .collect()
}

fn warn_about_exposure(config: &NodeConfig, open_ports: &[String]) {
    for port in open_ports {
        tracing::warn!(
            port,
            "anyone who reaches this port can use it without credentials; see docs/security.md"
        );
    }
    if config.closes_endpoint() && !config.ops_tls && is_public(&config.ops_listen) {
        tracing::warn!(
            "ops_listen needs a login and has no TLS, so other hosts get only the status of health checks; \
             set ops_tls, or open the metrics with ops_login = false"
        );
    }
    for (listener, mechanism) in cleartext_listeners(config) {
        tracing::warn!(
            listener,
            "{mechanism} without TLS sends credentials in the clear; let only a proxy that ends TLS reach \
             this port"
        );
    }
    for key in shared_prefixes(config) {
        tracing::warn!(
            key,
            "this prefix is empty or shared, so a token has the rights of any other user with its name"
        );
    }
}

impl Material {
    /// It uses neither the network nor the data directory.
    pub fn load(config: &NodeConfig) -> Result<Material, String> {
        if config.ops_login == OpsLogin::Required
            && !config.ops_tls
            && is_public(&config.ops_listen)
        {
            return Err(
                "ops_login would send passwords in the clear; set ops_tls, or listen on loopback"
                    .into(),
            );
        }
        let mut certificates = BTreeMap::new();
        for (name, files) in key_files::of(config) {
            certificates.insert(
                name.to_owned(),
                Arc::new(
                    Keys::load(files, now_s()).map_err(|why| format!("TLS of {name}: {why}"))?,
                ),
            );
        }
        let step = match &config.peer_tls[..] {
            "accept" => PeerStep::Accept,
            "dial" => PeerStep::Dial,
            _ => PeerStep::Require,
        };
        let peers = match certificates.get("peers") {
            Some(keys) => Some(Arc::new(PeerSecurity::new(
                step,
                Arc::clone(keys),
                read_secrets(config)?,
            ))),
            None => None,
        };
        let tokens = Arc::new(token_keys::issuers(config)?);
        let sso = sso::settings(config)?.map(Arc::new);
        let first_user = (!config.first_user_file.is_empty())
            .then(|| read_first_user(config))
            .transpose()?;
        if let Some(User { name, .. }) = &first_user {
            tokens
                .check_user(name, "")
                .map_err(|why| format!("first_user_file names {name:?}, but {why}"))?;
        }
        Ok(Material {
            certificates,
            peers,
            tokens,
            sso,
            kerberos: kerberos::load(config)?,
            login_health: Arc::default(),
            first_user,
        })
    }

    /// Checks that a certificate may name this user.
    pub fn check_user(&self, user: &str) -> Result<(), &'static str> {
        self.tokens.check_user(user, "")
    }

    /// The days until the first certificate or trusted CA expires.
    pub fn days_left(&self) -> Option<i64> {
        self.certificates
            .values()
            .map(|it| it.current())
            .flat_map(|it| it.authorities_expire_s.into_iter().chain([it.expires_s]))
            .map(|at_s| (at_s - now_s()) / 86_400)
            .min()
    }

    /// The first certificate of a client's chain, if this listener would accept it.
    pub fn verify_client(&self, listener: &str, chain: &Pem) -> Result<Certificate, String> {
        let keys = self.certificates.get(listener).ok_or("it has no TLS")?;
        keys.current().verify_client(chain, now_s())
    }

    /// `None` without `ops_tls`.
    pub fn endpoint_keys(&self) -> Option<Arc<Keys>> {
        self.certificates.get("ops").cloned()
    }

    /// The node that the certificate for peers names.
    pub fn certified_node(&self) -> Option<i32> {
        Some(
            self.peers
                .as_ref()?
                .keys
                .current()
                .certificate
                .node
                .as_ref()?
                .1,
        )
    }

    /// For a member of a cluster, whose id is known.
    pub fn check_member(&self, config: &NodeConfig) -> Result<(), String> {
        match self.certified_node().filter(|it| *it != config.node_id) {
            Some(node) => Err(format!(
                "peer_cert_file is for node {node}, but this is node {}",
                config.node_id
            )),
            None if config.authorization_mode == "enforce" && config.peer_tls != "require" => Err(
                "authorization_mode = \"enforce\" needs peer_tls = \"require\" in a cluster".into(),
            ),
            None => Ok(()),
        }
    }

    fn warn_about_unlisted_authorities(&self) {
        for (listener, keys) in &self.certificates {
            for ca in keys
                .current()
                .revocations()
                .iter()
                .flat_map(|it| &it.unlisted)
            {
                tracing::warn!(
                    listener,
                    ca,
                    "a trusted CA has no revocation list, so it revokes nothing; add its list to the file"
                );
            }
        }
    }

    /// Starts the audit log and the reloading. `bound` has the address of each listener.
    pub fn start(self, config: &mut NodeConfig, bound: &[SocketAddr]) -> Result<Started, String> {
        if !self.certificates.is_empty() || config.listeners().any(|it| !it.1.is_open()) {
            turn_core_dumps_off()?;
        }
        let open = open_ports(config);
        warn_about_exposure(config, &open);
        self.warn_about_unlisted_authorities();
        let mut transport = TransportSecurity {
            listeners: BTreeMap::new(),
            peers: self.peers.clone(),
            pending_max: config.logins_pending_max,
            pending_per_address_max: config.logins_pending_per_address_max,
        };
        let mut listeners = self.listeners(config, bound, &mut transport);
        let addresses = || {
            listeners
                .iter()
                .filter_map(|it| Some((&it.name, it.advertised.as_ref()?)))
        };
        config.advertised_listeners = Vec::from_iter(
            addresses().map(|(name, (host, port))| format!("{name}://{}", join(host, *port))),
        )
        .join(",");
        let hosts = addresses()
            .map(|it| it.1.0.clone())
            .chain(sso::host(config));
        let audit = Some(audit_log::start(config)?);
        let ops = OpsSecurity {
            tls: self.endpoint_keys(),
            super_users: config.super_users.clone(),
            tokens: Arc::clone(&self.tokens),
            login_health: Arc::clone(&self.login_health),
            audit: audit.clone(),
            certificates: self.certificates.clone().into_iter().collect(),
            open_listeners: open.len(),
            failing_reloads: reload::start(config, &self)?,
            ..crate::ops::security_of(config, hosts)
        };
        let advertised = listeners[0]
            .advertised
            .take()
            .expect("every listener has an address");

        let node = NodeSecurity {
            listeners,
            secret: Secret::random(),
            certificate_rules: config.certificate_rules().map_err(|it| it.to_string())?,
            tokens: self.tokens,
            kerberos: self.kerberos,
            login_health: self.login_health,
            first_user: self.first_user,
            audit,
        };
        Ok(Started {
            transport,
            node,
            ops,
            advertised,
            sso: self.sso,
        })
    }

    fn listeners(
        &self,
        config: &NodeConfig,
        bound: &[SocketAddr],
        transport: &mut TransportSecurity,
    ) -> Vec<Listener> {
        config
            .listeners()
            .zip(bound)
            .enumerate()
            .map(|(socket, ((name, it), &address))| {
                let Protocol { has_tls, has_sasl } = it.protocol();
                // The ports of single cores follow the only listener, and are protected like it.
                let last = socket
                    + if config.advertise == Advertise::Core {
                        config.direct_cores_max.min(CORES_MAX)
                    } else {
                        0
                    };
                for socket in (socket..=last).filter(|_| has_tls || has_sasl) {
                    transport.listeners.insert(
                        socket,
                        ListenerSecurity {
                            keys: self.certificates.get(name).cloned(),
                            needs_login: has_sasl,
                        },
                    );
                }
                if !config.listener.is_empty() {
                    tracing::info!(name, %address, protocol = it.protocol, "listener");
                }
                let advertised =
                    Some(it.advertised_address(address, &configuration::machine_name()));
                Listener {
                    name: name.into(),
                    mechanisms: it
                        .mechanisms(config)
                        .expect("the configuration was checked"),
                    advertised,
                }
            })
            .collect()
    }
}

/// The most that `cores` allows.
const CORES_MAX: usize = 1024;

/// The shares of the reactor, the shards and the endpoint.
pub(crate) struct Started {
    pub transport: TransportSecurity,
    pub node: NodeSecurity,
    pub ops: OpsSecurity,
    pub sso: Option<Arc<SsoSettings>>,
    /// Of the first listener.
    pub advertised: (String, u16),
}

fn join(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn turn_core_dumps_off() -> Result<(), String> {
    // A panic aborts, and a core dump would have keys and passwords.
    let none = Rlimit {
        current: Some(0),
        maximum: getrlimit(Resource::Core).maximum,
    };
    setrlimit(Resource::Core, none).map_err(|error| format!("cannot turn core dumps off: {error}"))
}
