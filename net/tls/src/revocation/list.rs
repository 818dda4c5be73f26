//! Reads the lists of a revocation file, and tells which list replaces which.

use std::cmp::Ordering;

use highwater_base::mutants::mutant;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::asn1_rs::{FromDer, Integer};
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::BigUint;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::ReasonCode;

use crate::certificate::print_name;
use crate::key_store::KeyStore;
use crate::pem::Pem;

const DELTA_INDICATOR: &str = "2.5.29.27";
const DISTRIBUTION_POINT: &str = "2.5.29.28";
/// The extension with which an entry names another issuer.
const CERTIFICATE_ISSUER: &str = "2.5.29.29";

/// Identifies a CA. The name alone does not: a CA that is renewed with a new key may keep it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Signer {
    pub name: String,
    key: Vec<u8>,
}

impl Signer {
    pub fn of(authority: &X509Certificate<'_>) -> Signer {
        Signer {
            name: print_name(authority.subject()).unwrap_or_default(),
            key: authority.public_key().subject_public_key.data.to_vec(),
        }
    }

    fn has_signed(&self, list: &CertificateRevocationList<'_>) -> bool {
        let algorithms = crate::provider().signature_verification_algorithms.all;
        algorithms.iter().any(|algorithm| {
            algorithm
                .verify_signature(
                    &self.key,
                    list.tbs_cert_list.as_ref(),
                    &list.signature_value.data,
                )
                .is_ok()
        })
    }
}

/// One list, whose signature has been verified.
#[derive(Debug)]
pub(super) struct List {
    pub signer: Signer,
    /// A certificate of `signer`, which may have left the trust file since.
    pub signer_der: Vec<u8>,
    /// The issuing distribution point, if the list covers only a part of its CA's certificates.
    scope: Option<Vec<u8>>,
    /// For a delta list, the lowest number of a full list that it extends.
    base: Option<BigUint>,
    /// Version 1 has no number.
    number: Option<BigUint>,
    issued_s: i64,
    pub next_update_s: Option<i64>,
    /// Sorted.
    serials: Vec<Box<[u8]>>,
    /// The size in DER, with `signer_der`.
    pub bytes: usize,
}

