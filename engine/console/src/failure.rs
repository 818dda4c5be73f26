//! Why a request has failed: an HTTP status, and a sentence for the person at the console.

use axum::http::StatusCode;
use highwater_client::{ClientError, ErrorCode, ErrorKind};
use highwater_ops::collect::Silent;
use highwater_ops::node::NotReady;
use serde_json::Value;

pub(crate) type Outcome<T = Value> = Result<T, Failure>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Failure(pub StatusCode, pub String);

impl Failure {
    pub fn invalid(why: impl Into<String>) -> Failure {
        Failure(StatusCode::BAD_REQUEST, why.into())
    }

    pub fn forbidden(why: impl Into<String>) -> Failure {
        Failure(StatusCode::FORBIDDEN, why.into())
    }

    pub fn missing(why: impl Into<String>) -> Failure {
        Failure(StatusCode::NOT_FOUND, why.into())
    }

    pub fn unavailable(why: impl Into<String>) -> Failure {
        Failure(StatusCode::SERVICE_UNAVAILABLE, why.into())
    }
}

impl From<NotReady> for Failure {
    fn from(it: NotReady) -> Failure {
        Failure::unavailable(it.reason)
    }
}

impl From<Silent> for Failure {
    fn from(it: Silent) -> Failure {
        Failure::unavailable(it.to_string())
    }
}

impl From<(StatusCode, String)> for Failure {
    fn from(it: (StatusCode, String)) -> Failure {
        Failure(it.0, it.1)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let status = match error.code() {
            Some(code) if code.kafka_name().ends_with("AUTHORIZATION_FAILED") => {
                StatusCode::FORBIDDEN
            }
            Some(ErrorCode::TopicAlreadyExists) => StatusCode::CONFLICT,
            Some(ErrorCode::OffsetOutOfRange) => StatusCode::GONE,
            _ if error.kind() == ErrorKind::Retriable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        match error {
            ClientError::Broker {
                detail: Some(why), ..
            } if status == StatusCode::BAD_REQUEST => Failure(status, why),
            error => Failure(status, error.to_string()),
        }
    }
}
