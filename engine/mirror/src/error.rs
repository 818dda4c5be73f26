//! A failure, and the cluster in which it happened.

use highwater_base::ErrorCode;
use highwater_client::{ClientError, ErrorKind};
use highwater_meta::mirror::account::{Entry, Subject, Weight};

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
        ClientError::Protocol { address, reason } if reason.contains("security.protocol") => {
            format!("{address}: {reason}; set that in the file of --credentials or --source-config")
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

    /// For the failure of a function that takes any client, and has got the source's.
    pub(crate) fn at_source(self) -> MirrorError {
        match self {
            MirrorError::Local(error) => MirrorError::Source(error),
            other => other,
        }
    }

    /// A failure that ends by itself.
    pub(crate) fn later(topic: &str, why: &str) -> MirrorError {
        MirrorError::Local(ClientError::Broker {
            subject: topic.into(),
            code: ErrorCode::OffsetNotAvailable,
            detail: Some(why.into()),
        })
    }

    /// The entry of an account for what this failure has left unknown or undone.
    pub(crate) fn entry(&self, subject: Subject) -> Entry {
        let (weight, is_unknown) = match self {
            // A leader or a coordinator moves or loads, or a transaction is open.
            _ if self.is_retriable() && !self.lasts() => (Weight::Pending, true),
            MirrorError::Source(_) => (Weight::Fault, true),
            MirrorError::Local(_) | MirrorError::Other(_) => (Weight::Fault, self.is_retriable()),
        };
        Entry {
            is_unknown,
            ..Entry::new(subject, weight, self.for_copier())
        }
    }

    /// Whether a retriable failure may well stay until an operator acts.
    fn lasts(&self) -> bool {
        match self {
            MirrorError::Source(it) if it.code().is_none() => {
                !matches!(it, ClientError::NoLeader { .. })
            }
            MirrorError::Local(it) | MirrorError::Source(it) => {
                it.code() == Some(ErrorCode::KafkaStorageError)
            }
            MirrorError::Other(_) => true,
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
