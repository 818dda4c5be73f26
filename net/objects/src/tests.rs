//! No test here opens a socket: the transport only records.

mod requests;
mod settings;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use highwater_tiering::bucket::{Operation, Reply};
use highwater_tiering::{Bucket, TierError};
use ureq::http::{Request, Response};

use crate::failure::{Failure, Kind};
use crate::responses::Transport;
use crate::{Location, Objects, locked};

/// In place of a status: the connection ends.
const LOST: u16 = 0;

/// Gives these statuses in turn, and then the last one again. The text of an error is its code.
#[derive(Debug, Default)]
struct Recorder {
    replies: Vec<(u16, &'static str)>,
    seen: Mutex<Vec<Request<Vec<Bytes>>>>,
}

impl Transport for Recorder {
    fn exchange(&self, request: Request<Vec<Bytes>>) -> Result<Response<Vec<u8>>, Failure> {
        let mut seen = locked(&self.seen);
        let (status, text) = self.replies[seen.len().min(self.replies.len() - 1)];
        seen.push(request);

        let body = match status {
            LOST => {
                return Err(Failure {
                    kind: Kind::Interrupted,
                    text: "lost".into(),
                });
            }
            300.. => format!("<Error><Code>{text}</Code></Error>"),
            _ => text.to_owned(),
        };
        let len = body.len();
        let response = Response::builder()
            .status(status)
            .header("ETag", "1")
            .header("Content-Length", len)
            .header(
                "Content-Range",
                format!("bytes 0-{}/{len}", len.saturating_sub(1)),
            );
        Ok(response.body(body.into()).unwrap())
    }
}

fn location(scheme: &str, credentials: &str) -> Location {
    Location {
        url: format!("{scheme}://bucket/site"),
        endpoint: format!(
            "http://127.0.0.1:1/{}",
            if scheme == "az" { "account" } else { "" }
        ),
        region: "here".into(),
        credentials: credentials.into(),
        ..Location::default()
    }
}

fn s3() -> Location {
    location("s3", "environment")
}

fn environment(name: &str) -> Option<String> {
    match name {
        "AZURE_STORAGE_SAS_TOKEN" => Some("sv=1&sig=secret".into()),
        "AZURE_STORAGE_KEY" | "AZURE_AUTHORITY_HOST" | "HOME" => None,
        _ if name.ends_with("_FILE") || name.ends_with("_URI") => Some("/dev/null".into()),
        _ => Some("secret".into()),
    }
}

struct Scripted {
    bucket: Objects,
    recorder: Arc<Recorder>,
}

impl Scripted {
    fn new(location: &Location, replies: &[(u16, &'static str)]) -> Scripted {
        let recorder = Arc::new(Recorder {
            replies: replies.to_vec(),
            ..Recorder::default()
        });
        let bucket = location
            .open_with(&environment, |_| recorder.clone())
            .unwrap();
        Scripted { bucket, recorder }
    }

    async fn request(&self, operation: Operation) -> Result<Reply, TierError> {
        self.bucket.request("heads".into(), operation).await
    }

    async fn create(&self, key: &str, content: &[u8]) -> Result<(), TierError> {
        <dyn Bucket>::create(&self.bucket, key.into(), vec![content.to_vec().into()]).await
    }

    fn uris(&self) -> Vec<String> {
        locked(&self.recorder.seen)
            .iter()
            .map(|it| it.uri().to_string())
            .collect()
    }

    /// Of the last request.
    fn header(&self, name: &str) -> Option<String> {
        let seen = locked(&self.recorder.seen);
        Some(
            seen.last()?
                .headers()
                .get(name)?
                .to_str()
                .unwrap()
                .to_owned(),
        )
    }
}
