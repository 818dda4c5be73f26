//! A result that all browsers share. Collecting it asks the cores about every partition, so in a large
//! cluster that happens slowly in the background while requests get the previous result.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::failure::Outcome;

/// While its version is current, a result is kept for this many times its cost.
const KEPT_FACTOR: u32 = 50;
const AGE_MAX: Duration = Duration::from_secs(60);
/// Requests wait for a collection that is this quick.
const QUICK: Duration = Duration::from_millis(100);
/// Between two pages: if something is known to have changed, and otherwise.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);
const ROUTINE_PAUSE: Duration = Duration::from_millis(10);

type Version = (i64, u64);

struct Entry<T> {
    result: Outcome<Rc<T>>,
    version: Version,
    at: Instant,
    cost: Duration,
}

pub(crate) struct Cache<T> {
    entry: RefCell<Option<Entry<T>>>,
    is_collecting: Cell<bool>,
    pause: Cell<Option<Duration>>,
    expects_change: Cell<bool>,
    collected: Notify,
}

impl<T: 'static> Cache<T> {
    pub fn new() -> Rc<Self> {
        Rc::new(Cache {
            entry: None.into(),
            is_collecting: false.into(),
            pause: None.into(),
            expects_change: false.into(),
            collected: Notify::new(),
        })
    }

    fn has(&self, holds: impl Fn(&Entry<T>) -> bool) -> bool {
        self.entry
            .borrow()
            .as_ref()
            .is_some_and(|it| it.result.is_ok() && holds(it))
    }

    fn last(&self) -> Option<Outcome<Rc<T>>> {
        self.entry.borrow().as_ref().map(|it| it.result.clone())
    }

    fn start(
        self: &Rc<Self>,
        version: Version,
        collect: impl Future<Output = Outcome<T>> + 'static,
    ) {
        let pause = Some(if self.has(|it| it.version == version) {
            ROUTINE_PAUSE
        } else {
            PAUSE
        });
        if self.is_collecting.replace(true) {
            return self.pause.set(self.pause.get().min(pause));
        }
        self.pause.set(pause);
        let (cache, at) = (Rc::clone(self), Instant::now());
        tokio::task::spawn_local(async move {
            let result = collect.await.map(Rc::new);
            cache.entry.replace(Some(Entry {
                result,
                version,
                at,
                cost: at.elapsed(),
            }));
            cache.is_collecting.set(false);

            cache.collected.notify_waiters();
        });
    }

    /// `None` while a slow first collection runs.
    pub async fn recent(
        self: &Rc<Self>,
        version: Version,
        collect: impl Future<Output = Outcome<T>> + 'static,
    ) -> Option<Outcome<Rc<T>>> {
        if !self
            .has(|it| it.version == version && it.at.elapsed() < AGE_MAX.min(it.cost * KEPT_FACTOR))
        {
            self.start(version, collect);
            if !self.has(|it| it.cost > QUICK) {
                let _ = tokio::time::timeout(QUICK, self.collected.notified()).await;
            }
        }
        self.last()
    }

    /// The same, but it collects at full speed if there is no result, or none with an expected change.
    pub async fn get<F: Future<Output = Outcome<T>> + 'static>(
        self: &Rc<Self>,
        version: Version,
        collect: impl Fn() -> F,
    ) -> Outcome<Rc<T>> {
        if self.has(|it| it.version >= version || !self.expects_change.get())
            && let Some(result) = self.recent(version, collect()).await
        {
            return result;
        }
        loop {
            self.start(version, collect());
            self.pause.set(None);
            self.collected.notified().await;
            // A collection that was running may have begun before the change.
            if let Some(result) = self.last().filter(|_| !self.has(|it| it.version < version)) {
                self.expects_change.set(false);
                return result;
            }
        }
    }

    /// A collection calls this between two pages.
    pub async fn pause(&self) {
        if let Some(pause) = self.pause.get() {
            tokio::time::sleep(pause).await;
        }
    }

    /// A caller has made a change, and has to see it.
    pub fn expect_change(&self) {
        self.expects_change.set(true);
    }

    pub fn clear(&self) {
        self.entry.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_own_change_waits_for_a_slow_collection() {
        let test = async {
            let cache = Cache::new();
            let get = async |number| {
                let collect = || async move {
                    tokio::time::sleep(2 * QUICK).await;
                    Ok(number)
                };
                *cache.get((number, 0), collect).await.unwrap()
            };
            assert_eq!([get(1).await, get(2).await], [1, 1]);
            cache.expect_change();
            assert_eq!([get(3).await, get(4).await], [3, 3]);
        };
        highwater_client::driver::on_tokio::block_on(test).unwrap();
    }
}
