//! Which settings and keys are accepted, and what they put into a request.

use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_tiering::TierError;
use highwater_tiering::bucket::Operation;
use ureq::http::Uri;

use super::{Recorder, Scripted, location, s3};
use crate::credentials::read_text;
use crate::failure::error_code;
use crate::responses::permits;
use crate::{Location, parse_azure_keys, parse_keys};

/// The sources that ask another service, and a part of its address.
const SERVICES: [(&str, &str, &str); 7] = [
    ("s3", "web-identity", "https://sts.here."),
    ("s3", "container", "/dev/null"),
    ("s3", "instance", "/latest/api/token"),
    ("gs", "instance", "/computeMetadata/"),
    ("az", "web-identity", "/oauth2/v2.0/token"),
    ("az", "client-secret", "/oauth2/v2.0/token"),
    ("az", "instance", "/metadata/identity/"),
];

fn assert_rejected(location: &Location, key: &str) {
    let error = location
        .open_with(&|_| None, |_| Arc::new(Recorder::default()))
        .expect_err(key);
    assert!(
        error.starts_with(key) && !error.contains("hidden"),
        "{location:?}: {error}"
    );
}

#[test]
fn no_source_of_keys_falls_back_to_another() {
    for scheme in ["s3", "gs", "az"] {
        for source in [
            "",
            "hidden",
            "environment",
            "web-identity",
            "container",
            "client-secret",
            "file:/nonexistent",
            "file:/dev/null",
        ] {
            assert_rejected(&location(scheme, source), "tier_credentials");
        }
    }
}

#[test]
fn a_wrong_setting_is_rejected_by_its_name() {
    let check = |scheme, key, field: fn(&mut Location) -> &mut String, values: &[&str]| {
        for value in values {
            let mut wrong = location(scheme, "instance");
            *field(&mut wrong) = (*value).into();
            assert_rejected(&wrong, key);
        }
    };
    check(
        "s3",
        "tier_url",
        |it| &mut it.url,
        &[
            "s3://",
            "s3://id:hidden@bucket",
            "file://relative",
            "ftp://b",
        ],
    );
    check(
        "s3",
        "tier_endpoint",
        |it| &mut it.endpoint,
        &[
            "",
            "127.0.0.1:1",
            "http://id:hidden@127.0.0.1",
            "http://localhost:99999",
        ],
    );
    check(
        "az",
        "tier_endpoint",
        |it| &mut it.endpoint,
        &["http://127.0.0.1:1", "https://a.blob.invalid/container"],
    );
    check(
        "s3",
        "tier_proxy",
        |it| &mut it.proxy,
        &[
            "localhost:1",
            "socks5://localhost",
            "http://id:hidden@localhost",
            "http://other.invalid",
        ],
    );
    check(
        "s3",
        "tier_addressing",
        |it| &mut it.addressing,
        &["host", "virtual"],
    );
    check("s3", "tier_checksum", |it| &mut it.checksum, &["md5"]);
    check("s3", "tier_kms_key", |it| &mut it.kms_key, &["a\nb"]);
    check("gs", "tier_kms_key", |it| &mut it.kms_key, &["key"]);
    check(
        "s3",
        "tier_storage_class",
        |it| &mut it.storage_class,
        &["GLACIER", "a b"],
    );
    check(
        "az",
        "tier_storage_class",
        |it| &mut it.storage_class,
        &["archive"],
    );
}

#[tokio::test]
async fn every_write_has_the_checksum_and_the_key_and_only_large_objects_have_the_class() {
    let company = Location {
        endpoint: "https://localhost:443".into(),
        addressing: "virtual".into(),
        kms_key: "alias/records".into(),
        storage_class: "STANDARD_IA".into(),
        ..s3()
    };
    let store = Scripted::new(&company, &[(412, ""), (200, "")]);
    for (key, bytes, class) in [
        ("t/heads/1", 200_000, None),
        ("t/objects/1", 1000, None),
        ("t/objects/2", 200_000, Some("STANDARD_IA")),
    ] {
        store.create(key, &vec![0; bytes]).await.unwrap();

        assert_eq!(
            store.uris().pop().unwrap(),
            format!("https://bucket.localhost:443/site/{key}")
        );
        assert_eq!(store.header("x-amz-storage-class").as_deref(), class);
        assert_eq!(
            store
                .header("x-amz-server-side-encryption-aws-kms-key-id")
                .unwrap(),
            "alias/records"
        );
        assert!(store.header("x-amz-checksum-sha256").is_some());
        assert!(store.header("content-type").is_some());
    }
}

