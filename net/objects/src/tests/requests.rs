//! What a response means, and which requests are repeated.

use futures_util::future::join_all;
use highwater_tiering::TierError;
use highwater_tiering::bucket::{Names, Operation};

use super::{LOST, Scripted, location, s3};

const EXISTS: (u16, &str) = (412, "PreconditionFailed");
const SLOW_DOWN: (u16, &str) = (503, "SlowDown");
const DONE: (u16, &str) = (200, "");

#[tokio::test]
async fn a_throttled_write_is_repeated_and_each_attempt_is_counted() {
    let store = Scripted::new(
        &s3(),
        &[EXISTS, SLOW_DOWN, (409, "ConditionalRequestConflict"), DONE],
    );
    assert_eq!(store.create("heads/1", b"ours").await, Ok(()));

    let requests = store.bucket.requests();
    assert_eq!((requests.put, requests.failed), (4, 2));
}

#[tokio::test]
async fn a_repeated_write_succeeds_only_if_the_object_is_its_own() {
    for (stored, is_ours) in [
        ((206, "ours"), true),
        ((206, "else"), false),
        ((206, "ours+"), false),
        ((403, ""), false),
    ] {
        let store = Scripted::new(&s3(), &[EXISTS, (LOST, ""), EXISTS, stored]);
        let expected = if is_ours {
            Ok(())
        } else {
            Err(TierError::Exists("heads/1".into()))
        };
        assert_eq!(
            store.create("heads/1", b"ours").await,
            expected,
            "{stored:?}"
        );
    }
}

#[tokio::test]
async fn a_repeated_probe_still_sees_the_rejection() {
    let store = Scripted::new(&s3(), &[SLOW_DOWN, EXISTS]);
    assert_eq!(
        (store.bucket.probe().await, store.uris().len()),
        (Ok(()), 2)
    );
}

#[tokio::test]
async fn nothing_is_written_to_a_store_that_ignores_conditions() {
    let store = Scripted::new(&s3(), &[DONE]);
    assert_eq!(
        store.create("heads/1", b"").await,
        Err(TierError::Unconditional)
    );
    assert_eq!(store.uris(), ["http://127.0.0.1:1/bucket/site/probe"; 2]);
}

#[tokio::test]
async fn an_outage_uses_up_the_repetitions() {
    let store = Scripted::new(&s3(), &[SLOW_DOWN]);
    let results = join_all((0..200).map(|_| store.request(Operation::Delete))).await;
    assert!(results.iter().all(Result::is_err));
    assert_eq!(store.bucket.requests().delete, 200 + 64);
}

#[tokio::test]
async fn only_the_code_of_a_missing_object_is_a_loss() {
    let (missing, archived) = (
        TierError::Missing("heads".into()),
        TierError::Archived("heads".into()),
    );
    for (scheme, reply, expected) in [
        ("s3", (404, "NoSuchKey"), Some(&missing)),
        ("s3", (404, "NoSuchBucket"), None),
        ("s3", (404, ""), None),
        ("s3", (403, "AccessDenied"), None),
        ("s3", (403, "InvalidObjectState"), Some(&archived)),
        ("az", (404, "BlobNotFound"), Some(&missing)),
        ("az", (404, "ContainerNotFound"), None),
        ("az", (409, "BlobArchived"), Some(&archived)),
    ] {
        let store = Scripted::new(&location(scheme, "environment"), &[reply]);
        match store.request(Operation::Get(None)).await.unwrap_err() {
            TierError::Unavailable(why) if expected.is_none() => {
                assert!(why.contains(reply.1) && !why.contains("secret"), "{why}")
            }
            error => assert_eq!(Some(&error), expected),
        }
        assert_eq!(store.uris().len(), 1, "{reply:?}");
    }
}

#[tokio::test]
async fn a_listing_follows_empty_pages_and_rejects_an_empty_body() {
    let empty =
        "<ListBucketResult><NextContinuationToken>t</NextContinuationToken></ListBucketResult>";
    let last = "<ListBucketResult><Contents><Key>site/heads/7</Key><Size>1</Size>\
                <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    for names in [Names::All, Names::First(1), Names::After("6".into())] {
        let store = Scripted::new(&s3(), &[(200, empty), SLOW_DOWN, (200, last), DONE]);
        assert_eq!(
            store
                .request(Operation::List(names.clone()))
                .await
                .unwrap()
                .names,
            ["7"]
        );

        let uris = store.uris();
        assert!(
            uris[0] != uris[1] && uris[1] == uris[2],
            "only the failed page is repeated: {uris:?}"
        );
        assert_eq!(store.bucket.requests().list, 3);
        assert!(store.request(Operation::List(names)).await.is_err());
    }
}

#[tokio::test]
async fn a_failure_within_an_azure_batch_is_judged_and_counted() {
    let busy = (202, "HTTP/1.1 503 Busy\r\n\r\n<Code>ServerBusy</Code>");
    let gone = (202, "HTTP/1.1 404 No\r\n\r\n<Code>BlobNotFound</Code>");
    let denied = (202, "HTTP/1.1 403 No\r\n\r\n<Code>Denied</Code>");
    let store = Scripted::new(&location("az", "environment"), &[busy, gone, denied]);

    store.request(Operation::Delete).await.unwrap();
    let error = store.request(Operation::Delete).await.unwrap_err();
    assert!(error.to_string().contains("403 Denied"), "{error}");

    let requests = store.bucket.requests();
    assert_eq!((requests.delete, requests.failed), (3, 2));
}
