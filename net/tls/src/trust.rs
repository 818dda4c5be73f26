//! Whom a port trusts. A certificate is accepted if it has a path without a revocation to a CA of the trust
//! file, or if it is in that file itself. The same rule decides about handshakes and open connections.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use highwater_base::mutants::mutant;
use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::certificate::Certificate;
use crate::key_store::KeyStore;
use crate::path::{Anchors, Rejection};
use crate::pem::{Pem, root_store};
use crate::rejection::{EXPIRED, NOT_VALID_YET, cause_and_remedy};
use crate::revocation::Revocations;
use crate::version_1::as_version_3;

/// So much of an unverified name goes into a message.
const NAME_CHARS_MAX: usize = 200;

/// A port's revocation file, or why it cannot be read. `None` if the port has none.
pub type RevocationFile = Option<Result<KeyStore, String>>;

/// Records which [`Trust`] has last accepted the peer of a session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Approval {
    /// 0 if none has.
    pub generation: u64,
    /// The time of the handshake, in seconds since 1970. A later expiry does not end a connection.
    pub handshake_s: i64,
}

/// The trust file and the revocation lists of a port at one time.
#[derive(Debug)]
pub struct Trust {
    pub(crate) file: Pem,
    revocation_file: RevocationFile,
    trusted: Vec<CertificateDer<'static>>,
    /// Those of `trusted` that may sign. A client's own certificate must not vouch for other names.
    anchors: Anchors,
    /// The index in `trusted` of each anchor.
    signers: Vec<usize>,
    /// The subjects of `trusted`. Java offers only a certificate whose issuer is among them.
    pub(crate) hints: Vec<DistinguishedName>,
    pub revocations: Option<Revocations>,
    /// Counts the changes of the port's trust, from 1.
    pub generation: u64,
    /// The last generation that has changed the trust file, or revoked a certificate in it.
    anchors_generation: u64,
}

impl Trust {
    /// The successor of `former`, or `former` itself if the files are the same.
    ///
    /// # Errors
    /// The trust file is invalid. See [`Trust::problem`] for the revocation file.
    pub fn load(
        file: &Pem,
        revocation_file: &RevocationFile,
        former: Option<&Arc<Trust>>,
    ) -> Result<Arc<Trust>, String> {
        if let Some(same) =
            former.filter(|it| it.file == *file && it.revocation_file == *revocation_file)
        {
            return Ok(Arc::clone(same));
        }

        let trusted = file.certificates()?;
        let store = root_store(Some(file))?;
        let hints = store.subjects();
        let may_sign = |at: usize| {
            Certificate::parse(&trusted[at]).is_some_and(|it| it.may_sign) || mutant("A60")
        };
        let (signers, roots) = store
            .roots
            .into_iter()
            .enumerate()
            .filter(|(at, _)| may_sign(*at))
            .unzip();

        let former_lists = former.and_then(|it| it.revocations.as_ref());
        let revocations = revocation_file
            .as_ref()
            .map(|lists| Revocations::load(lists, file, former_lists))
            .transpose()?;

        let generation = former.map_or(1, |it| it.generation + 1);
        let revokes_same =
            former_lists.map(|it| &it.of_trusted) == revocations.as_ref().map(|it| &it.of_trusted);
        let anchors_generation = match former {
            Some(former) if former.trusted == trusted && revokes_same || mutant("I65") => {
                former.anchors_generation
            }
            _ => generation,
        };
        Ok(Arc::new(Trust {
            file: file.clone(),
            revocation_file: revocation_file.clone(),
            trusted,
            anchors: Anchors::new(roots, KeyUsage::client_auth()),
            signers,
            hints,
            revocations,
            generation,
            anchors_generation,
        }))
    }

    /// Why the revocation file is incomplete.
    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.revocations.as_ref()?.problem.as_deref()
    }

    fn check_revocations(&self, below: &[&[u8]], trusted_at: usize) -> Result<(), String> {
        self.revocations.as_ref().map_or(Ok(()), |lists| {
            lists.check(
                &[below, &[&self.trusted[trusted_at][..]]].concat(),
                trusted_at,
            )
        })
    }

    fn verify_path(
        &self,
        der: &[u8],
        intermediates: &[CertificateDer<'_>],
        now_s: i64,
    ) -> Result<(), Rejection> {
        if let Some(at) = self.trusted.iter().position(|it| **it == *der) {
            EndEntityCert::try_from(&as_version_3(der)).map_err(Rejection::Invalid)?;
            return self
                .check_revocations(&[], at)
                .map_err(Rejection::Forbidden);
        }

        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.max(0).cast_unsigned()));
        self.anchors
            .verify(der, intermediates, now, &|path, anchor| {
                self.check_revocations(path, self.signers[anchor])
            })
    }

    /// # Errors
    /// The certificate is rejected. The text names the subject, the cause and the remedy.
    pub fn verify(
        &self,
        der: &[u8],
        intermediates: &[CertificateDer<'_>],
        now_s: i64,
    ) -> Result<Certificate, String> {
        let certificate =
            Certificate::parse(der).ok_or("its certificate is not valid X.509; reissue it")?;
        let why = match self.verify_path(der, intermediates, now_s) {
            Err(Rejection::Invalid(error)) => cause_and_remedy(&error),
            Err(Rejection::Forbidden(why)) => why,
            Ok(()) if now_s < *certificate.validity.start() => NOT_VALID_YET.into(),
            Ok(()) if now_s > *certificate.validity.end() && !mutant("A61") => EXPIRED.into(),
            Ok(()) if certificate.has_weak_key => {
                "has a DSA key, or an RSA key of less than 2048 bits; reissue it with a new key"
                    .into()
            }
            // Without that name, it could become another user or miss a group that is denied.
            Ok(()) if certificate.has_malformed_name => {
                "has a malformed subjectAltName; reissue it".into()
            }
            Ok(()) => return Ok(certificate),
        };

        let [subject, issuer] = [&certificate.subject, &certificate.issuer]
            .map(|name| String::from_iter(name.chars().take(NAME_CHARS_MAX)));
        Err(format!("the certificate {subject:?} from {issuer:?} {why}"))
    }

    /// Decides again about the peer of a session. It may verify signatures, so it is no work for a core.
    ///
    /// # Errors
    /// As [`Trust::verify`].
    pub fn review(
        &self,
        chain: &[CertificateDer<'_>],
        approval: Approval,
    ) -> Result<Approval, String> {
        // A new list usually concerns few of the open connections.
        let may_differ = approval.generation < self.anchors_generation
            || approval.generation < self.generation
                && self
                    .revocations
                    .as_ref()
                    .is_some_and(|it| it.may_concern(chain));
        if may_differ && let [certificate, intermediates @ ..] = chain {
            self.verify(certificate, intermediates, approval.handshake_s)?;
        }
        Ok(Approval {
            generation: self.generation,
            ..approval
        })
    }
}