#[test]
fn a_store_on_loopback_permits_no_other_host() {
    let uri = Uri::from_static;
    for endpoint in ["http://127.0.0.2:1", "http://localhost", "https://[::1]:1"].map(uri) {
        assert!(permits(&endpoint, &endpoint));
        for other in [
            "http://192.0.2.1",
            "http://127.0.0.1.invalid",
            "http://localhost@other.invalid",
        ] {
            assert!(!permits(&endpoint, &uri(other)), "{other}");
        }
    }
}

#[tokio::test]
async fn with_a_store_on_loopback_no_source_reaches_the_transport() {
    for (scheme, source, _) in SERVICES {
        let store = Scripted::new(&location(scheme, source), &[(404, "")]);
        let error = store
            .request(Operation::Get(None))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("no other host") && store.uris().is_empty(),
            "{source}: {error}"
        );
    }
}

#[tokio::test]
async fn each_source_asks_only_its_service_whose_errors_are_no_loss() {
    for (scheme, source, service) in SERVICES {
        let endpoint = "https://account.blob.invalid".into();
        let store = Scripted::new(
            &Location {
                endpoint,
                ..location(scheme, source)
            },
            &[(404, "NoSuchKey")],
        );
        let error = store.request(Operation::Get(None)).await.unwrap_err();
        assert!(
            matches!(error, TierError::Unavailable(_)),
            "{source}: {error}"
        );

        let uris = store.uris();
        assert!(
            !uris.is_empty() && uris.iter().all(|uri| uri.contains(service)),
            "{uris:?}"
        );
        assert_eq!(store.bucket.requests().credentials, uris.len() as u64);
    }
}

#[test]
fn errors_repeat_no_key() {
    assert_eq!(
        error_code(b"<Error><Code>ExpiredToken</Code><Token-0>secret</Token-0>"),
        "ExpiredToken"
    );
    let amazon = "[default]\r\naws_access_key_id = id\r\nexport AWS_SECRET_ACCESS_KEY='s3cr3t='";
    assert_eq!(
        parse_keys(amazon).map(|it| it.secret_key),
        Ok("s3cr3t=".into())
    );
    let azure = [
        "AZURE_STORAGE_KEY=s3cr3tA=",
        "AZURE_STORAGE_SAS_TOKEN=\"?sv=1&sig=s3cr3t%3D\"",
    ];
    assert!(azure.iter().all(|text| parse_azure_keys(text).is_ok()));

    let mut prng = Prng::new(1);
    for text in [amazon, azure[0], azure[1]].repeat(5_000) {
        let mut bytes = text.as_bytes().to_vec();
        bytes[prng.below(text.len() as u64) as usize] = prng.next_u64() as u8;
        let text = String::from_utf8_lossy(&bytes);
        for error in [parse_keys(&text).err(), parse_azure_keys(&text).err()] {
            assert!(error.is_none_or(|it| !it.contains("cr3")));
        }
    }
}

#[test]
fn a_file_of_keys_is_utf8_or_has_a_byte_order_mark() {
    let path = std::env::temp_dir().join(format!("highwater-keys-{}", std::process::id()));
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("writable");
        let text = read_text("tier_credentials", &path);
        std::fs::remove_file(&path).expect("it was written");
        text
    };

    assert_eq!(read(b"\xef\xbb\xbfA=1\r\n").as_deref(), Ok("A=1"));
    assert_eq!(read(b"\xff\xfeA\0=\x001\0").as_deref(), Ok("A=1"));
    let error = read(b"A=1\nB=s3cr\xe4t").expect_err("Latin-1");
    assert!(
        error.contains("line 2 ") && !error.contains("s3c"),
        "{error}"
    );
}
