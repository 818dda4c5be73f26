//! Revocation lists and name constraints. `tests/security` has the files of OpenSSL.

use highwater_base::prng::Prng;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    CrlIssuingDistributionPoint, CustomExtension, DnType, IsCa, Issuer, KeyIdMethod, KeyPair,
    RevokedCertParams, SanType, date_time_ymd,
};

use super::*;
use crate::der::{SEQUENCE, encode};
use crate::name_constraints::take_from_certificate;

const NOW_S: i64 = 1 << 31;

/// A certificate with its key.
struct Holder {
    certificate: rcgen::Certificate,
    issuer: Issuer<'static, KeyPair>,
}

fn leaf(name: &str, serial: u64) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(serial.into());
    parameters
}

fn authority(name: &str, serial: u64) -> CertificateParams {
    let mut parameters = leaf(name, serial);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

/// A CA that may name only URIs and DNS names of `bank.test`.
fn constrained() -> CertificateParams {
    let subtrees =
        [0x86, 0x82].map(|kind| encode(SEQUENCE, &encode(kind, b"bank.test").unwrap()).unwrap());
    let value = encode(SEQUENCE, &encode(0xa0, &subtrees.concat()).unwrap()).unwrap();
    let mut parameters = authority("spire", 2);
    parameters.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 30], value)];
    parameters
}

fn workload(domain: &str, host: &str) -> CertificateParams {
    let mut parameters = leaf("app", 3);
    parameters.subject_alt_names = vec![
        SanType::URI(format!("spiffe://{domain}/app").try_into().unwrap()),
        SanType::DnsName(host.try_into().unwrap()),
    ];
    parameters
}

impl Holder {
    fn root(name: &str) -> Holder {
        let parameters = authority(name, 1);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Holder {
            certificate: parameters.self_signed(&key).unwrap(),
            issuer: Issuer::new(parameters, key),
        }
    }

    fn issue(&self, parameters: CertificateParams) -> Holder {
        self.certify(
            parameters,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
    }

    fn certify(&self, parameters: CertificateParams, key: KeyPair) -> Holder {
        Holder {
            certificate: parameters.signed_by(&key, &self.issuer).unwrap(),
            issuer: Issuer::new(parameters, key),
        }
    }

    fn der(&self) -> CertificateDer<'static> {
        self.certificate.der().clone()
    }

    fn list(&self, number: u64, serials: &[u64]) -> String {
        self.partial_list(None, number, serials)
    }

