//! Has webpki find and validate a path from a certificate to a trusted CA.
//!
//! webpki gets copies of the certificates that it could not handle (`version_1`, `name_constraints`), and
//! algorithms that check a copy's signature against the bytes that the CA signed.
//!
//! A peer may send such a copy next to its original. So a copy's signature and constraints must come
//! from the same original, and only [`Chain::find`] chooses it.

use std::cell::Cell;
use std::ops::Range;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage, VerifiedPath};

use crate::name_constraints::{self, Delegated};
use crate::rejection::violated_constraint;
use crate::version_1::as_version_3;
use crate::{aws_lc, der, mutant};

/// So many trusted CAs are tried one by one, to explain a rejection.
const NAMESAKES_MAX: usize = 4;

/// Why there is no acceptable path.
pub(crate) enum Rejection {
    Invalid(Error),
    /// webpki has found a path that breaks another rule. Continues a sentence about the certificate.
    Forbidden(String),
}

/// A further rule for a valid path. It gets the certificates, the peer's first, and the anchor's index.
pub(crate) type PathRule<'a> = &'a dyn Fn(&[&[u8]], usize) -> Result<(), String>;

/// One certificate that a peer has sent.
#[derive(Debug)]
struct Link<'a> {
    original: &'a [u8],
    copy: CertificateDer<'a>,
    constraints: Option<Delegated>,
}

/// The peer's own certificate, and then the intermediates.
#[derive(Debug)]
struct Chain<'a>(Vec<Link<'a>>);

impl<'a> Chain<'a> {
    fn new(certificate: &'a [u8], intermediates: &'a [CertificateDer<'_>]) -> Chain<'a> {
        let mut links = vec![Link {
            original: certificate,
            copy: as_version_3(certificate),
            constraints: None,
        }];
        for original in intermediates {
            let (copy, constraints) = name_constraints::take_from_certificate(original).unzip();
            let copy = copy.map_or(original[..].into(), CertificateDer::from);
            links.push(Link {
                original,
                copy,
                constraints,
            });
        }
        Chain(links)
    }

    /// The first link whose copy has this signed part.
    fn find(&self, signed: &[u8]) -> Option<&Link<'a>> {
        self.0
            .iter()
            .find(|link| der::signed_part(&link.copy) == Some(signed))
    }

    fn on_path(&self, path: &VerifiedPath<'_>) -> Option<Vec<&Link<'a>>> {
        let intermediates = path
            .intermediate_certificates()
            .map(|copy| self.find(der::signed_part(&copy.der())?));
        [self.0.first()].into_iter().chain(intermediates).collect()
    }

    fn issuers(&self) -> Vec<Vec<u8>> {
        let parsed = self
            .0
            .iter()
            .filter_map(|link| EndEntityCert::try_from(&link.copy).ok());
        parsed.map(|it| it.issuer().to_vec()).collect()
    }
}

/// An algorithm that verifies the original when it is asked about a copy.
#[derive(Debug)]
struct AsSigned<'a> {
    algorithm: &'a dyn SignatureVerificationAlgorithm,
    chain: &'a Chain<'a>,
}

impl SignatureVerificationAlgorithm for AsSigned<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let link = self.chain.find(message).ok_or(InvalidSignature)?;
        let signed = der::signed_part(link.original).ok_or(InvalidSignature)?;
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// The CAs at which a path may end.
#[derive(Debug)]
pub(crate) struct Anchors {
    roots: Vec<TrustAnchor<'static>>,
    /// For each of `roots`.
    constraints: Vec<Option<Delegated>>,
    usage: KeyUsage,
    algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
}

impl Anchors {
    pub fn new(mut roots: Vec<TrustAnchor<'static>>, usage: KeyUsage) -> Anchors {
        Anchors {
            constraints: roots
                .iter_mut()
                .map(name_constraints::take_from_anchor)
                .collect(),
            roots,
            usage,
            algorithms: crate::provider().signature_verification_algorithms.all,
        }
    }

    /// Succeeds if any path is valid and satisfies `rule`.
    pub fn verify(
        &self,
        certificate: &[u8],
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        rule: PathRule<'_>,
    ) -> Result<(), Rejection> {
        let chain = Chain::new(certificate, intermediates);
        let all = 0..self.roots.len();
        let result = self.search(&chain, all.clone(), now, rule);
        if !matches!(
            result,
            Err(Rejection::Invalid(Error::InvalidSignatureForPublicKey))
        ) {
            return result;
        }

        // A renewed CA has two keys under one name, and the wrong key's error hides that of the right one.
        let issuers = chain.issuers();
        all.filter(|&at| issuers.iter().any(|name| **name == *self.roots[at].subject))
            .take(NAMESAKES_MAX)
            .filter_map(|at| self.search(&chain, at..at + 1, now, rule).err())
            .find(|why| {
                !matches!(
                    why,
                    Rejection::Invalid(Error::InvalidSignatureForPublicKey | Error::UnknownIssuer)
                )
            })
            .map_or(result, Err)
    }

    fn search(
        &self,
        chain: &Chain<'_>,
        roots: Range<usize>,
        now: UnixTime,
        rule: PathRule<'_>,
    ) -> Result<(), Rejection> {
        let parsed = EndEntityCert::try_from(&chain.0[0].copy).map_err(Rejection::Invalid)?;
        let copies = Vec::from_iter(
            chain.0[1..]
                .iter()
                .map(|link| CertificateDer::from(&link.copy[..])),
        );
        let algorithms = Vec::from_iter(
            self.algorithms
                .iter()
                .map(|&algorithm| AsSigned { algorithm, chain }),
        );
        let algorithms = Vec::from_iter(
            algorithms
                .iter()
                .map(|it| it as &dyn SignatureVerificationAlgorithm),
        );

        let forbidden = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let anchor = self
                .roots
                .iter()
                .position(|root| std::ptr::eq(root, path.anchor()));
            let (links, anchor) = chain.on_path(path).zip(anchor).ok_or(Error::BadDer)?;
            self.check_path(&links, anchor, rule).map_err(|why| {
                forbidden.set(Some(why));
                // webpki goes on to the next path.
                Error::UnknownIssuer
            })
        };

        parsed
            .verify_for_usage(
                &algorithms,
                &self.roots[roots],
                &copies,
                now,
                self.usage,
                None,
                Some(&check),
            )
            .map(drop)
            .map_err(|error| {
                forbidden
                    .take()
                    .map_or(Rejection::Invalid(error), Rejection::Forbidden)
            })
    }

    fn check_path(
        &self,
        links: &[&Link<'_>],
        anchor: usize,
        rule: PathRule<'_>,
    ) -> Result<(), String> {
        let originals = Vec::from_iter(links.iter().map(|link| link.original));
        let constraints = links
            .iter()
            .map(|link| &link.constraints)
            .chain([&self.constraints[anchor]]);

        for (depth, constraints) in constraints.enumerate() {
            if let Some(Delegated(constraints)) = constraints
                && !mutant("I60")
            {
                for below in &originals[..depth] {
                    aws_lc::check_names(below, constraints).map_err(violated_constraint)?;
                }
            }
        }
        rule(&originals, anchor)
    }
}
