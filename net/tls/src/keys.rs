//! The certificate, key and trusted CAs of a listener. They follow their files.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::SingleCertAndKey;

use crate::certificate::Certificate;
use crate::client_verifier::ClientVerifier;
use crate::key_store::KeyStore;
use crate::pem::Pem;
use crate::revocation::Revocations;
use crate::session::Side;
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

#[derive(Debug, PartialEq)]
struct Contents {
    chain: KeyStore,
    key: KeyStore,
    key_password: KeyStore,
    authorities: Option<KeyStore>,
    authorities_password: KeyStore,
    revocations: Option<KeyStore>,
}

/// When the first certificate of a file expires.
fn expiry_s(file: &Pem) -> Option<i64> {
    let all = file.certificates().ok()?;
    all.iter()
        .filter_map(|it| Some(*Certificate::parse(it)?.validity.end()))
        .min()
}

impl KeyFiles {
    fn read(&self) -> Result<Contents, String> {
        let read = |path: Option<&PathBuf>| path.map(KeyStore::read).transpose();
        let of_trust =
            |path: Option<&PathBuf>| read(path.filter(|_| self.client_auth != ClientAuth::None));
        Ok(Contents {
            chain: KeyStore::read(&self.chain)?,
            key: KeyStore::read(&self.key)?,
            key_password: read(self.key_password.as_ref())?.unwrap_or_default(),
            authorities: of_trust(Some(&self.authorities))?,
            authorities_password: of_trust(self.authorities_password.as_ref())?.unwrap_or_default(),
            revocations: of_trust(self.revocations.as_ref())?,
        })
    }

    /// The password is the first line of its file, as for `openssl`.
    fn open(&self, store: &KeyStore, password: &KeyStore, kind: &str) -> Result<Pem, String> {
        let prefix = if self.client_auth == ClientAuth::Nodes {
            "peer"
        } else {
            "tls"
        };
        let text = password
            .bytes
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&password.bytes);
        let line = text
            .split(|it| b"\r\n".contains(it))
            .next()
            .unwrap_or_default();
        store.open(line, &format!("{prefix}_{kind}_password_file"))
    }

    fn verifier(
        &self,
        contents: &Contents,
        authorities: &Pem,
    ) -> Result<Arc<ClientVerifier>, String> {
        let mut verifier =
            ClientVerifier::new(authorities, self.client_auth != ClientAuth::Requested)?;
        if let Some(file) = &contents.revocations {
            verifier.revocations = Revocations::load(file, authorities)?;
        }
        Ok(verifier.into())
    }
}

/// The keys at one time.
#[derive(Debug)]
pub struct Loaded {
    contents: Contents,
    pub server: Arc<ServerConfig>,
    verifier: Option<Arc<ClientVerifier>>,
    /// For connections to other nodes.
    client: Option<ClientTls>,
    pub certificate: Certificate,
    /// When the first certificate of the chain expires, in seconds since 1970.
    pub expires_s: i64,
    /// The same for the trust file.
    pub authorities_expire_s: Option<i64>,
}

impl Loaded {
    fn new(contents: Contents, files: &KeyFiles, now_s: i64) -> Result<Loaded, String> {
        let is_node = files.client_auth == ClientAuth::Nodes;
        let chain = &files.open(&contents.chain, &contents.key_password, "key")?;
        let key = if contents.key == contents.chain {
            chain
        } else {
            &files.open(&contents.key, &contents.key_password, "key")?
        };
        let open = |it| files.open(it, &contents.authorities_password, "ca");
        let authorities = contents.authorities.as_ref().map(open).transpose()?;
        let pair = chain.with_key(key)?;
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
        let verifier = authorities
            .as_ref()
            .map(|it| files.verifier(&contents, it))
            .transpose()?;
        let mut policy = files.policy.clone();
        policy.requires_1_3 |= is_node;
        let builder = ServerConfig::builder_with_provider(policy.provider()?)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let builder = match verifier.clone() {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        // A resumed session would skip a changed list of CAs.
        (server.session_storage, server.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);
        server.ignore_client_order = true;
        let client = is_node
            .then(|| ClientTls::with_policy(authorities.as_ref(), Some((chain, key)), &policy))
            .transpose()?;

        let loaded = Loaded {
            contents,
            server: Arc::new(server),
            verifier,
            client,
            certificate,
            expires_s: expiry_s(chain).unwrap_or(0),
            authorities_expire_s: authorities.as_ref().and_then(expiry_s),
        };
        if is_node {
            loaded.connect_to_itself().map_err(|why| {
                format!(
                    "other nodes would reject {:?}: {why}; see docs/pki.md",
                    loaded.contents.chain
                )
            })?;
        }
        Ok(loaded)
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
        self.contents
            .revocations
            .as_ref()
            .and(self.verifier.as_ref())
            .map(|it| &it.revocations)
    }

    /// Checks a client's chain as a handshake would, and returns its first certificate.
    ///
    /// # Errors
    /// Why it would be rejected.
    pub fn verify_client(&self, chain: &Pem, now_s: i64) -> Result<Certificate, String> {
        let verifier = self.verifier.as_ref().ok_or("client_auth is none")?;
        let chain = chain.certificates()?;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.max(0).cast_unsigned()));
        verifier.verify(&chain[0], &chain[1..], now)
    }

    /// Begins the session of an accepted connection.
    ///
    /// # Errors
    /// rustls rejects the settings.
    pub fn accept(&self) -> Result<Session, String> {
        let connection = UnbufferedServerConnection::new(Arc::clone(&self.server));
        Ok(Session::new(Side::Server(
            connection.map_err(|error| error.to_string())?,
        )))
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
        let loaded = RwLock::new(Arc::new(Loaded::new(files.read()?, &files, now_s)?));
        Ok(Keys { files, loaded })
    }

    /// For a new connection.
    pub fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.loaded.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether the files have changed.
    ///
    /// # Errors
    /// As [`Keys::load`], or the certificate is for another node. The previous keys stay.
    pub fn reload(&self, now_s: i64) -> Result<bool, String> {
        let (contents, current) = (self.files.read()?, self.current());
        if contents == current.contents {
            return Ok(false);
        }
        let loaded = Loaded::new(contents, &self.files, now_s)?;
        if loaded.client.is_some() && loaded.certificate.node != current.certificate.node {
            return Err(format!(
                "{:?} is for {}, not {}",
                loaded.contents.chain, loaded.certificate.subject, current.certificate.subject
            ));
        }
        *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
        Ok(true)
    }
}
