//! A small certificate authority, with ECDSA P-256 keys.

use std::time::{Duration, UNIX_EPOCH};

use highwater_tls::keys::NODE_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};

const AUTHORITY_DAYS: u32 = 3650;
const DAY: Duration = Duration::from_secs(86_400);

/// In PEM.
#[derive(Serialize, Deserialize)]
pub(super) struct Authority {
    pub certificate: String,
    key: String,
}

/// What a certificate is for.
pub(super) enum Holder<'a> {
    Server { hosts: &'a [String] },
    Node { cluster: &'a str, id: i32 },
    Client { user: &'a str },
}

fn parameters(
    common_name: &str,
    hosts: Vec<String>,
    days: u32,
) -> Result<CertificateParams, Error> {
    let (mut it, now) = (
        CertificateParams::new(hosts)?,
        UNIX_EPOCH + Duration::from_secs(super::now_s() as u64),
    );
    // Other machines' clocks may be behind.
    (it.not_before, it.not_after) = ((now - DAY).into(), (now + DAY * days).into());
    it.distinguished_name = DistinguishedName::new();
    it.distinguished_name.push(DnType::CommonName, common_name);
    Ok(it)
}

impl Authority {
    pub fn new(name: &str) -> Result<Authority, Error> {
        // During a rotation two CAs are trusted, and some libraries tell them apart only by name.
        let name = format!("{name} {}", &highwater_cli::random_password()[..8]);
        let (mut it, key) = (
            parameters(&name, Vec::new(), AUTHORITY_DAYS)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        );
        (it.is_ca, it.key_usages) = (
            IsCa::Ca(BasicConstraints::Constrained(0)),
            vec![KeyUsagePurpose::KeyCertSign],
        );
        Ok(Authority {
            certificate: it.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// A new key and its certificate, in one text, so that one rename replaces both.
    pub fn issue(&self, holder: &Holder<'_>, days: u32) -> Result<String, Error> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (name, hosts, purposes) = match *holder {
            Holder::Server { hosts } => (
                hosts[0].clone(),
                [hosts, &["localhost".into(), "127.0.0.1".into()]].concat(),
                vec![ServerAuth],
            ),
            Holder::Node { id, .. } => (
                format!("node-{id}"),
                vec![NODE_NAME.into()],
                vec![ServerAuth, ClientAuth],
            ),
            Holder::Client { user } => (user.into(), Vec::new(), vec![ClientAuth]),
        };
        let (mut it, key) = (
            parameters(&name, hosts, days)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        );
        if let Holder::Node { cluster, .. } = *holder {
            it.distinguished_name
                .push(DnType::OrganizationName, cluster);
        }
        (it.key_usages, it.extended_key_usages) =
            (vec![KeyUsagePurpose::DigitalSignature], purposes);
        (it.is_ca, it.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        Ok(it.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
    }
}
