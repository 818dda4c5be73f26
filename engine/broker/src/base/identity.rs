//! What every shard knows of its node, and how clients see it: as one broker, or a broker a core.

use std::sync::Arc;

use highwater_base::allowance::Total;
use highwater_base::spare_memory::SpareMemory;
use highwater_base::{ClusterId, CoreId};
use highwater_meta::config::listeners::PLAINTEXT;
use highwater_meta::config::{Advertise, NodeConfig};
use highwater_ops::login_health::LoginHealth;
use highwater_port::VolumeGauge;
use highwater_security::Secret;
use highwater_security::audit::AuditLog;
use highwater_security::kerberos::Acceptor;
use highwater_security::kerberos_rules::KerberosRules;
use highwater_security::principal_rules::CertificateRules;
use highwater_security::sasl::Mechanism;
use highwater_security::token::Issuers;
use highwater_security::users::User;

/// What every shard of a node knows of the node.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    pub cluster_id: ClusterId,
    pub config: Arc<NodeConfig>,
    /// Host and port that clients get.
    pub advertised: (String, u16),
    pub cores: usize,
    /// Size of the volume that the data directory is on.
    pub volume: VolumeGauge,
    pub security: Arc<NodeSecurity>,
    /// `None` without any bucket.
    pub bucket: Option<Arc<dyn highwater_tiering::host::Runner>>,
    /// `None` where no thread can make blocking calls, as in a simulation.
    pub directory: Option<Arc<dyn crate::base::erasure::DirectoryRunner>>,
    /// How much state of clients all cores hold.
    pub client_state: crate::base::client_state::Totals,
    pub store_totals: StoreTotals,
    pub log_levels: Arc<highwater_meta::config::log_level::LogLevels>,
    /// The copier's thread sleeps until this is set.
    pub has_mirrors: Arc<std::sync::OnceLock<()>>,
}

/// The counters that the stores of a node's cores share.
#[derive(Clone, Debug, Default)]
pub struct StoreTotals {
    /// The disk space for acknowledged records whose files do not exist yet.
    pub owed_bytes: Total,
    /// The bytes of large appends on their way to the disk.
    pub writing_bytes: Total,
    pub spare_memory: SpareMemory,
}

/// A broker as clients see it: the node, or in direct mode one of its cores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedBroker {
    pub id: i32,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl NodeIdentity {
    fn direct_cores(&self) -> usize {
        self.cores.min(self.config.direct_cores_max).max(1)
    }

    /// The brokers that clients see.
    #[must_use]
    pub fn brokers(&self) -> Vec<AdvertisedBroker> {
        let (host, port) = &self.advertised;
        match self.config.advertise {
            Advertise::Node => vec![AdvertisedBroker {
                id: self.config.node_id,
                host: host.clone(),
                port: *port,
                rack: None,
            }],
            Advertise::Core => (0..self.direct_cores())
                .map(|core| AdvertisedBroker {
                    id: self.broker_of(CoreId(core as u16)),
                    host: host.clone(),
                    port: port.saturating_add(1 + core as u16),
                    rack: None,
                })
                .collect(),
        }
    }

    /// The broker id that leads the partitions of a core.
    #[must_use]
    pub fn broker_of(&self, core: CoreId) -> i32 {
        match self.config.advertise {
            Advertise::Node => self.config.node_id,
            Advertise::Core => {
                let shown = usize::from(core.0) % self.direct_cores();
                self.config.node_id * 1000 + shown as i32
            }
        }
    }

    /// The broker that clients send administrative requests to; any takes them.
    #[must_use]
    pub fn controller_id(&self) -> i32 {
        self.broker_of(CoreId(0))
    }
}

/// One listener for clients.
#[derive(Clone, Debug)]
pub struct Listener {
    pub name: String,
    /// Empty without SASL.
    pub mechanisms: Vec<Mechanism>,
    /// `None` for the first listener, whose address is the node's.
    pub advertised: Option<(String, u16)>,
}

/// What a login with GSSAPI needs.
#[derive(Debug)]
pub struct KerberosService {
    pub acceptor: Box<dyn Acceptor>,
    pub rules: KerberosRules,
    /// The operator has chosen the rules, so a ticket may name a user who has a password.
    pub shares_names: bool,
}

/// What a node has loaded at its start. The default is one open listener.
#[derive(Clone, Debug)]
pub struct NodeSecurity {
    /// In the order of `ConnectionInfo::listener`.
    pub listeners: Vec<Listener>,
    /// Nonces derive from it.
    pub secret: Secret,
    pub certificate_rules: CertificateRules,
    pub tokens: Arc<Issuers>,
    pub kerberos: Option<Arc<KerberosService>>,
    pub login_health: Arc<LoginHealth>,
    pub first_user: Option<User>,
    pub audit: Option<Arc<dyn AuditLog>>,
}

impl Default for NodeSecurity {
    fn default() -> NodeSecurity {
        let listener = Listener {
            name: PLAINTEXT.into(),
            mechanisms: Vec::new(),
            advertised: None,
        };
        NodeSecurity {
            listeners: vec![listener],
            secret: Secret::default(),
            certificate_rules: CertificateRules::default(),
            tokens: Arc::default(),
            kerberos: None,
            login_health: Arc::default(),
            first_user: None,
            audit: None,
        }
    }
}
