//! A result that all browsers share. The longer it took to collect, the longer it is kept, which bounds the
//! share of the cores' time whatever the size of the cluster.

use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::failure::Outcome;

/// A result is kept for this many times its cost: if its version is current, and if it is not.
const CURRENT_FACTOR: u32 = 500;
const OUTDATED_FACTOR: u32 = 10;
const AGE_MAX: Duration = Duration::from_secs(60);

type Version = (i64, u64);

struct Entry<T> {
    value: Rc<T>,
    version: Version,
    at: Instant,
    cost: Duration,
    outdated_factor: u32,
}

pub(crate) struct Cache<T>(tokio::sync::Mutex<Option<Entry<T>>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Cache(None.into())
    }
}

impl<T> Cache<T> {
    pub async fn get(
        &self,
        version: Version,
        collect: impl Future<Output = Outcome<T>>,
    ) -> Outcome<Rc<T>> {
        let mut entry = self.0.lock().await;
        if let Some(it) = &*entry
            && it.at.elapsed()
                < AGE_MAX.min(
                    it.cost
                        * if it.version == version {
                            CURRENT_FACTOR
                        } else {
                            it.outdated_factor
                        },
                )
        {
            return Ok(Rc::clone(&it.value));
        }
        let at = Instant::now();
        let value = Rc::new(collect.await?);
        *entry = Some(Entry {
            value: Rc::clone(&value),
            version,
            at,
            cost: at.elapsed(),
            outdated_factor: OUTDATED_FACTOR,
        });
        Ok(value)
    }

    /// After a change of the caller's own, the next version is collected at once.
    pub async fn expect_change(&self) {
        self.0
            .lock()
            .await
            .iter_mut()
            .for_each(|it| it.outdated_factor = 0);
    }

    pub async fn clear(&self) {
        *self.0.lock().await = None;
    }
}
