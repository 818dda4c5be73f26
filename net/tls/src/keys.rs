//! The certificate, key and trusted CAs of a listener. They follow their files.
//!
//! The identity, the trust file and the revocation file reload independently, so that a broken one does not
//! delay a revocation or the removal of a CA.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use highwater_base::mutants::mutant;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::SingleCertAndKey;

use crate::certificate::Certificate;
use crate::client_verifier::ClientVerifier;
use crate::key_store::KeyStore;
use crate::pem::Pem;
use crate::revocation::Revocations;
use crate::session::Side;
use crate::trust::{Approval, RevocationFile, Trust};
use crate::{ClientTls, Session, TlsPolicy};

/// The DNS name in the certificate of every node. Its subject tells which node it is.
pub const NODE_NAME: &str = "node.highwater.invalid";

/// Who connects, and whether with a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ClientAuth {
    #[default]
    None,
    Requested,
    Required,
    /// Other nodes: certificates and TLS 1.3 are required.
    Nodes,
}

/// Where the keys are.
#[derive(Clone, Debug, Default)]
pub struct KeyFiles {
    pub chain: PathBuf,
    pub key: PathBuf,
    /// Not read with [`ClientAuth::None`].
    pub authorities: PathBuf,
    pub client_auth: ClientAuth,
    pub revocations: Option<PathBuf>,
    pub key_password: Option<PathBuf>,
    pub authorities_password: Option<PathBuf>,
    pub policy: TlsPolicy,
}

/// A store and the file with its password, or why one of them cannot be read.
type Protected = Result<(KeyStore, KeyStore), String>;

#[derive(Clone, Debug, PartialEq)]
struct Contents {
    chain: Protected,
    key: Protected,
    authorities: Option<Protected>,
    revocations: RevocationFile,
}

/// What a port presents.
#[derive(Clone, Debug)]
struct Identity {
    chain: Pem,
    key: Pem,
    certificate: Certificate,
}

/// When the first certificate of a file expires.
fn expiry_s(file: &Pem) -> Option<i64> {
    let all = file.certificates().ok()?;
    all.iter()
        .filter_map(|it| Some(*Certificate::parse(it)?.validity.end()))
        .min()
}

/// Of the first certificate in a file.
fn lifetime_s(file: &Pem) -> Option<i64> {
    let validity = Certificate::parse(file.certificates().ok()?.first()?)?.validity;
    Some(validity.end().saturating_sub(*validity.start()))
}

impl KeyFiles {
    fn read(&self) -> Contents {
        let read = |store: &PathBuf, password: &Option<PathBuf>| {
            let password = password.as_ref().map(KeyStore::read).transpose()?;
            Ok((KeyStore::read(store)?, password.unwrap_or_default()))
        };
        let verifies = self.client_auth != ClientAuth::None;
        Contents {
            chain: read(&self.chain, &self.key_password),
            key: read(&self.key, &self.key_password),
            authorities: verifies.then(|| read(&self.authorities, &self.authorities_password)),
            revocations: self
                .revocations
                .as_ref()
                .filter(|_| verifies)
                .map(KeyStore::read),
        }
    }

    /// The password is the first line of its file, as for `openssl`.
    fn open(&self, files: &Protected, kind: &str) -> Result<Pem, String> {
        let (store, password) = files.as_ref()?;
        let prefix = if self.client_auth == ClientAuth::Nodes {
            "peer"
        } else {
            "tls"
        };
        let setting = format!("{prefix}_{kind}_password_file");
        let text = password
            .text()
            .map_err(|why| format!("{setting}: {password:?}: {why}"))?;
        let line = text.split(['\r', '\n']).next().unwrap_or_default();
        store.open(line.as_bytes(), &setting)
    }

    fn identity(&self, contents: &Contents, now_s: i64) -> Result<Identity, String> {
        let chain = self.open(&contents.chain, "key")?;
        let key = if contents.key == contents.chain {
            chain.clone()
        } else {
            self.open(&contents.key, "key")?
        };

        let pair = chain.with_key(&key)?;
        let parsed: Option<Vec<_>> = pair.cert.iter().map(|it| Certificate::parse(it)).collect();
        let parsed = parsed.ok_or_else(|| format!("{chain:?} has an invalid certificate"))?;
        let certificate = parsed[0].clone();
        if !certificate.validity.contains(&now_s) {
            let state = if now_s < *certificate.validity.start() {
                "is not valid yet"
            } else {
                "has expired"
            };
            return Err(format!(
                "the certificate in {chain:?} {state}; renew it, or correct the clock"
            ));
        }
        Ok(Identity {
            chain,
            key,
            certificate,
        })
    }

