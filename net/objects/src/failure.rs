//! What the failure of one request means.
//!
//! `object_store` judges by the status alone, and would take a missing bucket for a missing object, or an
//! archived blob for one that another writer has created. So the provider's error code decides here.

use std::error::Error as _;

use highwater_tiering::TierError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Missing,
    Exists,
    Archived,
    /// The range begins after the end of the object.
    BeyondEnd,
    /// The store asks for fewer requests.
    Throttled,
    /// The store has had an internal error, or the bytes were corrupted on their way.
    Transient,
    /// The connection has ended without a response.
    Interrupted,
    /// The connection has made no progress for too long.
    Stalled,
    /// Repeating the request at once cannot help.
    Other,
}

/// The text has no URL and no body of a response, because both may hold credentials.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Failure {
    pub kind: Kind,
    pub text: String,
}

impl Failure {
    pub fn other(text: impl Into<String>) -> Failure {
        Failure {
            kind: Kind::Other,
            text: text.into(),
        }
    }

    /// Judges a response with an error status.
    pub fn of_response(status: u16, body: &[u8]) -> Failure {
        let code = error_code(body);
        let kind = match (status, &code[..]) {
            (404, "NoSuchKey" | "BlobNotFound") => Kind::Missing,
            (304 | 412, _) => Kind::Exists,
            (
                409,
                "BlobAlreadyExists" | "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold",
            ) => Kind::Exists,
            (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => Kind::Archived,
            (416, _) => Kind::BeyondEnd,
            (429 | 503, _) | (_, "ThrottlingException" | "KMS.ThrottlingException") => {
                Kind::Throttled
            }
            (408 | 500 | 502 | 504, _) => Kind::Transient,
            (_, "RequestTimeout" | "ConditionalRequestConflict" | "BadDigest") => Kind::Transient,
            _ => Kind::Other,
        };

        let remedy = match (status, &code[..]) {
            (_, "NoSuchBucket" | "ContainerNotFound") => "; create the bucket, or correct tier_url",
            (_, "InvalidStorageClass") => "; correct tier_storage_class",
            (_, "RequestTimeTooSkewed") => "; correct this machine's clock",
            (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => {
                "; check tier_endpoint and tier_region"
            }
            (401 | 403, _) => "; check tier_credentials and their rights",
            (400 | 501, _) if kind == Kind::Other => "; check the tier_* settings",
            _ => "",
        };
        let status = format!("status {status} {code}");
        Failure {
            kind,
            text: format!("{}{remedy}", status.trim_end()),
        }
    }

    /// Azure accepts a batch of one deletion, and has that deletion's own response in the body.
    pub fn within_batch(body: &[u8]) -> Option<Failure> {
        let text = String::from_utf8_lossy(body);
        let (_, response) = text.split_once("HTTP/1.1 ")?;
        let status = response.get(..3)?.parse().ok()?;
        (status >= 300).then(|| Failure::of_response(status, body))
    }

    /// Whether a healthy store gives this response too.
    pub fn is_expected(&self) -> bool {
        matches!(self.kind, Kind::Missing | Kind::Exists | Kind::BeyondEnd)
    }

    pub fn unavailable(&self, verb: &str, key: &str) -> TierError {
        TierError::Unavailable(format!("cannot {verb} {key}: {}", self.text))
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
        if let Some(judged) = causes.find_map(|cause| cause.downcast_ref::<Failure>()) {
            return judged.clone();
        }

        let kind = match error {
            object_store::Error::NotFound { .. } => Kind::Missing,
            object_store::Error::AlreadyExists { .. } => Kind::Exists,
            _ => Kind::Other,
        };
        Failure {
            kind,
            text: error.to_string(),
        }
    }
}

/// Reduces the body of an error to its code. The rest may repeat the key's id and the session token.
pub(crate) fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    code.chars()
        .take_while(|it| it.is_ascii_alphanumeric() || *it == '.')
        .take(64)
        .collect()
}
