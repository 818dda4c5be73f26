//! What the operator has asked for, and how a long step reports back.

use std::fmt;
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use highwater_base::Timestamp;

use crate::error::RestoreError;

/// Small requests that are under way at once.
pub(crate) const REQUESTS_AT_ONCE: usize = 64;
/// Partitions whose records are read at once. Each holds one chunk.
pub(crate) const READERS_AT_ONCE: usize = 16;

/// What to restore. `since`, `topics` and `prefix` count only with `until`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Copy the records up to this time, instead of taking the bucket over.
    pub until: Option<Timestamp>,
    /// Leave out the chunks before this time, except in compacted topics.
    pub since: Option<Timestamp>,
    /// Only these topics, without offsets, users or the cluster's settings.
    pub topics: Vec<String>,
    /// For the names of those topics.
    pub prefix: String,
    pub replication_factor: Option<i32>,
    /// Ignore the checkpoint, so transactions may be partial.
    pub all_uploads: bool,
    /// Go on without what [`crate::Report::losses`] lists.
    pub accepts_loss: bool,
    pub progress: Progress,
}

type Observer = dyn Fn(&str, usize, usize);

/// Gets the name of a step, the number of items that it has finished, and their total.
#[derive(Clone, Default)]
pub struct Progress(pub Option<Rc<Observer>>);

impl fmt::Debug for Progress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Progress")
    }
}

impl Progress {
    pub(crate) fn report(&self, step: &str, done: usize, total: usize) {
        if let Some(observer) = self.0.as_ref().filter(|_| total > 0) {
            observer(step, done, total);
        }
    }

    /// Works on `at_once` items at a time, up to the first failure. The results have the items' order.
    pub(crate) async fn each<I, T>(
        &self,
        step: &str,
        at_once: usize,
        items: impl IntoIterator<Item = I>,
        work: impl AsyncFn(I) -> Result<T, RestoreError>,
    ) -> Result<Vec<T>, RestoreError> {
        let items = Vec::from_iter(items.into_iter().enumerate());
        let mut results = Vec::from_iter(items.iter().map(|_| None));
        let mut running = stream::iter(items)
            .map(async |(at, item)| (at, work(item).await))
            .buffer_unordered(at_once);

        let mut done = 0;
        self.report(step, done, results.len());
        while let Some((at, result)) = running.next().await {
            results[at] = Some(result?);
            done += 1;
            self.report(step, done, results.len());
        }
        Ok(results.into_iter().flatten().collect())
    }
}