    fn trust(
        &self,
        contents: &Contents,
        former: Option<&Arc<Trust>>,
    ) -> Result<Option<Arc<Trust>>, String> {
        let load = |files| Trust::load(&self.open(files, "ca")?, &contents.revocations, former);
        contents.authorities.as_ref().map(load).transpose()
    }
}

/// The keys at one time.
#[derive(Debug)]
pub struct Loaded {
    /// The files, if all of them are in use. Others are tried again: a certificate may become valid.
    contents: Option<Contents>,
    identity: Identity,
    trust: Option<Arc<Trust>>,
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes.
    client: Option<ClientTls>,
    pub certificate: Certificate,
    /// When the first certificate of the chain expires, in seconds since 1970.
    pub expires_s: i64,
    /// For how long the listener's own certificate is valid in all.
    pub lifetime_s: i64,
    /// When the first certificate of the trust file expires.
    pub authorities_expire_s: Option<i64>,
}

impl Loaded {
    fn new(
        files: &KeyFiles,
        identity: &Identity,
        trust: Option<Arc<Trust>>,
    ) -> Result<Loaded, String> {
        let Identity {
            chain,
            key,
            certificate,
        } = identity;
        let is_node = files.client_auth == ClientAuth::Nodes;
        let mut policy = files.policy.clone();
        policy.requires_1_3 |= is_node;

        let builder = ServerConfig::builder_with_provider(policy.provider()?)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let is_required = files.client_auth != ClientAuth::Requested;
        let builder = match trust.clone() {
            Some(trust) => {
                builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(trust, is_required)))
            }
            None => builder.with_no_client_auth(),
        };
        let mut server =
            builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(chain.with_key(key)?)));
        server.ignore_client_order = true;

        // A resumed session would skip a changed list of CAs.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let authorities = trust.as_ref().map(|it| &it.file);
        Ok(Loaded {
            contents: None,
            identity: identity.clone(),
            server: Arc::new(server),
            client: is_node
                .then(|| ClientTls::with_policy(authorities, Some((chain, key)), &policy))
                .transpose()?,
            certificate: certificate.clone(),
            expires_s: expiry_s(chain).unwrap_or(0),
            lifetime_s: lifetime_s(chain).unwrap_or(i64::MAX),
            authorities_expire_s: authorities.and_then(expiry_s),
            trust,
        })
    }

    /// Rejects keys with which a node would cut itself off from its cluster.
    fn checked(self) -> Result<Loaded, String> {
        if self.client.is_some()
            && let Err(why) = self.connect_to_itself()
        {
            let chain = &self.identity.chain;
            return Err(format!(
                "other nodes would reject {chain:?}: {why}; see docs/pki.md"
            ));
        }
        Ok(self)
    }

    /// Takes as much of `contents` as is usable. `problems` gets the reasons for the rest.
    fn successor(
        &self,
        files: &KeyFiles,
        contents: &Contents,
        now_s: i64,
        problems: &mut Vec<String>,
    ) -> Result<Loaded, String> {
        let identity = files.identity(contents, now_s).and_then(|new| {
            if self.client.is_some() && new.certificate.node != self.certificate.node {
                return Err(format!(
                    "{:?} is for {}, not {}",
                    new.chain, new.certificate.subject, self.certificate.subject
                ));
            }
            Ok(new)
        });
        let identity = identity.map_err(|why| problems.push(why)).ok();

        let former = self.trust.as_ref();
        let only_new_lists = || {
            former
                .map(|it| Trust::load(&it.file, &contents.revocations, former))
                .transpose()
        };
        let trust = files.trust(contents, former).or_else(|why| {
            problems.push(why);
            only_new_lists()
        })?;

        for identity in identity.iter().chain([&self.identity]) {
            match Loaded::new(files, identity, trust.clone()).and_then(Loaded::checked) {
                Ok(loaded) => return Ok(loaded),
                Err(why) => problems.push(why),
            }
        }
        // The new files reject this node's own certificate. Revocations apply even so.
        drop(trust);
        Loaded::new(files, &self.identity, only_new_lists()?)
    }

    fn revocation_problem(&self) -> Option<String> {
        self.trust.as_ref()?.problem().map(String::from)
    }

    fn connect_to_itself(&self) -> Result<i32, String> {
        let (mut client, mut server) = (self.connect()?, self.accept()?);
        while !client.output.is_empty() {
            server.receive(&mut std::mem::take(&mut client.output), &mut |_| {})?;
            client.receive(&mut std::mem::take(&mut server.output), &mut |_| {})?;
        }
        self.node_of(Some(&self.certificate))
    }

    /// `None` without a file of them.
    #[must_use]
    pub fn revocations(&self) -> Option<&Revocations> {
        self.trust.as_ref()?.revocations.as_ref()
    }

    /// See [`Trust::generation`]. It is 0 for a port that asks for no certificate.
    #[must_use]
    pub fn trust_generation(&self) -> u64 {
        self.trust.as_ref().map_or(0, |it| it.generation)
    }

    /// See [`Trust::review`].
    ///
    /// # Errors
    /// Why the connection has to end.
    pub fn review(
        &self,
        chain: &[CertificateDer<'_>],
        approval: Approval,
    ) -> Result<Approval, String> {
        self.trust
            .as_ref()
            .ok_or("client_auth is none")?
            .review(chain, approval)
    }

    /// Checks a client's chain as a handshake would, and returns its first certificate.
    ///
    /// # Errors
    /// Why it would be rejected.
    pub fn verify_client(&self, chain: &Pem, now_s: i64) -> Result<Certificate, String> {
        let trust = self.trust.as_ref().ok_or("client_auth is none")?;
        let chain = chain.certificates()?;
        trust.verify(&chain[0], &chain[1..], now_s)
    }

    /// Begins the session of an accepted connection.
    ///
    /// # Errors
    /// rustls rejects the settings.
    pub fn accept(&self) -> Result<Session, String> {
        let connection = UnbufferedServerConnection::new(Arc::clone(&self.server));
        let mut session =
            Session::new(Side::Server(connection.map_err(|error| error.to_string())?));
        session.approval.generation = self.trust_generation();
        Ok(session)
    }

    /// Begins a session with another node.
    ///
    /// # Errors
    /// These are not the keys of a node.
    pub fn connect(&self) -> Result<Session, String> {
        self.client
            .as_ref()
            .ok_or("these keys are for clients")?
            .connect(NODE_NAME)
    }

    /// The node that a verified certificate names.
    ///
    /// # Errors
    /// It names no node of the cluster that this node's certificate names.
    pub fn node_of(&self, certificate: Option<&Certificate>) -> Result<i32, String> {
        match (
            certificate.and_then(|it| it.node.as_ref()),
            &self.certificate.node,
        ) {
            (Some((theirs, node)), Some((ours, _))) if theirs == ours => Ok(*node),
            (Some((theirs, _)), Some((ours, _))) => Err(format!(
                "its certificate is for the cluster {theirs:?}, not {ours:?}"
            )),
            _ => Err("the certificate's subject lacks O=CLUSTER or CN=node-ID".into()),
        }
    }
}

