//! A failure, and the cluster in which it happened.

use highwater_base::ErrorCode;
use highwater_client::{ClientError, ErrorKind};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    Local(#[from] ClientError),
    #[error("at the source: {}", explained(.0))]
    Source(ClientError),
    #[error("{0}")]
    Other(String),
}

fn explained(error: &ClientError) -> String {
    match error {
        ClientError::Connect { address, reason } => {
            format!(
                "cannot connect to {address}: {reason}; check that broker, the network and \
                     the credentials"
            )
        }
        ClientError::Disconnected { .. } => {
            format!("{error}; if it requires a login, the mirror needs credentials")
        }
        ClientError::Protocol { .. } => {
            format!("{error}; for larger batches raise mirror_memory_mb")
        }
        _ if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            format!("{error}: the mirror's user needs Read and DescribeConfigs")
        }
        _ => error.to_string(),
    }
}

/// Whether the ACLs have denied a request.
pub(crate) fn is_denial(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
        )
    )
}

impl MirrorError {
    /// The text for work that has the owner's rights, which may be fewer than those of the reader.
    pub(crate) fn for_copier(&self) -> String {
        match self {
            MirrorError::Local(
                error @ ClientError::Broker {
                    subject,
                    detail,
                    code,
                },
            ) if is_denial(error) => {
                let general = "the mirror's owner lacks a right here; the node has logged which";
                let detail = detail.as_deref().filter(|text| *text != code.message());
                format!("{subject}: {}", detail.unwrap_or(general))
            }
            _ => self.to_string(),
        }
    }

    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            MirrorError::Local(it) | MirrorError::Source(it) => {
                it.kind() == ErrorKind::Retriable
                    || it.code() == Some(ErrorCode::OffsetOutOfRange)
                    || matches!(it, ClientError::UnknownTopic { .. })
            }
            MirrorError::Other(_) => false,
        }
    }
}