    fn partial_list(&self, point: Option<&str>, number: u64, serials: &[u64]) -> String {
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let parameters = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2040, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: point.map(|uri| CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint {
                    uris: vec![uri.into()],
                },
                scope: None,
            }),
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        parameters.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

fn load(trusted: &[&Holder], lists: Option<&str>, former: Option<&Arc<Trust>>) -> Arc<Trust> {
    let file = Pem::new(
        "trusted",
        &String::from_iter(trusted.iter().map(|it| it.certificate.pem())),
    );
    let lists = lists.map(|text| Ok(KeyStore::new("lists", text.as_bytes())));
    Trust::load(&file, &lists, former).unwrap()
}

/// `expected` is `accepted`, or a part of the rejection.
#[track_caller]
fn assert_verdict(trust: &Trust, chain: &[&Holder], expected: &str) {
    let chain = Vec::from_iter(chain.iter().map(|it| it.der()));
    let verdict = trust
        .verify(&chain[0], &chain[1..], NOW_S)
        .err()
        .unwrap_or("accepted".into());
    assert!(verdict.contains(expected), "{verdict}");
}

#[test]
fn a_list_belongs_to_a_key() {
    let root = Holder::root("root");
    let [old, new] = [2, 3].map(|serial| root.issue(authority("issuing", serial)));
    let [of_old, of_new] = [&old, &new].map(|issuer| issuer.issue(leaf("app", 7)));

    for (list, verdict) in [
        (old.list(1, &[7]), "is revoked"),
        (root.list(1, &[2]), "the revoked CA"),
    ] {
        let trust = load(&[&root, &old, &new], Some(&list), None);
        assert_verdict(&trust, &[&of_old], verdict);
        assert_verdict(&trust, &[&of_old, &old, &new], verdict);
        assert_verdict(&trust, &[&of_new, &old, &new], "accepted");
    }
}

#[test]
fn a_key_with_two_certificates_is_revoked_with_the_second() {
    let root = Holder::root("root");
    let old = root.issue(authority("policy", 2));
    let same_key = KeyPair::from_pem(&old.issuer.key().serialize_pem()).unwrap();
    let new = root.certify(authority("policy", 3), same_key);
    let issuing = old.issue(authority("issuing", 4));
    let client = issuing.issue(leaf("app", 5));

    for (revoked, verdict) in [(&[2][..], "accepted"), (&[2, 3], "the revoked CA")] {
        let trust = load(
            &[&issuing, &old, &new, &root],
            Some(&root.list(1, revoked)),
            None,
        );
        assert_verdict(&trust, &[&client], verdict);
    }
}

#[test]
fn a_file_that_is_cut_anywhere_loses_no_revocation() {
    let trusted = [&Holder::root("first"), &Holder::root("second")];
    let stolen = trusted.map(|issuer| issuer.issue(leaf("app", 7)));
    let [first, second] = trusted.map(|issuer| issuer.list(1, &[7]));
    let whole = first.clone() + second.trim_end();
    let mut trust = load(&trusted, Some(&whole), None);

    for at in 1..whole.len() {
        for part in [&whole[..at], &whole[at..]] {
            trust = load(&trusted, Some(part), Some(&trust));
            assert!(trust.problem().is_some(), "{part}");
            stolen
                .iter()
                .for_each(|it| assert_verdict(&trust, &[it], "is revoked"));
        }

        // At startup, only a cut between two lists looks like a whole file.
        let fresh = load(&trusted, Some(&whole[..at]), None);
        assert_eq!(
            fresh.problem().is_none(),
            whole[..at].trim() == first.trim(),
            "{at}"
        );
        assert!(
            fresh
                .revocations
                .as_ref()
                .unwrap()
                .unlisted
                .contains(&"CN=second".into())
        );
    }
    assert_eq!(load(&trusted, Some(&whole), Some(&trust)).problem(), None);
}

#[test]
fn only_a_later_list_of_the_same_scope_ends_a_revocation() {
    let root = Holder::root("root");
    let [held, stolen] = [7, 8].map(|serial| root.issue(leaf("app", serial)));
    let former = load(
        &[&root],
        Some(&root.partial_list(Some("a:1"), 5, &[7])),
        None,
    );

    for (point, number, verdict) in [
        (Some("a:1"), 4, "is revoked"),
        (Some("a:1"), 5, "is revoked"),
        (Some("a:2"), 6, "is revoked"),
        (Some("a:1"), 6, "accepted"),
        (None, 6, "accepted"),
    ] {
        let trust = load(
            &[&root],
            Some(&root.partial_list(point, number, &[8])),
            Some(&former),
        );
        assert_verdict(&trust, &[&held], verdict);
        assert_verdict(&trust, &[&stolen], "is revoked");
        assert_eq!(trust.problem().is_none(), verdict == "accepted");
    }
}

#[test]
fn the_list_of_a_removed_intermediate_stays_in_force() {
    let root = Holder::root("root");
    let issuing = root.issue(authority("issuing", 2));
    let former = load(&[&root, &issuing], Some(&issuing.list(1, &[7])), None);

    let trust = load(&[&root], Some(&root.list(1, &[])), Some(&former));
    assert_verdict(
        &trust,
        &[&issuing.issue(leaf("app", 7)), &issuing],
        "is revoked",
    );
    assert_eq!(trust.problem(), None);
}

#[test]
fn a_review_rejects_only_who_has_no_path_left() {
    let [root, partner] = ["root", "partner"].map(Holder::root);
    let issuing = root.issue(authority("issuing", 2));
    let former = load(&[&root, &issuing, &partner], Some(&root.list(1, &[])), None);
    let approval = Approval {
        generation: former.generation,
        handshake_s: NOW_S,
    };

    // The review comes only after a second change.
    let between = load(&[&root], Some(&root.list(1, &[])), Some(&former));
    let trust = load(&[&root], Some(&root.list(2, &[])), Some(&between));
    let review = |issuer: &Holder| {
        trust.review(
            &[issuer.issue(leaf("app", 7)).der(), issuer.der()],
            approval,
        )
    };
    assert_eq!(review(&issuing).unwrap().generation, trust.generation);
    assert!(
        review(&partner)
            .unwrap_err()
            .contains("not signed by a trusted CA")
    );
}

#[test]
fn constraints_apply_wherever_the_ca_is() {
    let root = Holder::root("root");
    let [spire, renewed] = [(); 2].map(|()| root.issue(constrained()));
    let nested = spire.issue(authority("nested", 4));

    for trusted in [&[&root][..], &[&spire], &[&renewed, &spire]] {
        let trust = load(trusted, None, None);
        for (domain, host, verdict) in [
            ("bank.test", "a.bank.test", "accepted"),
            (
                "bank.test",
                "other.test",
                "a DNS name or an IP address outside",
            ),
            ("other.test", "bank.test", "a subject outside"),
            ("a.bank.test", "bank.test", "a subject outside"),
            ("bank.test:1@other.test", "bank.test", "cannot compare"),
        ] {
            for issuer in [&spire, &nested] {
                assert_verdict(
                    &trust,
                    &[&issuer.issue(workload(domain, host)), &nested, &spire],
                    verdict,
                );
            }
        }
    }
}

#[test]
fn no_altered_copy_of_a_ca_lifts_its_constraints() {
    let root = Holder::root("root");
    let spire = root.issue(constrained());
    let outsider = spire.issue(workload("other.test", "bank.test")).der();
    let trust = load(&[&root], None, None);

    let (stripped, _) = take_from_certificate(&spire.der()).unwrap();
    let corrupt = (0..500).map(|seed| {
        let mut random = Prng::new(seed);
        let mut bytes = if seed % 2 == 0 {
            stripped.clone()
        } else {
            spire.der().to_vec()
        };
        let at = random.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << random.below(8);
        bytes
    });
    for copy in corrupt.chain([stripped.clone()]).map(CertificateDer::from) {
        for intermediates in [[copy.clone(), spire.der()], [spire.der(), copy]] {
            assert!(
                trust.verify(&outsider, &intermediates, NOW_S).is_err(),
                "{intermediates:?}"
            );
        }
    }
}

#[test]
fn a_malformed_alternative_name_is_not_skipped() {
    let root = Holder::root("root");
    let not_text = vec![SEQUENCE, 3, 0x86, 1, 0xff];
    let mut parameters = leaf("app", 2);
    parameters.custom_extensions =
        vec![CustomExtension::from_oid_content(&[2, 5, 29, 17], not_text)];
    assert_verdict(
        &load(&[&root], None, None),
        &[&root.issue(parameters)],
        "malformed subjectAltName",
    );
}
