//! No test here opens a socket: the connector only records.

use std::sync::{Arc, Mutex};

use highwater_base::prng::Prng;
use highwater_tiering::bucket::Operation;
use highwater_tiering::{Bucket, TierError};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::Uri;

use crate::http::{error_code, permits};
use crate::{Location, parse_keys};

/// Gives these statuses and bodies in turn.
#[derive(Clone, Debug, Default)]
struct Recorder {
    replies: Vec<(u16, String)>,
    seen: Arc<Mutex<Vec<Uri>>>,
}

#[async_trait::async_trait]
impl HttpService for Recorder {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut seen = self.seen.lock().expect("one thread");
        let (status, body) = self.replies[seen.len()].clone();
        seen.push(request.uri().clone());
        Ok(ureq::http::Response::builder()
            .status(status)
            .header("ETag", "1")
            .body(body.into())
            .expect("valid"))
    }
}

impl HttpConnector for Recorder {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

fn location(credentials: &str) -> Location {
    Location {
        url: "s3://bucket/site".into(),
        endpoint: "http://127.0.0.1:1".into(),
        region: "here".into(),
        credentials: credentials.into(),
    }
}

/// The listed names, and the requests.
async fn exchange(
    operation: Operation,
    replies: &[(u16, &str)],
) -> (Result<Vec<String>, TierError>, Vec<Uri>) {
    let recorder = Recorder {
        replies: replies
            .iter()
            .map(|(status, body)| (*status, body.to_string()))
            .collect(),
        ..Recorder::default()
    };
    let bucket = location("environment")
        .open_with(&|_| Some("key".into()), |_| recorder.clone())
        .expect("valid");
    let result = bucket
        .request("heads".into(), operation)
        .await
        .map(|it| it.names);
    (result, recorder.seen.lock().expect("one thread").clone())
}

#[test]
fn incomplete_settings_fail_before_a_client_exists() {
    let sources = [
        "",
        "secret",
        "environment",
        "web-identity",
        "container",
        "file:/nonexistent",
    ]
    .map(location);
    let endpoints = ["", "127.0.0.1:1", "http://id:secret@127.0.0.1"].map(|it| Location {
        endpoint: it.into(),
        ..location("instance")
    });
    let urls = ["s3://", "s3://id:secret@bucket", "file://relative"].map(|it| Location {
        url: it.into(),
        ..location("instance")
    });
    for it in [&sources[..], &endpoints, &urls].concat() {
        let error = it
            .open_with::<Recorder>(&|_| None, |_| panic!("a client for {it:?}"))
            .expect_err("it is incomplete");
        assert!(
            error.starts_with("tier_") && !error.contains("secret"),
            "{error}"
        );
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
async fn a_throttled_write_is_not_repeated() {
    let (result, seen) = exchange(
        Operation::Create(Vec::new()),
        &[(412, ""), (503, "SlowDown")],
    )
    .await;
    assert!(
        matches!(result, Err(TierError::Unavailable(_))),
        "{result:?}"
    );
    assert_eq!(
        Vec::from_iter(seen.iter().map(Uri::path)),
        ["/bucket/site/probe", "/bucket/site/heads"]
    );
}

#[tokio::test]
async fn nothing_is_written_to_a_store_that_ignores_conditions() {
    let (result, seen) = exchange(Operation::Create(Vec::new()), &[(200, ""), (200, "")]).await;
    assert_eq!((result, seen.len()), (Err(TierError::Unconditional), 2));
}

#[tokio::test]
async fn a_listing_follows_empty_pages_and_rejects_an_empty_body() {
    let empty =
        "<ListBucketResult><NextContinuationToken>t</NextContinuationToken></ListBucketResult>";
    let last = "<ListBucketResult><Contents><Key>site/heads/7</Key><Size>1</Size>\
                <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    assert_eq!(
        exchange(Operation::List, &[(200, empty), (200, last)])
            .await
            .0,
        Ok(vec!["7".into()])
    );
    assert!(exchange(Operation::List, &[(200, "")]).await.0.is_err());
}

#[test]
fn errors_repeat_no_key() {
    assert_eq!(
        error_code(b"<Error><Code>ExpiredToken</Code><Token-0>secret</Token-0>"),
        "ExpiredToken"
    );
    let text =
        "\u{feff}[default]\r\naws_access_key_id = id\r\nexport AWS_SECRET_ACCESS_KEY='s3cr3t='";
    assert_eq!(
        parse_keys(text).map(|it| it.secret_key),
        Ok("s3cr3t=".into())
    );
    let mut prng = Prng::new(1);
    for _ in 0..5_000 {
        let mut bytes = text.as_bytes().to_vec();
        bytes[prng.below(text.len() as u64) as usize] = prng.next_u64() as u8;
        assert!(
            parse_keys(&String::from_utf8_lossy(&bytes))
                .err()
                .is_none_or(|it| !it.contains("cr3"))
        );
    }
}