impl List {
    /// The error continues a sentence about the file.
    fn verify(
        list: &CertificateRevocationList<'_>,
        trusted: &[X509Certificate<'_>],
        trust_file: &Pem,
    ) -> Result<List, String> {
        let name = print_name(list.issuer()).unwrap_or_default();
        let (signer, authority) = trusted
            .iter()
            .map(|authority| (Signer::of(authority), authority))
            .find(|(signer, _)| signer.name == name && (signer.has_signed(list) || mutant("I05")))
            .ok_or_else(|| format!(
                "has a list of {name:?} that no CA in {trust_file:?} has signed with SHA-256 or better; \
                 add that CA, or remove the list"
            ))?;

        let mut serials = Vec::with_capacity(list.tbs_cert_list.revoked_certificates.len());
        for entry in list.iter_revoked_certificates() {
            if entry
                .iter_extensions()
                .any(|it| it.oid.to_id_string() == CERTIFICATE_ISSUER)
            {
                return Err("has an indirect list; use each CA's own list".into());
            }
            if entry
                .reason_code()
                .is_none_or(|(_, code)| code != ReasonCode::RemoveFromCRL)
            {
                serials.push(entry.serial().to_bytes_be().into_boxed_slice());
            }
        }
        serials.sort_unstable();

        let extension = |id: &str| {
            list.extensions()
                .iter()
                .find(|it| it.oid.to_id_string() == id)
        };
        let base = extension(DELTA_INDICATOR)
            .map(|indicator| Integer::from_der(indicator.value))
            .transpose()
            .map_err(|_| format!("has a malformed delta list of {name:?}; use the full list"))?;
        Ok(List {
            signer,
            signer_der: authority.as_raw().to_vec(),
            scope: extension(DISTRIBUTION_POINT).map(|it| it.value.to_vec()),
            base: base.map(|(_, number)| BigUint::from_bytes_be(number.as_ref())),
            number: list.crl_number().cloned(),
            issued_s: list.last_update().timestamp(),
            next_update_s: list.next_update().map(|it| it.timestamp()),
            serials,
            bytes: list.as_raw().len() + authority.as_raw().len(),
        })
    }

    pub fn contains(&self, serial: &[u8]) -> bool {
        self.serials
            .binary_search_by(|it| (**it).cmp(serial))
            .is_ok()
    }

    /// Whether this is a delta list that extends no list of `file`.
    pub fn lacks_base(&self, file: &[List]) -> bool {
        let is_base = |full: &List| {
            full.signer == self.signer && full.base.is_none() && full.number >= self.base
        };
        self.base.is_some() && !file.iter().any(is_base)
    }

    /// Whether this list of `file` makes `former` unnecessary. Only a CA's later word ends a revocation.
    pub fn replaces(&self, former: &List, file: &[List]) -> bool {
        let covers = self.signer == former.signer
            && (self.scope.is_none() || self.scope == former.scope || mutant("I61"))
            && (self.base.is_none() || former.base.is_some());
        let by_number = match (&self.number, &former.number) {
            (Some(ours), Some(theirs)) => ours.cmp(theirs),
            _ => Ordering::Equal,
        };

        covers
            && match by_number.then(self.issued_s.cmp(&former.issued_s)) {
                Ordering::Less => mutant("I62"),
                Ordering::Greater if !self.lacks_base(file) => true,
                _ => former.serials.iter().all(|serial| self.contains(serial)),
            }
    }
}

/// The first byte of a list in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The lists of a PEM text, joined. `None` if one has lost its beginning or its end.
fn decode(text: &str) -> Option<Vec<u8>> {
    let pem = Pem::new("", text);
    let lists = CertificateRevocationListDer::pem_slice_iter(pem.expose().as_bytes());
    let lists = Result::<Vec<_>, _>::from_iter(lists).ok()?;

    // The decoder skips whatever is outside a section. `openssl crl -text` writes before one, so text after
    // the last section is the start of a truncated list, or an error page.
    let (_, last_marker) = text.rsplit_once("-----END ")?;
    let (_, tail) = last_marker.split_once("-----")?;
    let is_whole = tail
        .lines()
        .map(str::trim)
        .all(|line| line.is_empty() || line.starts_with('#'))
        && ["-----BEGIN X509 CRL", "-----END X509 CRL"]
            .iter()
            .all(|marker| text.matches(marker).count() == lists.len());
    is_whole.then(|| Vec::from_iter(lists.iter().map(|it| &it[..])).concat())
}

/// Returns the usable lists of a file in PEM or DER, and the first reason why they are not the whole file.
pub(super) fn read(
    file: &KeyStore,
    trusted: &[X509Certificate<'_>],
    trust_file: &Pem,
) -> (Vec<List>, Option<String>) {
    // Every signature in DER begins with a zero byte. Decoding DER as text would exceed the memory budget.
    let der = if file.bytes.starts_with(&[DER_SEQUENCE]) && file.bytes.contains(&0) {
        Some(file.bytes.to_vec())
    } else {
        match file.text() {
            Ok(text) => decode(&text),
            Err(why) => {
                let problem = format!("{file:?} is no intact revocation list in DER or PEM: {why}");
                return (Vec::new(), Some(problem));
            }
        }
    };

    let mut rest = der.as_deref().unwrap_or_default();
    let mut lists = Vec::new();
    let mut problems = Vec::new();
    loop {
        let Ok((after, list)) = x509_parser::parse_x509_crl(rest) else {
            problems.push(
                "is no intact revocation list: it is empty, truncated, corrupt, or neither DER nor PEM; \
                 fetch it again".into(),
            );
            break;
        };
        match List::verify(&list, trusted, trust_file) {
            Ok(list) => lists.push(list),
            Err(why) => problems.push(why),
        }
        rest = after;
        if rest.is_empty() {
            break;
        }
    }

    if let Some(delta) = lists.iter().find(|list| list.lacks_base(&lists)) {
        let name = &delta.signer.name;
        problems.push(format!(
            "has a delta list of {name:?} without the full list that it extends; add that list"
        ));
    }
    (lists, problems.first().map(|why| format!("{file:?} {why}")))
}
