//! Why a restore has stopped, and which failures it outlasts.

use std::time::Duration;

use highwater_client::driver::Runtime;
use highwater_client::{ClientError, ErrorKind};
use highwater_tiering::TierError;

/// The pause doubles from 50 ms, so these span about 13 s.
const RETRIES_MAX: u32 = 8;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Bucket(#[from] TierError),
    #[error("the batch at offset {offset} cannot be read: {why}")]
    Batch { offset: i64, why: String },
    /// A check has failed.
    #[error("nothing was changed: {0}")]
    Rejected(String),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0}")]
    Other(String),
}

impl RestoreError {
    /// Whether one object is unusable, which says nothing about the others.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(
            self,
            RestoreError::Bucket(
                TierError::Missing(_) | TierError::Corrupt { .. } | TierError::Archived(_)
            ) | RestoreError::Batch { .. }
        )
    }

    pub fn is_retriable(&self) -> bool {
        match self {
            RestoreError::Bucket(it) => {
                matches!(it, TierError::Unavailable(_) | TierError::Exists(_))
            }
            RestoreError::Client(it) => {
                it.kind() == ErrorKind::Retriable || matches!(it, ClientError::UnknownTopic { .. })
            }
            RestoreError::Batch { .. } | RestoreError::Rejected(_) | RestoreError::Other(_) => {
                false
            }
        }
    }
}

pub(crate) async fn retried<R: Runtime, T>(
    mut attempt: impl AsyncFnMut() -> Result<T, RestoreError>,
) -> Result<T, RestoreError> {
    for retries in 0..RETRIES_MAX {
        match attempt().await {
            Err(error) if error.is_retriable() => {
                R::sleep(Duration::from_millis(50 << retries)).await
            }
            other => return other,
        }
    }
    attempt().await
}
