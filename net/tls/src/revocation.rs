//! The certificate revocation lists that are in force.
//!
//! * A list revokes only certificates that its own key has signed.
//! * A list stays in force until a later one of that key replaces it, whatever happens to the file.
//!
//! Signatures of lists are verified once, so a handshake costs one look-up per certificate. webpki would
//! hash a whole list every time, and rejects OpenSSL's default version 1.

mod list;

use std::sync::Arc;

use highwater_base::mutants::mutant;
use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

use self::list::{List, Signer};
use crate::aws_lc::has_signed;
use crate::certificate::print_name;
use crate::key_store::KeyStore;
use crate::pem::Pem;

/// The lists of the file and those that it has lost, in DER. That is twice the largest file.
const IN_FORCE_BYTES_MAX: usize = 8 << 20;

/// The lists of one port. A list stays in force after its next update was due.
#[derive(Debug, Default)]
pub struct Revocations {
    lists: Vec<Arc<List>>,
    /// For each certificate of the trust file, why it is revoked. A chain need not include these.
    pub(crate) of_trusted: Vec<Option<String>>,
    /// Why the file is incomplete.
    pub problem: Option<String>,
    /// The names of the trusted CAs that have no list.
    pub unlisted: Vec<String>,
    /// When the first update of a trusted CA is due, in seconds since 1970.
    pub next_update_s: Option<i64>,
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    x509_parser::parse_x509_certificate(der)
        .map(|(_, certificate)| certificate)
        .map_err(|_| "includes a certificate that is not valid X.509; reissue it".into())
}

impl Revocations {
    /// Applies the usable lists of `file`, and keeps those of `former` that they do not replace.
    ///
    /// # Errors
    /// The trust file is invalid. A fault of `file` goes into [`Revocations::problem`] instead.
    pub(crate) fn load(
        file: &Result<KeyStore, String>,
        trust_file: &Pem,
        former: Option<&Revocations>,
    ) -> Result<Revocations, String> {
        let encoded = trust_file.certificates()?;
        let trusted = Result::<Vec<_>, _>::from_iter(encoded.iter().map(|it| parse(it)))
            .map_err(|why| format!("{trust_file:?} {why}"))?;
        let (read, problem) = match file {
            Ok(file) => list::read(file, &trusted, trust_file),
            Err(why) => (Vec::new(), Some(why.clone())),
        };

        // The list of a removed CA stays too: a path to its root may still lead over it.
        let former = former.map_or(&[][..], |it| &it.lists);
        let is_lost =
            |old: &&Arc<List>| !read.iter().any(|new| new.replaces(old, &read)) && !mutant("I63");
        let lost = Vec::from_iter(former.iter().filter(is_lost).cloned());
        let mut all = Revocations {
            lists: read.into_iter().map(Arc::new).chain(lost.clone()).collect(),
            problem,
            ..Revocations::default()
        };
        if all.lists.iter().map(|list| list.bytes).sum::<usize>() > IN_FORCE_BYTES_MAX {
            all.lists = former.to_vec();
            all.problem = Some(
                "the new revocation lists and the former ones that they do not replace exceed 8 MiB; check \
                 that the file is complete, and restart the node".into(),
            );
        }
        all.of_trusted = all.revoked_among(&trusted);

        // A revoked or removed CA owes no further list.
        let active = Vec::from_iter(
            trusted
                .iter()
                .zip(&all.of_trusted)
                .filter(|(_, why)| why.is_none())
                .map(|(it, _)| (Signer::of(it), it.is_ca())),
        );
        let is_owed = |list: &&Arc<List>| active.iter().any(|(signer, _)| *signer == list.signer);
        all.next_update_s = all
            .lists
            .iter()
            .filter(is_owed)
            .filter_map(|list| list.next_update_s)
            .min();
        if let (Some(list), Ok(file), None) = (lost.iter().find(is_owed), file, &all.problem) {
            all.problem = Some(format!(
                "{file:?} lacks a list of {:?} that the node has loaded, or has an older one; add the \
                 current list",
                list.signer.name
            ));
        }
        all.unlisted = active
            .into_iter()
            .filter(|(signer, is_ca)| *is_ca && all.lists.iter().all(|list| list.signer != *signer))
            .map(|(signer, _)| signer.name)
            .collect();
        Ok(all)
    }

    /// Names the entry for `certificate`, if a list of its issuer has one.
    fn entry_for(
        &self,
        certificate: &X509Certificate<'_>,
        is_of_issuer: impl Fn(&List) -> bool,
    ) -> Option<String> {
        let serial = certificate.serial.to_bytes_be();
        let issuer = print_name(certificate.issuer()).unwrap_or_default();
        let is_listed = self.lists.iter().any(|list| {
            list.signer.name == issuer
                && list.contains(&serial)
                && (is_of_issuer(list) || mutant("I64"))
        });

        is_listed.then(|| {
            let hex = hex::encode_upper(&serial);
            format!("serial number {hex} of {issuer:?}")
        })
    }

    /// For each trusted certificate, the entry that revokes it or a CA above it.
    fn revoked_among(&self, trusted: &[X509Certificate<'_>]) -> Vec<Option<String>> {
        let mut revoked = Vec::from_iter(trusted.iter().map(|certificate| {
            self.entry_for(certificate, |list| {
                has_signed(&list.signer_der, certificate.as_raw())
            })
        }));
        let signers = Vec::from_iter(trusted.iter().map(Signer::of));
        let parents = Vec::from_iter(trusted.iter().map(|child| {
            let issuer = print_name(child.issuer()).unwrap_or_default();
            let is_parent = |&at: &usize| {
                signers[at].name == issuer && has_signed(trusted[at].as_raw(), child.as_raw())
            };
            Vec::from_iter((0..trusted.len()).filter(is_parent))
        }));

        // A CA that was renewed with the same key has two certificates, and either vouches for those below.
        while let Some(child) = (0..trusted.len()).find(|&at| {
            revoked[at].is_none()
                && !parents[at].is_empty()
                && parents[at].iter().all(|&parent| revoked[parent].is_some())
        }) {
            revoked[child] = revoked[parents[child][0]].clone();
        }
        revoked
    }

    /// Whether a list may revoke a certificate of the chain. It verifies no signature, so it is cheap.
    pub(crate) fn may_concern(&self, chain: &[CertificateDer<'_>]) -> bool {
        !chain
            .iter()
            .all(|der| parse(der).is_ok_and(|it| self.entry_for(&it, |_| true).is_none()))
    }

    /// Checks a valid path from a peer's certificate to the one at the index `anchor` of the trust file.
    ///
    /// # Errors
    /// A certificate of the path is revoked. The text continues a sentence about the first one.
    pub(crate) fn check(&self, path: &[&[u8]], anchor: usize) -> Result<(), String> {
        let path = Result::<Vec<_>, _>::from_iter(path.iter().map(|it| parse(it)))?;

        for (depth, certificate) in path.iter().enumerate() {
            let entry = match path.get(depth + 1) {
                Some(issuer) => {
                    self.entry_for(certificate, |list| list.signer == Signer::of(issuer))
                }
                None => self.of_trusted[anchor].clone().filter(|_| !mutant("I06")),
            };
            match entry {
                None => {}
                Some(entry) if depth == 0 => {
                    return Err(format!("is revoked, as {entry}; get a new one"));
                }
                Some(entry) => {
                    let name = Signer::of(certificate).name;
                    return Err(format!(
                        "is from the revoked CA {name:?} ({entry}); get one from another CA"
                    ));
                }
            }
        }
        Ok(())
    }
}
