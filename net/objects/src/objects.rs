//! The [`Bucket`] port on a store: admits requests, repeats those that fail, and translates their errors.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use highwater_base::SharedSlice;
use highwater_base::mutants::mutant;
use highwater_tiering::bucket::{Names, Operation, PROBE_KEY, Reply};
use highwater_tiering::format::is_object_key;
use highwater_tiering::host::Requests;
use highwater_tiering::{Bucket, TierError};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::failure::{Failure, Kind};
use crate::locked;
use crate::retries::Retries;
use crate::store::{Store, total_bytes};
use crate::threads::REQUESTS_MAX;
use crate::uploads::{BULK_BYTES, Window};

/// So many last bytes identify an object, because each format ends with the checksums of the rest.
const COMPARED_BYTES: usize = 64 << 10;
const LARGE_BYTES: usize = 512 << 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// A bucket. It writes nothing until the store has passed the probe.
#[derive(Clone, Debug)]
pub struct Objects(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    store: Store,
    is_probed: AtomicBool,
    retries: Retries,
    /// The objects of quiet partitions do not queue behind the backlog of a busy one.
    small_uploads: Window,
    large_uploads: Window,
    /// Each read takes a thread and a descriptor, and a restore asks for a thousand at once.
    reads: Semaphore,
    warned_at: Mutex<Option<Instant>>,
}

impl Objects {
    pub(crate) fn new(store: Store) -> Objects {
        Objects(Arc::new(Shared {
            store,
            is_probed: false.into(),
            retries: Retries::default(),
            small_uploads: Window::default(),
            large_uploads: Window::default(),
            reads: Semaphore::new(REQUESTS_MAX),
            warned_at: Mutex::default(),
        }))
    }

    pub(crate) fn allow_more_reads(&self, count: usize) {
        self.0.reads.add_permits(count);
    }

    /// Checks, until it has passed once, that the store honors conditions.
    pub async fn probe(&self) -> Result<(), TierError> {
        if !self.0.is_probed.load(Relaxed) {
            <dyn Bucket>::probe(self).await?;
            self.0.is_probed.store(true, Relaxed);
        }
        Ok(())
    }

    pub(crate) fn requests(&self) -> Requests {
        *locked(&self.0.store.requests)
    }
}

impl Bucket for Objects {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
        Box::pin(async move {
            if matches!(operation, Operation::Create(_)) && key != PROBE_KEY {
                self.probe().await?;
            }
            let result = self.0.perform(&key, &operation).await;
            result.or_else(|failure| translate(&failure, key, &operation))
        })
    }

    fn keeps_deleted_keys(&self) -> bool {
        self.0.store.is_cloud()
    }
}

fn translate(failure: &Failure, key: String, operation: &Operation) -> Result<Reply, TierError> {
    match (operation, failure.kind) {
        (Operation::Delete, Kind::Missing) | (Operation::Get(_), Kind::BeyondEnd) => {
            Ok(Reply::default())
        }
        (Operation::Get(_), Kind::Missing) => Err(TierError::Missing(key)),
        (Operation::Get(_), Kind::Archived) => Err(TierError::Archived(key)),
        (Operation::Create(_), Kind::Exists | Kind::Archived) => Err(TierError::Exists(key)),
        (Operation::Get(_), _) => Err(failure.unavailable("read", &key)),
        (Operation::Create(_), _) => Err(failure.unavailable("write", &key)),
        (Operation::List(_), _) => Err(failure.unavailable("list", &key)),
        (Operation::Delete | Operation::Tidy, _) => Err(failure.unavailable("delete", &key)),
    }
}

impl Shared {
    async fn perform(&self, key: &str, operation: &Operation) -> Result<Reply, Failure> {
        self.store.prepare(operation).await?;

        let mut reply = Reply::default();
        match operation {
            Operation::Get(range) => reply.bytes = self.get(key, range.clone()).await?,
            Operation::Create(parts) => self.create(key, parts).await?,
            Operation::List(names) => reply.names = self.list(key, names).await?,
            Operation::Delete => self.delete(key).await?,
            Operation::Tidy => self.store.tidy(key).await,
        }
        Ok(reply)
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Vec<u8>, Failure> {
        let _permit = self.reads.acquire().await;
        self.retries
            .run(async |_| self.store.get(key, range.clone()).await)
            .await
    }

    /// Some callers go on after a failed deletion, so the warning is here.
    async fn delete(&self, key: &str) -> Result<(), Failure> {
        let result = self
            .retries
            .run(async |_| self.store.delete(key).await)
            .await;
        if let Err(error) = &result
            && error.kind == Kind::Other
        {
            let mut warned_at = locked(&self.warned_at);
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned_at = Some(Instant::now());
                tracing::warn!(key, %error, "cannot delete from the bucket, so old objects pile up");
            }
        }
        result
    }

    async fn list(&self, key: &str, wanted: &Names) -> Result<Vec<String>, Failure> {
        let (mut names, mut token) = (Vec::new(), None);
        loop {
            let attempt = async |_| self.store.list(key, wanted, token.clone()).await;
            let page = self.retries.run(attempt).await?;
            names.extend(page.names);

            // A page may be empty and yet not the last, when the store has only skipped deleted keys.
            token = page.next;
            if token.is_none() || matches!(wanted, Names::First(count) if names.len() >= *count) {
                return Ok(names);
            }
        }
    }

    async fn create(&self, key: &str, parts: &[SharedSlice]) -> Result<(), Failure> {
        let bytes = total_bytes(parts);
        let window = if bytes < LARGE_BYTES {
            &self.small_uploads
        } else {
            &self.large_uploads
        };
        let upload = match is_object_key(key) && bytes >= BULK_BYTES {
            true => Some(window.admit(bytes).await),
            false => None,
        };

        let attempt = async |is_repeated: bool| {
            let Err(failure) = self.store.create(key, parts).await else {
                return Ok(());
            };
            if upload.is_some() && matches!(failure.kind, Kind::Throttled | Kind::Stalled) {
                window.halve();
            }

            let may_have_landed = match failure.kind {
                // Every probe has the same content, so only the store's verdict counts there.
                Kind::Exists => is_repeated && key != PROBE_KEY,
                // A look is cheaper than sending a large object again.
                Kind::Interrupted | Kind::Stalled => upload.is_some(),
                _ => false,
            };
            let has_landed = may_have_landed && (mutant("O72") || self.has(key, parts).await);
            if has_landed { Ok(()) } else { Err(failure) }
        };
        self.retries.run(attempt).await?;

        if let Some(upload) = upload {
            upload.succeed();
        }
        Ok(())
    }

    /// Whether the key is known to have this content, and not that of another writer.
    async fn has(&self, key: &str, parts: &[SharedSlice]) -> bool {
        let size = total_bytes(parts);
        // One more byte shows a longer object.
        let range = size.saturating_sub(COMPARED_BYTES) as u64..size as u64 + 1;
        let stored = self.get(key, Some(range)).await;

        let ours = parts
            .iter()
            .flat_map(SharedSlice::bytes)
            .rev()
            .take(COMPARED_BYTES);
        stored.is_ok_and(|bytes| bytes.iter().rev().eq(ours))
    }
}