/// Shared by the threads that do handshakes and the one that watches the files.
#[derive(Debug)]
pub struct Keys {
    files: KeyFiles,
    loaded: RwLock<Arc<Loaded>>,
}

impl Keys {
    /// # Errors
    /// A file is missing or invalid, the key does not match, or the certificate is not valid now.
    pub fn load(files: KeyFiles, now_s: i64) -> Result<Keys, String> {
        let contents = files.read();
        let identity = files.identity(&contents, now_s)?;
        let mut loaded =
            Loaded::new(&files, &identity, files.trust(&contents, None)?)?.checked()?;

        // No former lists make up for an incomplete file.
        if let Some(why) = loaded.revocation_problem() {
            return Err(why);
        }
        loaded.contents = Some(contents);
        Ok(Keys {
            files,
            loaded: RwLock::new(Arc::new(loaded)),
        })
    }

    /// For a new connection.
    pub fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.loaded.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether the files have changed.
    ///
    /// # Errors
    /// As [`Keys::load`], or the certificate is for another node, or a revocation list is missing. The
    /// previous version of that part stays in use, and the other changes apply.
    pub fn reload(&self, now_s: i64) -> Result<bool, String> {
        let contents = self.files.read();
        let current = self.current();
        if current.contents.as_ref() == Some(&contents) {
            return current.revocation_problem().map_or(Ok(false), Err);
        }

        let mut problems = Vec::new();
        let mut loaded = current.successor(&self.files, &contents, now_s, &mut problems)?;
        loaded.contents = problems.is_empty().then_some(contents);
        problems.extend(loaded.revocation_problem());
        problems.dedup();

        if problems.is_empty() || !mutant("I66") {
            *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
        }
        if problems.is_empty() {
            Ok(true)
        } else {
            Err(problems.join(". Also, "))
        }
    }
}
