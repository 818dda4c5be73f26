//! Who is on a connection: its login, its cached verdicts and its quotas.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::TopicId;
use highwater_meta::image::LookupMap;
use highwater_security::Secret;
use highwater_security::authorizer::Subject;
use highwater_security::groups::Groups;
use highwater_security::kerberos;
use highwater_security::quota::Limit;
use highwater_security::sasl::{Failure, LoginError, Mechanism};
use highwater_security::scram::{Credential, Server};
use highwater_security::token::KeyWait;
use highwater_wire::ApiKey;

use crate::base::request::Request;

/// The client of one connection. It moves with it between cores. The default has not logged in.
#[derive(Debug, Default)]
pub struct Caller {
    /// An index into `NodeSecurity::listeners`.
    pub listener: usize,
    /// The console has opened it for one of its users.
    pub is_console: bool,
    pub subject: Option<Arc<Subject>>,
    /// `subject` with only the groups that this generation of the ACLs names.
    pub narrowed: RefCell<Option<(u64, Arc<Subject>)>>,
    /// From then on, only a login is admitted.
    pub valid_until_ns: u64,
    pub mechanism: Option<Mechanism>,
    pub exchange: Exchange,
    /// After SaslHandshake version 0, SASL messages come without Kafka's header.
    pub is_raw: bool,
    /// Its next request waits in the socket, for a login or a quota.
    pub is_deferred: bool,
    pub verdicts: RefCell<Verdicts>,
    pub throttle: Throttle,
    /// The generation of the ACLs at its last ConsumerGroupHeartbeat.
    pub heartbeat_generation: u64,
}

/// How far a SASL exchange is.
#[derive(Debug, Default)]
pub enum Exchange {
    #[default]
    Idle,
    Chosen(Mechanism),
    Scram(Box<Server>),
    Kerberos(Box<kerberos::Server>),
    Verifying,
    Failed(Request, Failure),
    Closed,
}

/// The end of an exchange, or of a step of it on another thread.
#[derive(Debug)]
pub struct Verified {
    pub request: Request,
    /// Who the client claims to be.
    pub user: String,
    pub groups: Groups,
    /// The server's last message.
    pub result: Result<Vec<u8>, LoginError>,
    /// The message is a challenge, and the exchange goes on.
    pub pending: Option<Box<kerberos::Server>>,
    /// There is no result yet: the client's message has to be verified again after this wait.
    pub awaits_keys: Option<(KeyWait, Secret)>,
    /// What a password was checked against.
    pub credential: Option<Credential>,
    pub lifetime_ms: Option<u64>,
}

impl Verified {
    /// It counts as a failure until it gets a result.
    pub fn of(request: Request) -> Verified {
        Verified {
            request,
            user: String::new(),
            groups: Groups::default(),
            result: Err(LoginError::Rejected(String::new())),
            pending: None,
            awaits_keys: None,
            credential: None,
            lifetime_ms: None,
        }
    }
}

/// What a connection remembers for one generation of the ACLs.
#[derive(Debug, Default)]
pub struct Verdicts {
    pub generation: u64,
    /// The topic that was allowed last, and all that were.
    pub last: Option<(TopicId, ApiKey)>,
    pub topics: LookupMap<(TopicId, ApiKey), ()>,
    /// Hashes of the permitted uses that are in the audit log already.
    pub audited: BTreeSet<u64>,
}

/// The quotas of one connection.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Of the quotas from which `limits` and `until_ns` derive.
    pub generation: u64,
    /// By kind of quota, from its first request after the login.
    pub limits: Option<[Option<Limit>; 4]>,
    /// By kind: it has waited for the debt that it found, which a new connection would otherwise evade.
    pub has_queued: [bool; 4],
    pub until_ns: u64,
}
